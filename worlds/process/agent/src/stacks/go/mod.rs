//! The goroutines of a Go program, from its memory, while it runs.
//!
//! Every Go binary has the tables with which its runtime prints a traceback, also a stripped one. Nothing here needs
//! symbols or debug information. It relies on the start of the runtime's `g`, which has not changed since Go 1.5:
//!
//! ```text
//! word   0         1         7         8         9        13 or 14
//!        stack.lo  stack.hi  sched.sp  sched.pc  sched.g  syscallsp
//! ```
//!
//! A blocked goroutine has saved its registers there, and is unwound as the runtime would do it. A running one has not,
//! and is read from its outermost frame inward. Its innermost frames can be those of a call that has just returned.
//!
//! It supports Go 1.18 and later on x86-64.

mod memory;
mod tables;

use std::fmt::Write as _;

use self::memory::{Memory, WORD};
use self::tables::Tables;
use super::DUMP_BYTES_MAX;
use crate::process::Process;

/// Maximum number of goroutines that a plausible list has.
const GOROUTINES_MAX: u64 = 1 << 20;

/// Number of frames that are read of one stack.
const FRAMES_MAX: usize = 100;

/// Number of bytes at the outer end of a running goroutine's stack in which its frames are searched.
const SEARCHED_BYTES_MAX: u64 = 32 << 10;

/// The function that the runtime makes a goroutine call, at whichever instruction, after 10 ms of running.
const PREEMPT: &str = "runtime.asyncPreempt";

/// The function to which the outermost one of each goroutine returns.
const EXIT: &str = "runtime.goexit";

/// `maps` lists the memory of the process.
pub(super) fn stacks(process: Process, maps: &str) -> Option<String> {
    if !cfg!(target_arch = "x86_64") {
        return None;
    }
    let memory = Memory::open(process.pid).ok()?;
    let program = std::fs::read_link(format!("/proc/{}/exe", process.pid)).ok()?;
    let tables = Tables::find(&memory, maps, program.to_str()?)?;
    let reader = StackReader {
        memory: &memory,
        tables: &tables,
    };

    // The runtime's own ID has no fixed place, so this is the position in its list.
    let mut text = String::new();
    for (number, address) in (1..).zip(reader.list_goroutines()?) {
        let Some((state, addresses)) = reader.read_goroutine(address) else {
            continue;
        };
        let _ = writeln!(text, "goroutine {number} [{state}]:");
        for address in addresses {
            text += &tables.describe_call(address);
        }
        text.push('\n');
        if text.len() as u64 > DUMP_BYTES_MAX {
            break;
        }
    }
    Some(text)
}

struct StackReader<'a> {
    memory: &'a Memory,
    tables: &'a Tables<'a>,
}

/// A word of a stack that may be a return address.
struct Slot {
    address: u64,
    returns_to: u64,
    /// The start of the function to which it returns.
    function: u64,
    /// The place of that function's own return address.
    caller_slot: u64,
}

impl StackReader<'_> {
    /// Finds the runtime's `allgs` among the global variables: the longest slice of pointers to goroutines.
    fn list_goroutines(&self) -> Option<Vec<u64>> {
        let variables = self.memory.words(self.tables.variables.clone());
        let is_goroutine = |address: u64| self.memory.word(address.wrapping_add(9 * WORD)) == Some(address);
        let slices = variables.array_windows().filter(|&&[start, length, capacity]| {
            (2..=capacity).contains(&length)
                && capacity <= GOROUTINES_MAX
                && start > GOROUTINES_MAX
                && [0, length - 1].iter().all(|index| {
                    self.memory
                        .word(start.wrapping_add(index * WORD))
                        .is_some_and(is_goroutine)
                })
        });
        let [start, length, _] = *slices.max_by_key(|[_, length, _]| *length)?;
        Some(self.memory.words(start..start + length * WORD))
    }

    /// Returns the state of a goroutine and its return addresses, innermost first. Returns `None` if it has ended.
    fn read_goroutine(&self, address: u64) -> Option<(&'static str, Vec<u64>)> {
        let fields = self.memory.words(address..address.saturating_add(15 * WORD));
        let [
            low,
            high,
            _,
            _,
            _,
            _,
            _,
            sp,
            pc,
            _,
            _,
            _,
            _,
            new_syscall_sp,
            old_syscall_sp,
        ] = fields[..]
        else {
            return None;
        };
        if low == 0 || high <= low {
            return None;
        }

        // The runtime clears `sp` when it resumes a goroutine, except after a system call.
        let saved_in = (low..high).contains(&sp).then(|| self.tables.name_at(pc)).flatten();
        match saved_in.as_deref() {
            Some("runtime.goexit1") => None,
            Some("runtime.gopark") => Some(("waiting", self.unwind(pc, sp))),
            Some(_) if [new_syscall_sp, old_syscall_sp].contains(&sp) => Some(("syscall", self.unwind(pc, sp))),
            _ => Some(("running", self.search_frames(low, high, address)?)),
        }
    }

    fn unwind(&self, pc: u64, sp: u64) -> Vec<u64> {
        let frames = std::iter::successors(Some((pc, sp)), |&(pc, sp)| {
            let slot = sp.checked_add(self.tables.frame_at(pc)?.size)?;
            Some((self.memory.word(slot)?, slot + WORD))
        });
        let is_frame = |pc: &u64| self.tables.name_at(*pc).is_some_and(|name| name != EXIT);
        Vec::from_iter(frames.map(|(pc, _)| pc).take_while(is_frame).take(FRAMES_MAX))
    }

    /// Returns the return addresses of the running goroutine at `goroutine`, which has this stack.
    fn search_frames(&self, low: u64, high: u64, goroutine: u64) -> Option<Vec<u64>> {
        let start = low.max(high.saturating_sub(SEARCHED_BYTES_MAX));
        let words = (start..high).step_by(WORD as usize).zip(self.memory.words(start..high));
        let slots = Vec::from_iter(words.filter_map(|(address, returns_to)| {
            let frame = self.tables.frame_at(returns_to)?;
            Some(Slot {
                address,
                returns_to,
                function: frame.function,
                caller_slot: address + WORD + frame.size,
            })
        }));
        let exit = slots.iter().rfind(|slot| self.is_in(slot, EXIT))?;

        // A stack may have belonged to another goroutine. One of this one's fields is its first function.
        let fields = self.memory.words(goroutine..goroutine.saturating_add(64 * WORD));
        let outermost = slots
            .iter()
            .find(|slot| slot.caller_slot == exit.address && fields.contains(&slot.function))?;
        Some(self.follow_calls(outermost, &slots, FRAMES_MAX).1)
    }

    /// Returns the calls from `slot` inward, innermost first, and whether they end in a preemption. Returned calls leave
    /// their frames behind, so several chains can fit. One with a preemption is the most recent, or else the longest.
    fn follow_calls(&self, slot: &Slot, slots: &[Slot], depth_max: usize) -> (bool, Vec<u64>) {
        if self.is_in(slot, PREEMPT) {
            return (true, Vec::new());
        }
        let target = self.direct_call_before(slot.returns_to);
        let callees = slots.iter().filter(|callee| {
            depth_max > 0 && callee.caller_slot == slot.address && target.is_none_or(|target| target == callee.function)
        });
        let chains = callees.map(|callee| self.follow_calls(callee, slots, depth_max - 1));
        let (is_preempted, mut chain) = chains
            .max_by_key(|(is_preempted, chain)| (*is_preempted, chain.len()))
            .unwrap_or_default();

        // A preemption returns to the instruction that it has interrupted, and a call to the one after it.
        chain.push(slot.returns_to + u64::from(is_preempted && chain.is_empty()));
        (is_preempted, chain)
    }

    /// Returns the function that the instruction before an address calls, unless the call is indirect.
    fn direct_call_before(&self, address: u64) -> Option<u64> {
        let [0xe8, distance @ ..] = self.memory.array::<5>(address.checked_sub(5)?)? else {
            return None;
        };
        let target = address.wrapping_add_signed(i32::from_le_bytes(distance).into());
        (self.tables.frame_at(target)?.function == target).then_some(target)
    }

    fn is_in(&self, slot: &Slot, function: &str) -> bool {
        self.tables
            .name_at(slot.returns_to)
            .is_some_and(|name| name == function)
    }
}
