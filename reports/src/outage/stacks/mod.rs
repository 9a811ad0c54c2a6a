//! Reduces the stacks of all nodes to the few that can explain an outage.
//!
//! Threads with the same frames in the store's own code form a group, and the runtime's frames are folded into the call
//! that leads to them. A group that the idle cluster had too is left out. The likely culprits come before their victims:
//! a thread that spins, then one that blocks on something other than a lock, since it may hold one.

mod parse;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_history::text::{listed, plural};

use self::parse::{Frame, Origin, Thread, parse};
use crate::words::clip;

/// The number of frames that are shown of a stack, and that a sentence names.
const FRAMES_MAX: usize = 7;
const CLAUSE_FRAMES_MAX: usize = 3;

/// The number of lines that are shown of a dump in an unknown format, and of the threads that have ended.
const UNKNOWN_LINES_MAX: usize = 15;
const ENDED_MAX: usize = 3;

/// Maximum length of a function, a place or a line, in characters.
const CHARS_MAX: usize = 160;

/// The stacks of a healthy cluster without requests.
#[derive(Debug, Default)]
pub struct IdleStacks {
    stacks: BTreeSet<Stack>,
    /// The outermost functions of the threads that every node had.
    roots: BTreeSet<String>,
}

/// The stacks of one node.
pub(super) struct NodeStacks<'a> {
    pub node: NodeId,
    pub dump: &'a str,
    /// The dump of a moment before, if there is one.
    pub earlier: &'a str,
    /// True if it has used, or waited for, a good part of a CPU.
    pub is_busy: bool,
}

/// What the threads of a group have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stack {
    kind: &'static str,
    is_running: bool,
    /// The runtime's function that the innermost frame has called.
    call: Option<String>,
    /// The store's frames, innermost first.
    frames: Vec<Frame>,
    /// The name without numbers, for a thread of which only the kernel's state is known.
    name: Option<String>,
}

/// The order of the groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Suspicion {
    Spins,
    HoldsAwaitedLock,
    Blocks,
    AwaitsLock,
    /// It was somewhere else a moment before.
    Moves,
}

impl Suspicion {
    /// Returns the number of such groups that are shown. Each kind has its own, so that none crowds out the next.
    fn groups_max(self) -> usize {
        match self {
            Self::Blocks | Self::AwaitsLock => 5,
            Self::Spins | Self::HoldsAwaitedLock => 3,
            Self::Moves => 2,
        }
    }
}

struct Group {
    suspicion: Suspicion,
    counts: BTreeMap<NodeId, usize>,
    names: BTreeSet<String>,
    remarks: BTreeSet<String>,
}

impl IdleStacks {
    /// Reads the dump of each node.
    pub fn new(dumps: &[String]) -> Self {
        let nodes = dumps.iter().map(|dump| parse(dump)).collect_vec();
        let roots = nodes.iter().map(|threads| roots_of(threads));
        Self {
            stacks: nodes.iter().flatten().filter_map(Stack::of).collect(),
            roots: roots.reduce(|all, own| &all & &own).unwrap_or_default(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stacks.is_empty()
    }

    /// Returns the lines for the stacks that differ from these, and a clause for the first one that spins.
    pub(super) fn describe_differences(&self, nodes: &[NodeStacks<'_>]) -> (Vec<String>, Option<String>) {
        let mut groups = BTreeMap::<Stack, Group>::new();
        let mut notes = Vec::new();
        let mut has_frames = false;
        for stacks in nodes {
            let node = stacks.node;
            let threads = parse(stacks.dump);
            self.add_threads(stacks, &threads, &mut groups);

            let roots = roots_of(&threads);
            has_frames |= !roots.is_empty() || threads.is_empty();
            let ended = self.roots.difference(&roots).take(ENDED_MAX).collect_vec();
            if threads.is_empty() {
                let lines = stacks.dump.lines().take(UNKNOWN_LINES_MAX);
                notes.extend(lines.map(|line| format!("{node}: {}", clip(line, CHARS_MAX))));
            } else if !roots.is_empty() && !ended.is_empty() {
                notes.push(format!("{node} did not run {}, unlike every idle node.", listed(ended)));
            }
        }

        // A thread can block others only on its own node.
        let victims = groups.values().filter(|group| group.suspicion == Suspicion::AwaitsLock);
        let contended = BTreeSet::from_iter(victims.flat_map(|group| group.counts.keys().copied()));
        let sorted = groups.iter().sorted_by_key(|(stack, group)| {
            let is_elsewhere = !group.counts.keys().any(|node| contended.contains(node));
            let threads = group.counts.values().max().copied();
            (group.suspicion, is_elsewhere, threads, Reverse(stack.frames.len()))
        });

        // Each half of a deadlock must be shown, however many callers reach the other one.
        let mut callers = BTreeMap::<_, usize>::new();
        let ranked = sorted.map(|(stack, group)| {
            let count = callers.entry((group.suspicion, stack.frames.first())).or_default();
            *count += 1;
            ((group.suspicion, *count), (stack, group))
        });
        let sorted = ranked
            .sorted_by_key(|(rank, _)| *rank)
            .map(|(_, one)| one)
            .collect_vec();
        let kinds = sorted.chunk_by(|(_, one), (_, next)| one.suspicion == next.suspicion);
        let shown = Vec::from_iter(kinds.flat_map(|kind| kind.iter().take(kind[0].1.suspicion.groups_max())));

        let mut lines = Vec::from_iter(shown.iter().flat_map(|(stack, group)| group.describe(stack)));
        if groups.len() > shown.len() {
            lines.push(format!("({})", plural(groups.len() - shown.len(), "more stack")));
        } else if groups.is_empty() && notes.is_empty() && !nodes.is_empty() {
            lines.push("None: every thread waits where an idle one does.".to_owned());
        }
        if !has_frames && !nodes.is_empty() {
            notes.push(
                "Only the kernel's states are known. To see functions, set `stacks` in the system file.".to_owned(),
            );
        }
        lines.extend(notes);

        let spinning = sorted
            .iter()
            .find(|(stack, group)| group.suspicion == Suspicion::Spins && !stack.frames.is_empty());
        let spinning = spinning.map(|(stack, group)| {
            let mut frames = stack
                .frames
                .iter()
                .take(CLAUSE_FRAMES_MAX)
                .map(|frame| short_function(&frame.function));
            format!(
                "{} spun in {}",
                listed(group.counts.keys()),
                frames.join(", called by ")
            )
        });
        (lines, spinning)
    }

    fn add_threads(&self, node: &NodeStacks<'_>, threads: &[Thread], groups: &mut BTreeMap<Stack, Group>) {
        let earlier = parse(node.earlier);
        let earlier = BTreeMap::from_iter(earlier.iter().map(|thread| (&thread.id, thread)));
        let awaited = BTreeSet::from_iter(threads.iter().filter_map(|thread| thread.awaited_lock.as_ref()));
        let holders = threads
            .iter()
            .flat_map(|thread| thread.held_locks.iter().map(move |lock| (lock, thread)));
        let holders = BTreeMap::from_iter(holders);

        for thread in threads {
            let Some(stack) = Stack::of(thread) else { continue };
            let holds_awaited_lock = thread.held_locks.iter().any(|lock| awaited.contains(lock));
            let holder = thread.awaited_lock.as_ref().and_then(|lock| holders.get(lock));
            let before = earlier.get(&thread.id);
            let has_stayed = earlier.is_empty() || before.is_some_and(|before| before.frames == thread.frames);

            let suspicion = match () {
                () if thread.is_running && node.is_busy && before.is_none_or(|before| before.is_running) => {
                    Suspicion::Spins
                }
                () if holds_awaited_lock => Suspicion::HoldsAwaitedLock,
                () if self.stacks.contains(&stack) => continue,
                () if thread.is_running || !has_stayed => Suspicion::Moves,
                () if holder.is_some() || stack.awaits_lock() => Suspicion::AwaitsLock,
                () => Suspicion::Blocks,
            };
            let group = groups.entry(stack).or_insert_with(|| Group::new(suspicion));
            group.suspicion = group.suspicion.min(suspicion);
            *group.counts.entry(node.node).or_default() += 1;
            group.names.insert(thread.name.clone());

            let holder = holder.and_then(|holder| innermost_function(holder));
            (group.remarks).extend(holder.map(|function| format!("waits for a lock whose holder is in {function}")));
            (group.remarks).extend(holds_awaited_lock.then(|| "holds a lock that others wait for".to_owned()));

            // Two points of a loop say more than one.
            let before = before.filter(|_| suspicion == Suspicion::Spins);
            let before = before.and_then(|before| innermost_function(before));
            let before = before.filter(|function| Some(*function) != innermost_function(thread));
            (group.remarks).extend(before.map(|function| format!("was in {function} a moment before")));
        }
    }
}

impl Stack {
    /// Returns `None` for a thread that runs only the runtime's code.
    fn of(thread: &Thread) -> Option<Self> {
        let first = thread.frames.iter().position(|frame| frame.origin != Origin::Runtime)?;
        let is_kernel = thread.frames[first].origin == Origin::Kernel;
        let call = if is_kernel { Some(first) } else { first.checked_sub(1) };
        let frames = thread.frames.iter().filter(|frame| frame.origin == Origin::Store);
        Some(Self {
            kind: thread.kind,
            is_running: thread.is_running,
            call: call
                .filter(|_| !thread.is_running)
                .map(|index| thread.frames[index].function.clone()),
            frames: frames.dedup().cloned().collect(),
            name: is_kernel.then(|| thread.name.replace(|character: char| character.is_ascii_digit(), "")),
        })
    }

    fn awaits_lock(&self) -> bool {
        let words = ["Lock", ".lock", "acquire", "mutex"];
        (self.call.as_ref()).is_some_and(|call| words.iter().any(|word| call.contains(word)))
    }

    fn describe_state(&self) -> String {
        match self.call.as_deref() {
            _ if self.is_running => "running".to_owned(),
            None => "waiting".to_owned(),
            Some("runtime.chansend1") => "waiting to send on a channel".to_owned(),
            Some("runtime.chanrecv1" | "runtime.chanrecv2") => "waiting to receive from a channel".to_owned(),
            Some("runtime.selectgo") => "waiting in a select".to_owned(),
            Some(call) if self.name.is_some() => format!("waiting in the kernel ({call})"),
            Some(call) => format!("waiting in {}", short_function(call)),
        }
    }
}

impl Group {
    fn new(suspicion: Suspicion) -> Self {
        Self {
            suspicion,
            counts: BTreeMap::new(),
            names: BTreeSet::new(),
            remarks: BTreeSet::new(),
        }
    }

    fn describe(&self, stack: &Stack) -> Vec<String> {
        let counts = self.counts.iter();
        let mut header = listed(counts.map(|(node, count)| format!("{} on {node}", plural(*count, stack.kind))));
        if let Some(name) = self.names.first().filter(|name| !name.is_empty()) {
            let others = if self.names.len() > 1 { ", …" } else { "" };
            header += &format!(" (\"{}\"{others})", clip(name, CHARS_MAX));
        }
        header += &match self.suspicion {
            Suspicion::Spins => ", spinning".to_owned(),
            Suspicion::Moves => format!(", briefly {}", stack.describe_state()),
            _ => format!(", {}", stack.describe_state()),
        };
        header.extend(self.remarks.iter().take(2).map(|remark| format!("; {remark}")));

        // The outermost frame says what the thread is for.
        let mut frames = stack.frames.iter().map(describe_frame).collect_vec();
        if frames.len() > FRAMES_MAX {
            let omitted = FRAMES_MAX - 2..frames.len() - 1;
            let note = format!("({})", plural(omitted.len(), "more frame"));
            frames.splice(omitted, [note]);
        }
        let frames = frames.into_iter().map(|frame| format!("    {frame}"));
        [header].into_iter().chain(frames).collect()
    }
}

/// Shows a file with only its own directory, since the rest of its path is the same for most frames.
fn describe_frame(frame: &Frame) -> String {
    let start = frame.place.rmatch_indices('/').nth(1).map_or(0, |(index, _)| index + 1);
    let line = format!(
        "{}  {}",
        short_function(&frame.function),
        clip(&frame.place[start..], CHARS_MAX)
    );
    line.trim_end().to_owned()
}

/// Removes the path of a Go package.
fn short_function(function: &str) -> String {
    let package_end = function.find(['(', '[', '<']).unwrap_or(function.len());
    let start = function[..package_end].rfind('/').map_or(0, |index| index + 1);
    clip(&function[start..], CHARS_MAX)
}

fn store_functions(thread: &Thread) -> impl Iterator<Item = &str> {
    let frames = thread.frames.iter().filter(|frame| frame.origin == Origin::Store);
    frames.map(|frame| frame.function.as_str())
}

fn innermost_function(thread: &Thread) -> Option<&str> {
    store_functions(thread).next()
}

fn roots_of(threads: &[Thread]) -> BTreeSet<String> {
    let roots = threads.iter().filter_map(|thread| store_functions(thread).last());
    roots.map(short_function).collect()
}

#[cfg(test)]
mod tests {
    use super::parse::tests::{GO, JAVA};
    use super::*;

    fn goroutine(id: u32, call: &str, functions: &[&str]) -> String {
        let frames = functions
            .iter()
            .map(|name| format!("main.{name}()\n\t/src/kv/node.go:1\n"));
        format!(
            "goroutine {id} [waiting]:\n{call}()\n\t/go/x.go:1\n{}\n",
            String::from_iter(frames)
        )
    }

    fn differences(idle: &str, earlier: &str, dump: &str, is_busy: bool) -> Vec<String> {
        let node = NodeStacks {
            node: NodeId(1),
            dump,
            earlier,
            is_busy,
        };
        IdleStacks::new(&[idle.to_owned()]).describe_differences(&[node]).0
    }

    #[test]
    fn culprit_comes_before_its_victims_and_idle_stacks_are_left_out() {
        let ticker = goroutine(1, "time.Sleep", &["tick"]);
        let idle = ticker.clone() + &goroutine(2, "runtime.selectgo", &["compact"]);
        let victims = [3, 4].map(|id| goroutine(id, "sync.(*Mutex).Lock", &["put"])).concat();
        let stuck = [ticker, victims, goroutine(5, "runtime.chansend1", &["notify", "apply"])].concat();
        let dump = stuck.clone() + &goroutine(6, "net.Dial", &["dial"]);

        assert_eq!(
            differences(&idle, &stuck, &dump, false),
            [
                "1 goroutine on n1, waiting to send on a channel",
                "    main.notify  kv/node.go:1",
                "    main.apply  kv/node.go:1",
                "2 goroutines on n1, waiting in sync.(*Mutex).Lock",
                "    main.put  kv/node.go:1",
                "1 goroutine on n1, briefly waiting in net.Dial",
                "    main.dial  kv/node.go:1",
                "n1 did not run main.compact, unlike every idle node.",
            ]
        );
        assert!(differences(&idle, &idle, &idle, false)[0].starts_with("None"));
    }

    #[test]
    fn many_callers_of_one_function_hide_no_other_function() {
        let waits = |id, functions: &[&str]| goroutine(id, "sync.(*Mutex).Lock", functions);
        let callers = (1..9).map(|id| waits(id, &["wake", &format!("caller{id}")]));
        let dump = String::from_iter(callers) + &waits(9, &["drop"]);
        let lines = differences("", &dump, &dump, false);
        assert!(lines.iter().any(|line| line.contains("main.drop")), "{lines:?}");
    }

    #[test]
    fn running_thread_spins_only_on_a_busy_node() {
        assert_eq!(differences("", GO, GO, true)[0], "1 goroutine on n1, spinning");
        assert_eq!(differences("", GO, GO, false)[2], "1 goroutine on n1, briefly running");
    }

    #[test]
    fn holder_of_an_awaited_lock_is_shown_even_if_it_looks_idle() {
        assert_eq!(
            differences(JAVA, JAVA, JAVA, false),
            [
                "1 thread on n1 (\"peer\"), waiting in sun.nio.ch.Net.poll; holds a lock that others wait for",
                "    kv.Node.send  Node.java:30",
            ]
        );
        assert!(differences("", JAVA, JAVA, false)[2].ends_with("a lock whose holder is in kv.Node.send"));
    }

    #[test]
    fn unknown_format_is_quoted_and_kernel_states_get_advice() {
        assert_eq!(differences("", "", "lock 7: waiting", false), ["n1: lock 7: waiting"]);

        let dump = "Thread 5 [uninterruptible]: \"wal\"\n  kernel: jbd2_log_wait_commit\n";
        let lines = differences("", dump, dump, false);
        assert_eq!(
            lines[0],
            "1 thread on n1 (\"wal\"), waiting in the kernel (jbd2_log_wait_commit)"
        );
        assert!(lines[1].contains("set `stacks`"), "{lines:?}");
    }
}
