//! Records the calls of concurrent threads or tasks.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, ThreadId};

use tribunal_history::time::untimed;
use tribunal_history::{Completion, Ending, Event, Invocation, NodeId, ProcessId, Seq, Value};

use super::History;

/// Records the order in which calls begin and end. Share it by reference, or clone it: clones record the same history.
///
/// ```
/// use tribunal_checker::model::Recorder;
///
/// let recorder = Recorder::new();
/// recorder.record("increment", || 1);
///
/// let call = recorder.invoke("increment"); // You can hold this across an `await`.
/// call.ok(2);
///
/// drop(recorder.invoke("increment")); // Timed out, canceled or panicked: it may take effect at any time, or never.
/// assert_eq!(recorder.history().calls(), [("increment", Some(1)), ("increment", Some(2)), ("increment", None)]);
/// ```
#[derive(Debug)]
pub struct Recorder<Op, Ret>(Arc<Mutex<CallLog<Op, Ret>>>);

#[derive(Debug)]
struct CallLog<Op, Ret> {
    /// In order of invocation.
    calls: Vec<(Op, Option<Ret>)>,
    /// The client, the index of the call, and the outcome if the event is a completion.
    events: Vec<(ProcessId, usize, Option<Ending>)>,
    /// The clients without an open call. A thread has several clients if it runs concurrent tasks.
    idle: HashMap<ThreadId, Vec<ProcessId>>,
    clients: u32,
}

/// A call that has begun. If it is dropped without an outcome, the operation is indeterminate.
#[derive(Debug)]
#[must_use = "a call that is dropped is recorded as indeterminate"]
pub struct Call<Op, Ret> {
    recorder: Recorder<Op, Ret>,
    index: usize,
    client: ProcessId,
    thread: ThreadId,
    ending: Ending,
    ret: Option<Ret>,
}

impl<Op, Ret> Recorder<Op, Ret> {
    /// Creates an empty recorder.
    pub fn new() -> Self {
        Self(Arc::new(Mutex::new(CallLog {
            calls: Vec::new(),
            events: Vec::new(),
            idle: HashMap::new(),
            clients: 0,
        })))
    }

    /// Records `op` around `perform`, and returns its result. If `perform` panics, the operation is indeterminate.
    pub fn record(&self, op: Op, perform: impl FnOnce() -> Ret) -> Ret
    where
        Ret: Clone,
    {
        let call = self.invoke(op);
        let ret = perform();
        call.ok(ret.clone());
        ret
    }

    /// Records that `op` begins. Call this before you perform it.
    pub fn invoke(&self, op: Op) -> Call<Op, Ret> {
        let thread = thread::current().id();
        let mut log = self.lock();
        let client = log.idle.entry(thread).or_default().pop().unwrap_or_else(|| {
            log.clients += 1;
            ProcessId(log.clients - 1)
        });
        let index = log.calls.len();
        log.calls.push((op, None));
        log.events.push((client, index, None));
        Call {
            recorder: self.clone(),
            index,
            client,
            thread,
            ending: Ending::Info,
            ret: None,
        }
    }

    /// Returns what has been recorded so far. Calls that are still open are indeterminate.
    pub fn history(&self) -> History<Op, Ret>
    where
        Op: Clone + Debug,
        Ret: Clone + Debug,
    {
        let log = self.lock();
        let events = (0..).map(Seq).zip(&log.events).map(|(seq, &(process, index, ending))| {
            let (op, ret) = &log.calls[index];
            let completion = Completion::new(seq, untimed(seq), process);
            match ending {
                None => Event::Invoke(invocation(seq, process, op)),
                Some(Ending::Ok) => Event::Ok(Completion {
                    output: ret.as_ref().map(|ret| Value::Literal(format!("{ret:?}"))).into(),
                    ..completion
                }),
                Some(Ending::Fail) => Event::Fail(completion),
                Some(Ending::Info) => Event::Info(completion),
            }
        });
        let mut calls = log.calls.iter().cloned();
        let history = History::parse(events.collect(), |_| calls.next());
        History {
            is_parsed: false,
            ..history.expect("a client has one open call at a time")
        }
    }

    fn lock(&self) -> MutexGuard<'_, CallLog<Op, Ret>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the event for an operation. The function is the name that its `Debug` form starts with.
fn invocation(seq: Seq, process: ProcessId, op: &impl Debug) -> Invocation {
    let text = format!("{op:?}");
    let name = text.split(|c: char| !c.is_alphanumeric() && c != '_').next();
    let function = name.filter(|name| !name.is_empty()).unwrap_or("call").to_owned();
    Invocation {
        seq,
        time_ns: untimed(seq),
        process,
        node: NodeId::UNKNOWN,
        function,
        input: Value::Literal(text),
    }
}

impl<Op, Ret> Default for Recorder<Op, Ret> {
    fn default() -> Self {
        Self::new()
    }
}

impl<Op, Ret> Clone for Recorder<Op, Ret> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<Op, Ret> Call<Op, Ret> {
    /// Records that the operation took effect and returned `ret`.
    pub fn ok(mut self, ret: Ret) {
        self.ending = Ending::Ok;
        self.ret = Some(ret);
    }

    /// Records that the operation had no effect and never will. If you are not sure, drop the call instead.
    pub fn fail(mut self) {
        self.ending = Ending::Fail;
    }
}

impl<Op, Ret> Drop for Call<Op, Ret> {
    fn drop(&mut self) {
        let mut log = self.recorder.lock();
        log.calls[self.index].1 = self.ret.take();
        log.events.push((self.client, self.index, Some(self.ending)));
        // An indeterminate operation never ends, so its client stays busy.
        if self.ending != Ending::Info {
            log.idle.entry(self.thread).or_default().push(self.client);
        }
    }
}
