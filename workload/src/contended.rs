//! The order in which a client of `register` uses its keys on real processes.
//!
//! A value that is overwritten before anyone reads it cannot show that it was lost or applied twice, and a race needs
//! two requests on one key within a millisecond. So a client sends short sequences without a pause:
//!
//! | share | sequence | key |
//! |---|---|---|
//! | 15% | read | any |
//! | 40% | write, read | the client's own, which few others write to |
//! | 7% | read, write, read | one of the contended keys: the first fifth |
//! | 23% | read, compare-and-set | one of the contended keys |
//! | 15% | read, compare-and-set, read | any |
//!
//! If a client can create and remove keys, a quarter of its sequences instead do one of these to a further key, and then
//! read it. Some also swap or conditionally remove that key, with a value that may already have been removed or
//! replaced. Only that key is absent more than once, which makes it slower to check than the others. If the number of keys
//! is limited, it is the last of them. A client that can create but not remove keys tries to create those that it uses.
//!
//! While its requests time out, a client mostly writes to the first key. Otherwise few writes would reach a node that
//! is cut off, and a write that is applied late or twice would have nothing to overwrite. Such writes land when the
//! fault ends, so the client then reads that key many times in a row, and reads its own key before overwriting it.
//!
//! The simulator draws its own mix of operations from the seed, and does not use this.

use std::collections::VecDeque;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{CauseCode, Value};

use crate::client::Response;
use crate::definition::{GeneratorContext, Protocol};
use crate::generator::{BadReply, ClientIndex, Generator, Next, Op, key_name};
use crate::recorder::Completion;
use crate::write_kind::WriteKind;

/// Number of reads of the first key once requests no longer time out.
const READS_AFTER_TIMEOUT: usize = 12;

/// Number of writes after a failure before which a client reads its own key.
const CAREFUL_WRITES: u32 = 4;

/// Number of reads by which a client may differ from the requested share before it corrects that.
const READ_SLACK: f64 = 2.0;

/// The key that clients create and remove, and the share of the sequences that use it.
const TRANSIENT_KEY: &str = "transient";
const TRANSIENT_SHARE: f64 = 0.25;

/// The share of the sequences that try to create a key, if the client cannot remove any.
const CREATE_SHARE: f64 = 0.05;

/// A generator of operations on registers.
pub(crate) trait RegisterOps: Generator {
    /// Makes a compare-and-set that expects the value that this client saw last, or a write if that is not possible.
    fn update(&mut self, key: &str) -> Op;

    /// Makes a write that succeeds only if the key is absent.
    fn create(&mut self, key: &str) -> Op;

    /// Makes an unconditional delete.
    fn remove(&mut self, key: &str) -> Op;

    /// Makes a delete that expects the value that this client saw last, or with `is_stale`, the one before that.
    fn remove_if(&mut self, key: &str, _is_stale: bool) -> Op {
        self.remove(key)
    }

    /// Returns the share of the writes that delete their key instead.
    fn delete_share(&self) -> f64 {
        0.0
    }
}

#[derive(Clone, Copy, Debug)]
enum Action {
    Read,
    Write,
    Update,
    Create,
    Remove,
    RemoveIfCurrent,
    RemoveIfStale,
}

/// Draws a sequence for the key that clients create and remove.
fn draw_transient_sequence(rng: &mut ChaCha8Rng) -> &'static [Action] {
    use Action::{Create, Read, Remove, RemoveIfCurrent, RemoveIfStale, Update};
    match rng.random_range(0..100) {
        ..55 => &[Create, Read],
        55..70 => &[Remove, Read],
        70..82 => &[Read, Remove, Update, Read],
        82..91 => &[Read, RemoveIfCurrent, Read],
        _ => &[Read, Update, RemoveIfStale, Read],
    }
}

/// Returns the kinds of write that a client's functions allow.
fn supported_writes(context: &GeneratorContext) -> Vec<WriteKind> {
    let is_etcd = context.protocol == Protocol::Etcd;
    let has = |name: &str| match &context.functions {
        Some(functions) => functions.contains(name),
        None => matches!(name, "write" | "cas") || is_etcd && name == "remove",
    };
    let kinds = [
        (WriteKind::Plain, true),
        (WriteKind::Overwrite, has("write")),
        (WriteKind::CompareAndSet, has("cas")),
        (WriteKind::Create, has(if is_etcd { "cas" } else { "create" })),
        (WriteKind::Remove, has("remove")),
        (WriteKind::ConditionalRemove, has("remove-if")),
    ];
    kinds
        .into_iter()
        .filter_map(|(kind, has)| has.then_some(kind))
        .collect()
}

/// Chooses the operations and keys of another generator.
#[derive(Clone, Debug)]
pub(crate) struct ContentionGenerator<G> {
    registers: G,
    kinds: Vec<WriteKind>,
    /// The number of keys, without the transient one.
    keys: u64,
    transient_key: Option<String>,
    /// True if the client tries to create its usual keys.
    creates_usual_keys: bool,
    lane: ClientIndex,
    /// True if some writes go to keys that are never written again. On the other keys, a lost write has been
    /// overwritten by the time of the final reads.
    has_write_once_keys: bool,
    has_versions: bool,
    /// Number of sequences so far.
    sequences: u64,
    /// The key of the current sequence.
    key: String,
    /// The rest of the current sequence.
    pending: VecDeque<Action>,
    has_timed_out: bool,
    /// Number of upcoming writes before which the client reads its own key.
    careful_writes: u32,
    read_share: Option<f64>,
    /// Number of reads so far in excess of that share.
    excess_reads: f64,
}

impl<G: RegisterOps> ContentionGenerator<G> {
    pub(crate) fn new(registers: G, context: &GeneratorContext) -> Self {
        let kinds = supported_writes(context);
        let creates = context.protocol == Protocol::Messages && kinds.contains(&WriteKind::Create);
        let mut keys = u64::from(context.settings.keys.get());
        let transient_key = match creates && kinds.contains(&WriteKind::Remove) {
            true if !context.has_key_limit => Some(TRANSIENT_KEY.to_owned()),
            true if keys > 1 => {
                keys -= 1;
                Some(key_name(keys))
            }
            _ => None,
        };

        Self {
            registers,
            kinds,
            keys,
            creates_usual_keys: creates && transient_key.is_none(),
            transient_key,
            lane: context.lane,
            has_write_once_keys: context.allows_stale_reads && !context.has_key_limit,
            has_versions: context.has_versions,
            sequences: 0,
            key: String::new(),
            pending: VecDeque::new(),
            has_timed_out: false,
            careful_writes: 0,
            read_share: context.read_share,
            excess_reads: 0.0,
        }
    }

    fn draw_sequence(&mut self, rng: &mut ChaCha8Rng) -> (u64, &'static [Action]) {
        use Action::{Create, Read, Update, Write};
        self.sequences += 1;
        let index = u64::from(self.lane.index);
        let contended = self.keys.div_ceil(5);
        let any = rng.random_range(0..self.keys);
        let hot = rng.random_range(0..contended);
        let own = index
            .checked_rem(self.keys - contended)
            .map_or(hot, |own| contended + own);
        // Use a new key only when the count is a perfect square, so that a long run needs few final reads.
        let root = self.sequences.isqrt();
        if self.has_write_once_keys && root * root == self.sequences {
            return (self.keys + (root - 1) * u64::from(self.lane.count) + index, &[Write]);
        }
        if self.creates_usual_keys && rng.random_bool(CREATE_SHARE) {
            return (any, &[Create, Read]);
        }
        match rng.random_range(0..100) {
            _ if self.excess_reads < -READ_SLACK => (any, &[Read]),
            _ if self.excess_reads > READ_SLACK => (any, &[Write]),
            ..15 => (any, &[Read]),
            _ if self.has_timed_out => (0, &[Write]),
            15..55 if self.careful_writes > 0 => {
                self.careful_writes -= 1;
                (own, &[Read, Write, Read])
            }
            15..55 => (own, &[Write, Read]),
            55..62 => (hot, &[Read, Write, Read]),
            62..85 => (hot, &[Read, Update]),
            _ => (any, &[Read, Update, Read]),
        }
    }
}

impl<G: RegisterOps> Generator for ContentionGenerator<G> {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        if let Some(key) = &self.transient_key
            && self.pending.is_empty()
            && !self.has_timed_out
            && rng.random_bool(TRANSIENT_SHARE)
        {
            self.key.clone_from(key);
            self.pending.extend(draw_transient_sequence(rng));
        }
        if self.pending.is_empty() {
            let (key, actions) = self.draw_sequence(rng);
            self.key = key_name(key);
            self.pending.extend(actions);
        }
        let is_read = matches!(self.pending.front(), Some(Action::Read));
        self.excess_reads += self
            .read_share
            .map_or(0.0, |share| f64::from(u8::from(is_read)) - share);
        let deletes = self.registers.delete_share();
        match self.pending.pop_front() {
            Some(Action::Write | Action::Update) if deletes > 0.0 && rng.random_bool(deletes) => {
                self.registers.remove(&self.key)
            }
            Some(Action::Write) => self.registers.write(&self.key),
            // Versions may start again after a delete, so an old one can match another value.
            Some(Action::Update) if self.has_versions && self.transient_key.as_ref() == Some(&self.key) => {
                self.registers.write(&self.key)
            }
            Some(Action::Update) => self.registers.update(&self.key),
            Some(Action::Create) => self.registers.create(&self.key),
            Some(Action::Remove) => self.registers.remove(&self.key),
            Some(Action::RemoveIfCurrent) => self.registers.remove_if(&self.key, false),
            Some(Action::RemoveIfStale) => self.registers.remove_if(&self.key, true),
            Some(Action::Read) | None => self.registers.read(&self.key),
        }
    }

    fn is_mid_sequence(&self) -> bool {
        !self.pending.is_empty()
    }

    fn read(&self, key: &str) -> Op {
        self.registers.read(key)
    }

    fn write(&mut self, key: &str) -> Op {
        self.registers.write(key)
    }

    fn conditional_write(&mut self, key: &str) -> Op {
        self.registers.update(key)
    }

    fn swap_from(&mut self, key: &str, expect: i64) -> Option<Op> {
        let can_swap = self.kinds.contains(&WriteKind::CompareAndSet) && !self.has_versions;
        can_swap.then(|| self.registers.swap_from(key, expect))?
    }

    fn write_kinds(&self) -> Vec<WriteKind> {
        self.kinds.clone()
    }

    fn write_of_kind(&mut self, kind: WriteKind, plain: Op) -> Op {
        let key = &plain.key;
        match kind {
            WriteKind::Plain => plain,
            WriteKind::Overwrite => self.registers.write(key),
            WriteKind::CompareAndSet => self.registers.update(key),
            WriteKind::Create => self.registers.create(key),
            WriteKind::Remove => self.registers.remove(key),
            WriteKind::ConditionalRemove => self.registers.remove_if(key, false),
        }
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        self.registers.understand(op, response)
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        self.registers.proceed(op, responses)
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        self.registers.observe(op, completion);
        match completion {
            Completion::Ok(_) if self.has_timed_out => {
                self.has_timed_out = false;
                self.key = key_name(0);
                self.pending = [Action::Read; READS_AFTER_TIMEOUT].into();
            }
            Completion::Ok(_) => {}
            Completion::Fail(cause) | Completion::Info(cause) => match cause.code {
                CauseCode::Timeout | CauseCode::Unknown => {
                    self.has_timed_out = true;
                    self.careful_writes = CAREFUL_WRITES;
                    self.pending.clear();
                }
                CauseCode::Conflict => {}
                // After a crash, a write that no read precedes could hide a lost one.
                _ => (self.has_timed_out, self.careful_writes) = (false, CAREFUL_WRITES),
            },
        }
    }

    fn keys(&self) -> Vec<String> {
        (0..self.keys).map(key_name).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::SeedableRng as _;
    use tribunal_history::Cause;

    use super::*;
    use crate::recorder::Reply;
    use crate::register::Register;
    use crate::register_settings::RegisterSettings;

    fn operations(keys: u32, has_write_once_keys: bool, completion: &Completion) -> Vec<Op> {
        let lane = ClientIndex { index: 3, count: 12 };
        let registers = Register::new(RegisterSettings::default(), lane);
        let mut context = GeneratorContext::new(Protocol::Etcd, lane, RegisterSettings::default());
        context.settings.keys = keys.try_into().expect("not zero");
        context.allows_stale_reads = has_write_once_keys;
        let mut generator = ContentionGenerator::new(registers, &context);
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let next = |_| {
            let op = generator.next(&mut rng);
            generator.observe(&op, completion);
            op
        };
        (0..2_000).map(next).collect()
    }

    fn writes_by_key(operations: &[Op]) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        for op in operations.iter().filter(|op| op.function != "read") {
            *counts.entry(op.key.as_str()).or_default() += 1;
        }
        counts
    }

    #[test]
    fn version_is_never_sent_for_a_key_that_is_removed() {
        for has_versions in [false, true] {
            let lane = ClientIndex { index: 0, count: 1 };
            let mut context = GeneratorContext::new(Protocol::Messages, lane, RegisterSettings::default());
            context.functions = Some(["read", "write", "cas", "create", "remove"].map(str::to_owned).into());
            context.has_versions = has_versions;
            let mut generator = crate::definition::Workload::generator(&crate::Workload::Register, &context);

            let mut rng = ChaCha8Rng::seed_from_u64(1);
            let mut swapped = Vec::new();
            for _ in 0..500 {
                let op = generator.next(&mut rng);
                generator.observe(
                    &op,
                    &Completion::Ok(Reply {
                        output: 1.into(),
                        ..Default::default()
                    }),
                );
                swapped.extend(op.input.get("expect").and_then(Value::as_int).map(|_| op.key));
            }
            assert!(swapped.contains(&key_name(0)));
            assert_eq!(swapped.contains(&TRANSIENT_KEY.to_owned()), !has_versions);
        }
    }

    #[test]
    fn every_value_is_read_before_it_is_overwritten() {
        for keys in [1, 2, 10] {
            let operations = operations(keys, false, &Completion::Ok(Reply::default()));
            // A compare-and-set only replaces a value that has been read.
            for pair in operations.windows(2) {
                let read = match [pair[0].function, pair[1].function] {
                    ["write", _] => &pair[1],
                    [_, "cas"] => &pair[0],
                    _ => continue,
                };
                assert_eq!((read.function, &pair[0].key), ("read", &pair[1].key));
            }
            assert_eq!(writes_by_key(&operations).len() as u64, u64::from(keys));
        }
    }

    #[test]
    fn a_client_that_times_out_keeps_writing() {
        let timeout = Completion::Info(Cause {
            code: CauseCode::Timeout,
            text: String::new(),
        });
        let operations = operations(10, false, &timeout);
        let writes = writes_by_key(&operations);
        assert!(writes["k0"] > 1_000, "{writes:?}");
    }

    #[test]
    fn write_once_keys_are_written_once() {
        let operations = operations(10, true, &Completion::Ok(Reply::default()));
        let mut writes = writes_by_key(&operations);
        writes.retain(|key, _| key.len() > 2);
        assert!((20..50).contains(&writes.len()), "{writes:?}");
        assert!(writes.values().all(|count| *count == 1), "{writes:?}");
    }
}
