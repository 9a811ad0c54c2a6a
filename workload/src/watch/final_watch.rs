//! The last watch of a run: through each node, it must reach the last revision.
//!
//! Without it, a store whose watches stop delivering would pass, because any event may still be on its way when a
//! client stops listening. It is one of the final reads: the client lists all keys, and then watches them from the
//! oldest revision that is not compacted, on as many streams as it takes to reach the revision of the list.

use std::time::Duration;

use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;

use super::recorded::{Plan, WATCH};
use super::{last_revision, recorded_responses};
use crate::classify::Access;
use crate::generator::{Op, key_name};
use crate::recorder::Completion;
use crate::requests::recorded::number_field;
use crate::requests::{END, list_keys_call, op_from_call};

/// The name under which the final reads request this watch. It sorts after every key, so the watch comes last.
pub(crate) const FINAL_WATCH: &str = "watch of all keys";

/// The time that the first stream stays open. It doubles with each stream that delivers nothing, up to the maximum.
const LISTENS_FIRST: Duration = Duration::from_millis(250);
const LISTENS_MAX: Duration = Duration::from_secs(1);

/// The progress of the final watch through one node.
#[derive(Clone, Debug)]
pub(crate) struct FinalWatch {
    /// The revision to reach; `None` before the list.
    until: Option<i64>,
    /// The first revision that was not received yet.
    next: i64,
    listens: Duration,
}

impl FinalWatch {
    pub(crate) fn new() -> Self {
        Self {
            until: None,
            // An empty store has revision 1.
            next: 2,
            listens: LISTENS_FIRST,
        }
    }

    /// Returns the next operation.
    pub(crate) fn next_op(&self) -> Op {
        let Some(until) = self.until else {
            return op_from_call(FINAL_WATCH.to_owned(), list_keys_call());
        };
        let plan = Plan {
            watches: vec![pb::WatchCreateRequest {
                key: key_name(0).into(),
                range_end: END.into(),
                start_revision: self.next,
                prev_kv: true,
                ..pb::WatchCreateRequest::default()
            }],
            listens: self.listens,
            ..Plan::default()
        };
        let mut input = plan.input();
        if let Value::Map(fields) = &mut input {
            fields.insert("until", until.into());
        }
        Op {
            key: FINAL_WATCH.to_owned(),
            ..Op::for_service(WATCH, input, Access::Read)
        }
    }

    /// Records the result of an operation. Operations that [`FinalWatch::next_op`] did not return are ignored.
    pub(crate) fn observe(&mut self, op: &Op, completion: &Completion) {
        let Completion::Ok(reply) = completion else { return };
        if op.key != FINAL_WATCH {
            return;
        }
        let Some(until) = &mut self.until else {
            self.until = Some(reply.revision.map_or(1, |revision| revision.0));
            return;
        };
        let before = self.next;
        for response in recorded_responses(&reply.output) {
            let compacted = number_field(response, "compacted");
            // A compaction that was still in flight may be newer than the list.
            *until = compacted.max(*until);
            let after = last_revision(response).map_or(0, |last| last.saturating_add(1));
            self.next = self.next.max(compacted).max(after);
        }
        if self.next == before {
            self.listens = (self.listens * 2).min(LISTENS_MAX);
        }
    }

    /// Returns true once the watch has reached the revision of the list.
    pub(crate) fn is_done(&self) -> bool {
        self.until.is_some_and(|until| self.next > until)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Revision;

    use super::*;
    use crate::recorder::Reply;

    #[test]
    fn final_watch_resumes_until_list_revision() {
        let mut watch = FinalWatch::new();
        let mut respond = |responses: Vec<Value>| {
            let reply = Reply {
                output: Value::map([("responses", Value::List(responses))]),
                revision: Some(Revision(9)),
                ..Reply::default()
            };
            watch.observe(&watch.next_op(), &Completion::Ok(reply));
            let next = watch.next_op().input;
            let plan = Plan::of(&next).expect("a watch");
            assert_eq!(number_field(&next, "until"), 9);
            (
                plan.watches[0].start_revision,
                plan.listens.as_millis(),
                watch.is_done(),
            )
        };
        let deleted = |revision: i64| {
            let event = Value::map([("delete", Value::List(vec!["k1".into(), revision.into()]))]);
            Value::map([("events", Value::List(vec![event]))])
        };
        assert_eq!(respond(Vec::new()), (2, 250, false), "after the list");
        assert_eq!(respond(vec![Value::map([("compacted", 7.into())])]), (7, 250, false));
        assert_eq!(respond(Vec::new()), (7, 500, false), "nothing arrived");
        assert_eq!(respond(vec![deleted(8)]), (9, 500, false));
        assert_eq!(respond(vec![deleted(9)]), (10, 500, true));
    }
}
