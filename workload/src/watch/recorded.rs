//! The recorded format of watch streams: conversion in both directions.
//!
//! The function is `watch`. Its input has the watches that the client opened on one stream, the requests that it sent
//! later, and how long it listened; the output has every response in order:
//!
//! ```json
//! {"watches":[{"key":"k1","end":"k4","revision":7,"prev":true,"without":["put"],"fragment":true,"notify":true}],
//!  "progress":3,"cancel":true,"ms":400}
//! {"responses":[{"watch":1,"revision":9,"created":true},
//!               {"watch":1,"revision":9,"events":[{"delete":["k2",8],"prev":["k2","17",5,5,1,0]}]},
//!               {"watch":-1,"revision":9}],
//!  "broken":"connection lost"}
//! ```
//!
//! A watch at the end of a run also has `until` in its input: the revision that it must reach.
//!
//! Fields with default values are omitted. Watches are numbered from 1 in the order of the input. A response without
//! `created`, `events` and `canceled` is a progress notification; the watch id -1 means all watches of the stream. An
//! event is `{"put":KV}` or `{"delete":[KEY,REVISION]}`, with `prev` if the node sent it;
//! [`requests::recorded`](crate::requests::recorded) describes KV.
//!
//! A cancellation has `canceled` and `compacted`. A response with events has `fragment` if more events of its revision
//! follow.

use std::time::Duration;

use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::watch_create_request::FilterType;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::mvccpb::Event;
use tribunal_proto::mvccpb::event::EventType;

use crate::client::{WatchRequests, WatchResult};
use crate::requests::recorded::{FieldsBuilder, bytes_field, encode_key_value, encode_text, flag_field, number_field};

/// The name of the function in histories.
pub const WATCH: &str = "watch";

/// Names of the filters, indexed by their numbers in the API.
const FILTERS: [&str; 2] = ["put", "delete"];

/// The moment at which a client cancels its watches, as a fraction of the time that it listens.
const CANCELS_AT: f64 = 0.75;

/// The plan for one watch stream.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The watches. Their ids follow from their order.
    pub watches: Vec<pb::WatchCreateRequest>,
    /// Number of progress requests, most of them soon after the watches were opened, when they have the most to catch
    /// up on.
    pub progress: i64,
    /// True if the client cancels its watches before it stops listening; otherwise it just closes the stream.
    pub cancels: bool,
    /// The time that the client listens.
    pub listens: Duration,
}

impl Plan {
    /// Returns the recorded form of the plan.
    pub fn input(&self) -> Value {
        let mut fields = FieldsBuilder::default();
        let watches = self.watches.iter().map(encode_watch).collect();
        fields.add_value("watches", Value::List(watches));
        fields.add_number("progress", self.progress);
        fields.add_flag("cancel", self.cancels);
        fields.add_number("ms", i64::try_from(self.listens.as_millis()).unwrap_or(i64::MAX));
        fields.into()
    }

    /// Parses the recorded form; `None` if the input does not have our format.
    pub fn of(input: &Value) -> Option<Self> {
        let Value::List(watches) = input.get("watches")? else {
            return None;
        };
        Some(Self {
            watches: watches.iter().map(decode_watch).collect::<Option<_>>()?,
            progress: number_field(input, "progress"),
            cancels: flag_field(input, "cancel"),
            listens: Duration::from_millis(u64::try_from(number_field(input, "ms")).ok()?),
        })
    }

    /// Returns the requests that carry out the plan.
    pub fn watching(self) -> WatchRequests {
        let requests = |union| pb::WatchRequest {
            request_union: Some(union),
        };
        let mut sent = Vec::new();
        let mut cancels = Vec::new();
        for (id, mut watch) in (1..).zip(self.watches) {
            watch.watch_id = id;
            sent.push((Duration::ZERO, requests(RequestUnion::CreateRequest(watch))));
            let cancel = requests(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id: id }));
            cancels.push((self.listens.mul_f64(CANCELS_AT), cancel));
        }
        for index in 0..self.progress {
            let part = index as f64 / self.progress as f64;
            let progress = requests(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
            sent.push((self.listens.mul_f64(part * part), progress));
        }
        if self.cancels {
            sent.extend(cancels);
        }
        sent.sort_by_key(|(after, _)| *after);
        WatchRequests {
            requests: sent,
            listens: self.listens,
        }
    }
}

fn encode_watch(request: &pb::WatchCreateRequest) -> Value {
    let mut fields = FieldsBuilder::default();
    fields.add_text("key", &request.key);
    fields.add_text("end", &request.range_end);
    fields.add_number("revision", request.start_revision);
    fields.add_flag("prev", request.prev_kv);
    if !request.filters.is_empty() {
        let name = |filter: &i32| usize::try_from(*filter).ok().and_then(|filter| FILTERS.get(filter));
        let names = request.filters.iter().filter_map(name).map(|name| (*name).into());
        fields.add_value("without", Value::List(names.collect()));
    }
    fields.add_flag("fragment", request.fragment);
    fields.add_flag("notify", request.progress_notify);
    fields.into()
}

fn decode_watch(input: &Value) -> Option<pb::WatchCreateRequest> {
    let filter = |name: &Value| {
        let index = FILTERS.iter().position(|known| name.as_text() == Some(known))?;
        i32::try_from(index).ok()
    };
    Some(pb::WatchCreateRequest {
        key: bytes_field(input, "key"),
        range_end: bytes_field(input, "end"),
        start_revision: number_field(input, "revision"),
        progress_notify: flag_field(input, "notify"),
        filters: match input.get("without") {
            None => Vec::new(),
            Some(Value::List(names)) => names.iter().map(filter).collect::<Option<_>>()?,
            Some(_) => return None,
        },
        prev_kv: flag_field(input, "prev"),
        fragment: flag_field(input, "fragment"),
        watch_id: 0,
    })
}

/// Returns the recorded form of the responses.
pub fn output(watched: &WatchResult) -> Value {
    let mut fields = FieldsBuilder::default();
    let responses = watched.responses.iter().map(encode_response).collect();
    fields.add_value("responses", Value::List(responses));
    if let Some(why) = &watched.broken {
        fields.add_value("broken", why.as_str().into());
    }
    fields.into()
}

fn encode_response(response: &pb::WatchResponse) -> Value {
    let mut fields = FieldsBuilder::default();
    fields.add_number("watch", response.watch_id);
    fields.add_number("revision", response.header.as_ref().map_or(0, |header| header.revision));
    fields.add_flag("created", response.created);
    fields.add_flag("canceled", response.canceled);
    fields.add_number("compacted", response.compact_revision);
    fields.add_text("why", response.cancel_reason.as_bytes());
    fields.add_flag("fragment", response.fragment);
    if !response.events.is_empty() {
        fields.add_value(
            "events",
            Value::List(response.events.iter().map(encode_event).collect()),
        );
    }
    fields.into()
}

fn encode_event(event: &Event) -> Value {
    let mut fields = FieldsBuilder::default();
    let now = event.kv.clone().unwrap_or_default();
    if event.r#type == EventType::Delete as i32 {
        fields.add_value(
            "delete",
            Value::List(vec![encode_text(&now.key), now.mod_revision.into()]),
        );
    } else {
        fields.add_value("put", encode_key_value(&now));
    }
    if let Some(before) = &event.prev_kv {
        fields.add_value("prev", encode_key_value(before));
    }
    fields.into()
}

/// The order of the names must follow the API's numbers.
const _: () = assert!(FilterType::Noput as usize == 0 && FilterType::Nodelete as usize == 1);

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tribunal_proto::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn watch_plan_round_trips_through_history() {
        let plan = Plan {
            watches: vec![
                pb::WatchCreateRequest {
                    key: Bytes::from_static(b"k1"),
                    range_end: Bytes::from_static(b"k4"),
                    start_revision: 7,
                    filters: vec![FilterType::Nodelete as i32],
                    prev_kv: true,
                    ..pb::WatchCreateRequest::default()
                },
                pb::WatchCreateRequest::default(),
            ],
            progress: 2,
            cancels: true,
            listens: Duration::from_millis(400),
        };
        assert_eq!(Plan::of(&plan.input()), Some(plan.clone()));
        let sent = plan.watching().requests;
        let times: Vec<u128> = sent.iter().map(|(after, _)| after.as_millis()).collect();
        assert_eq!(times, [0, 0, 0, 100, 300, 300]);
        assert_eq!(Plan::of(&Value::Null), None);
    }

    #[test]
    fn watch_responses_are_recorded_in_order() {
        let header = |revision| {
            Some(pb::ResponseHeader {
                revision,
                ..pb::ResponseHeader::default()
            })
        };
        let kv = |value: &'static [u8], revision| KeyValue {
            key: Bytes::from_static(b"k1"),
            value: Bytes::from_static(value),
            create_revision: 5,
            mod_revision: revision,
            version: revision - 4,
            lease: 0,
        };
        let watched = WatchResult {
            responses: vec![
                pb::WatchResponse {
                    header: header(9),
                    watch_id: 1,
                    created: true,
                    ..pb::WatchResponse::default()
                },
                pb::WatchResponse {
                    header: header(9),
                    watch_id: 1,
                    events: vec![
                        Event {
                            r#type: EventType::Put as i32,
                            kv: Some(kv(b"17", 6)),
                            prev_kv: Some(kv(b"3", 5)),
                        },
                        Event {
                            r#type: EventType::Delete as i32,
                            kv: Some(kv(b"", 8)),
                            prev_kv: None,
                        },
                    ],
                    ..pb::WatchResponse::default()
                },
                pb::WatchResponse {
                    header: header(9),
                    watch_id: -1,
                    ..pb::WatchResponse::default()
                },
            ],
            broken: Some("reset".to_owned()),
        };
        assert_eq!(
            output(&watched).to_string(),
            "{broken reset, responses [{created true, revision 9, watch 1} {events [{prev [k1 \"3\" 5 5 1 0], put [k1 \"17\" 5 6 2 0]} \
             {delete [k1 8]}], revision 9, watch 1} {revision 9, watch -1}]}"
        );
    }
}
