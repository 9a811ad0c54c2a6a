//! Goal: locks and leases that the model allows are never accused, and each kind of impossible response is found.
//! Method: clients run the workloads against a server built on the model, with lost responses and late effects. The
//! server can give one wrong response, at a moment at which no correct store could have given it.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};
use tribunal_checker::generate::Draw;
use tribunal_checker::sensitivity::sensitivity;
use tribunal_checker::spec::Spec;
use tribunal_checker::spec::etcd_kv::{Answer, EtcdKv, Op, Request, Txn};
use tribunal_checker::{Options, check};
use tribunal_history::{AnomalyClass, Event, Outcome, Value};

/// Number of histories of each kind.
pub(crate) const HISTORIES: u64 = if cfg!(debug_assertions) { 250 } else { 10_000 };

const TTL_MS: u64 = 2_000;

/// Numbers the events, each of which comes with its time in milliseconds.
pub(crate) fn events_of(lines: Vec<(u64, Json)>) -> Vec<Event> {
    let event = |(seq, (time_ms, mut line)): (usize, (u64, Json))| {
        line["seq"] = seq.into();
        line["time_ns"] = (time_ms * 1_000_000).into();
        serde_json::from_value(line).expect("an event")
    };
    lines.into_iter().enumerate().map(event).collect()
}

/// A wrong response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlantedError {
    GrantedTwice,
    OldHolderAccepted,
    HolderRejected,
    ChangeLost,
    StaleValue,
    PhantomValue,
    RevisionBack,
    EndedEarly,
    RenewedAfterRevoke,
    KeyAfterRevoke,
    ShortGrant,
    IdReused,
}

/// A lease as the server knows it.
struct Lease {
    /// The time at which it was requested, and from which it may expire.
    requested_ms: u64,
    deadline_ms: u64,
}

/// A request in flight.
#[derive(Clone)]
struct PendingRequest {
    process: usize,
    function: &'static str,
    input: Json,
    sent_ms: u64,
    is_lost: bool,
    /// The completion, once the request was served.
    response: Option<Json>,
}

#[derive(Default)]
struct Server {
    now_ms: u64,
    model: EtcdKv,
    leases: BTreeMap<i64, Lease>,
    granted: i64,
    /// The leases that hold or wait for the lock, oldest first.
    queue: Vec<i64>,
    /// What clients were told: the leases that got the lock, in order, and those that were revoked.
    holders: Vec<i64>,
    revoked: Vec<i64>,
    /// This many holders got the lock before a later holder even requested it.
    replaced_holders: usize,
    /// The leases for which a client has sent an unlock or a revoke.
    ending: Vec<i64>,
    /// The value that the last acknowledged guarded change replaced.
    replaced: Option<Json>,
    /// The value of a change that was acknowledged and not made.
    dropped: Option<Json>,
    wrong: Option<PlantedError>,
}

impl Server {
    fn apply(&mut self, txn: Txn) -> Option<Value> {
        match &self.model.invoke(&Op::Txn(txn)).txn?.answers[0] {
            Answer::Range { kvs, .. } => kvs.first()?.value.clone(),
            _ => None,
        }
    }

    fn put(&mut self, key: &str, value: Value, lease: i64) {
        let key = key.into();
        self.apply(Txn::one(Request::Put { key, value, lease }));
    }

    fn end(&mut self, lease: i64) {
        self.leases.remove(&lease);
        self.queue.retain(|waiting| *waiting != lease);
        self.model.invoke(&Op::End { lease });
    }

    /// Returns true, once, if this wrong response is due, is impossible now, and will reach its client.
    fn should_plant_error(&mut self, wrong: PlantedError, open: &PendingRequest, is_impossible: bool) -> bool {
        let errs = self.wrong == Some(wrong) && is_impossible && !open.is_lost;
        self.wrong.take_if(|_| errs).is_some()
    }

    /// Returns true if a lease was granted so recently that no clock can have ended it, and it was not revoked.
    fn is_lease_surely_alive(&self, lease: i64) -> bool {
        let is_young = |known: &Lease| self.now_ms < known.requested_ms + TTL_MS / 3;
        self.leases.get(&lease).is_some_and(is_young) && !self.ending.contains(&lease)
    }

    /// Returns the completion of a request; `None` if it waits for the lock.
    fn serve(&mut self, open: &PendingRequest) -> Option<Json> {
        let lease = open.input["lease"].as_i64().unwrap_or(0);
        let key = open.input["key"].as_str().unwrap_or_default();
        let is_alive = self.leases.contains_key(&lease);
        let error = |ending, text| Some(json!({"type": ending, "cause": {"code": "invalid-request", "text": text}}));
        let output = match open.function {
            "grant" => {
                let last = self.granted;
                let is_known = self.holders.contains(&last) && self.is_lease_surely_alive(last);
                self.granted += i64::from(!self.should_plant_error(PlantedError::IdReused, open, is_known));
                let requested_ms = open.sent_ms;
                let deadline_ms = self.now_ms + TTL_MS;
                self.leases.insert(
                    self.granted,
                    Lease {
                        requested_ms,
                        deadline_ms,
                    },
                );
                let is_short = self.should_plant_error(PlantedError::ShortGrant, open, true);
                json!({"lease": self.granted, "ttl": if is_short { 1 } else { 2 }})
            }
            "lock" if !is_alive => return error("info", "session is expired"),
            "lock" => {
                if !self.queue.contains(&lease) {
                    self.queue.push(lease);
                    self.put(&lock_key(lease), "".into(), lease);
                }
                let holder = self.queue[0];
                let is_held = self.holders.contains(&holder)
                    && self.is_lease_surely_alive(holder)
                    && self.is_lease_surely_alive(lease);
                if holder != lease && !self.should_plant_error(PlantedError::GrantedTwice, open, is_held) {
                    return None;
                }
                json!({"key": lock_key(lease)})
            }
            "unlock" => {
                self.queue.retain(|waiting| lock_key(*waiting) != key);
                self.apply(Txn::delete(key));
                Json::Null
            }
            "change" => self.serve_write(open, key),
            "look" if lease == 0 => self.serve_read(open, key),
            "look" => {
                let exists = self.apply(Txn::get(key)).is_some();
                let is_certain = self.holders.contains(&lease) && self.is_lease_surely_alive(lease);
                let errs = self.should_plant_error(PlantedError::EndedEarly, open, is_certain)
                    || self.should_plant_error(PlantedError::KeyAfterRevoke, open, self.revoked.contains(&lease));
                (exists != errs).into()
            }
            "attach" | "revoke" if !is_alive => return error("fail", "etcdserver: requested lease not found"),
            "attach" => {
                self.put(key, "".into(), lease);
                Json::Null
            }
            "revoke" => {
                self.end(lease);
                Json::Null
            }
            _ => {
                let deadline_ms = self.now_ms + TTL_MS;
                self.leases
                    .entry(lease)
                    .and_modify(|known| known.deadline_ms = deadline_ms);
                let errs =
                    self.should_plant_error(PlantedError::RenewedAfterRevoke, open, self.revoked.contains(&lease));
                json!({"ttl": if is_alive || errs { 2 } else { 0 }})
            }
        };
        let is_past_a_write = open.function == "look" && (self.replaced.is_some() || self.holders.contains(&lease));
        let is_behind = self.should_plant_error(PlantedError::RevisionBack, open, is_past_a_write);
        Some(json!({"type": "ok", "output": output, "revision": if is_behind { 1 } else { self.model.revision() }}))
    }

    fn serve_write(&mut self, open: &PendingRequest, key: &str) -> Json {
        let lease = open.input["holder"].as_i64().expect("a lease");
        let is_guarded = open.input.get("lock").is_some();
        let holds = self.queue.contains(&lease);
        let was_replaced = open.input["is_replaced"] == true;
        let errs = self.should_plant_error(
            PlantedError::OldHolderAccepted,
            open,
            is_guarded && !holds && was_replaced,
        ) || self.should_plant_error(
            PlantedError::HolderRejected,
            open,
            is_guarded && self.is_lease_surely_alive(lease),
        );
        let changed = !is_guarded || holds != errs;
        if changed
            && is_guarded
            && !open.is_lost
            && self.wrong == Some(PlantedError::ChangeLost)
            && self.dropped.is_none()
        {
            self.dropped = Some(open.input["value"].clone());
            self.put("elsewhere", "".into(), 0);
        } else if changed {
            self.dropped = self.dropped.take().filter(|_| !is_guarded);
            self.put(key, open.input["value"].as_i64().expect("a value").into(), 0);
        }
        json!({"changed": changed})
    }

    fn serve_read(&mut self, open: &PendingRequest, key: &str) -> Json {
        let is_guarded = key == "compared-0";
        self.should_plant_error(PlantedError::ChangeLost, open, is_guarded && self.dropped.is_some());
        if self.should_plant_error(PlantedError::PhantomValue, open, true) {
            return (-1).into();
        }
        match self.replaced.clone() {
            Some(old) if self.should_plant_error(PlantedError::StaleValue, open, is_guarded) => old,
            _ => json!(self.apply(Txn::get(key))),
        }
    }
}

fn lock_key(lease: i64) -> String {
    format!("lock-0/{lease:x}")
}

/// A client: its lease, the value that it read, its remaining steps in reverse order, and when it continues.
#[derive(Clone, Default)]
struct Client {
    lease: i64,
    key: &'static str,
    seen: Json,
    steps: Vec<&'static str>,
    wakes_ms: u64,
    open: Option<PendingRequest>,
}

impl Client {
    fn next(
        &mut self,
        specification: &str,
        draw: &mut Draw,
        server: &mut Server,
        process: usize,
    ) -> (&'static str, Json) {
        if self.steps.is_empty() {
            self.key = if draw.percent(80) { "compared-0" } else { "plain-0" };
            self.steps = match specification {
                "lock" => vec!["grant", "lock", "look", "change", "unlock"],
                _ if draw.percent(50) => vec!["grant", "attach", "look", "renew", "revoke", "renew", "look"],
                _ => vec!["grant", "attach", "renew", "look", "renew", "look", "look"],
            };
            self.steps.reverse();
        }
        let function = self.steps.pop().expect("a step");
        let lease = self.lease;
        if ["unlock", "revoke"].contains(&function) {
            server.ending.push(lease);
        }
        let input = match function {
            "grant" => json!({"ttl": 2}),
            "lock" => json!({"name": "lock-0", "lease": lease, "holders": server.holders.len()}),
            "unlock" => json!({"key": lock_key(lease)}),
            "look" if specification == "lock" => json!({"key": self.key}),
            "change" => {
                // `holder` and `is_replaced` are only for the server.
                let mut input = json!({"key": self.key, "expect": self.seen, "value": process, "holder": lease});
                input["is_replaced"] = server.holders[..server.replaced_holders].contains(&lease).into();
                if self.key == "compared-0" {
                    input["lock"] = lock_key(lease).into();
                }
                input
            }
            "attach" | "look" => json!({"lease": lease, "key": format!("lease-{lease:x}")}),
            _ => json!({"lease": lease}),
        };
        (function, input)
    }

    fn complete(&mut self, open: &PendingRequest, completion: &Json, server: &mut Server) {
        let output = &completion["output"];
        match (open.function, completion["type"] == "ok") {
            ("grant", true) => self.lease = output["lease"].as_i64().expect("a lease"),
            ("grant", false) => self.steps.clear(),
            ("lock" | "look", false) if self.steps.first() == Some(&"unlock") => self.steps.truncate(1),
            ("lock" | "attach", true) => {
                server.holders.push(self.lease);
                let earlier = open.input["holders"].as_u64().unwrap_or(0) as usize;
                server.replaced_holders = server.replaced_holders.max(earlier);
            }
            ("look", true) => self.seen = output.clone(),
            ("revoke", true) => server.revoked.push(self.lease),
            ("change", true) if output["changed"] == true && self.key == "compared-0" => {
                server.replaced = Some(self.seen.clone());
            }
            _ => {}
        }
    }
}

/// Generates a history of about `steps / 3` operations. Returns `None` if the wrong response found no place.
fn generate_history(
    specification: &str,
    draw: &mut Draw,
    steps: u64,
    wrong: Option<PlantedError>,
) -> Option<Vec<Event>> {
    let mut server = Server {
        wrong,
        ..Server::default()
    };
    let mut clients = vec![Client::default(); 1 + draw.below(4) as usize];
    let lost = [0, 2, 10][draw.below(3) as usize];
    let (mut lines, mut late): (Vec<(u64, Json)>, Vec<PendingRequest>) = Default::default();
    for _ in 0..steps {
        server.now_ms += draw.below(30);
        let expired = server
            .leases
            .iter()
            .find(|(_, lease)| lease.deadline_ms <= server.now_ms);
        if let Some(lease) = expired.map(|(lease, _)| *lease).filter(|_| draw.percent(50)) {
            server.end(lease);
        }
        if let Some(open) = late.pop_if(|_| draw.percent(10)) {
            server.serve(&open);
        }
        let client = draw.below(clients.len() as u64) as usize;
        let client = &mut clients[client];
        let Some(mut open) = client.open.take() else {
            if client.wakes_ms <= server.now_ms {
                let process = lines.len();
                let (function, input) = client.next(specification, draw, &mut server, process);
                let line =
                    json!({"type": "invoke", "process": process, "node": "n1", "function": function, "input": input});
                lines.push((server.now_ms, line));
                let sent_ms = server.now_ms;
                let is_lost = draw.percent(lost);
                client.open = Some(PendingRequest {
                    process,
                    function,
                    input,
                    sent_ms,
                    is_lost,
                    response: None,
                });
            }
            continue;
        };
        let was_due = server.wrong;
        if open.response.is_none() && !(open.is_lost && draw.percent(50)) {
            open.response = server.serve(&open);
            // A wrong response is delivered at once, while it is still impossible.
            if server.wrong == was_due {
                client.open = Some(open);
                continue;
            }
        }
        let timeout = || json!({"type": "info", "cause": {"code": "timeout", "text": "no response in time"}});
        let mut completion = open.response.clone().filter(|_| !open.is_lost).unwrap_or_else(timeout);
        client.complete(&open, &completion, &mut server);
        completion["process"] = open.process.into();
        lines.push((server.now_ms, completion));
        late.extend(open.response.is_none().then_some(open).filter(|_| draw.percent(50)));
        if draw.percent(4) {
            client.wakes_ms = server.now_ms + draw.below(2 * TTL_MS);
        }
    }
    server.wrong.is_none().then(|| events_of(lines))
}

#[test]
fn valid_lock_and_lease_histories_have_no_violations() {
    for specification in ["lock", "lease"] {
        let mut passed = 0;
        for seed in 0..HISTORIES {
            let events = generate_history(specification, &mut Draw::new(seed), 500, None).expect("nothing is wrong");
            let verdict = check(specification, &events, &Options::default()).expect("a history");
            let is_silent = [Outcome::Pass, Outcome::Vacuous].contains(&verdict.outcome);
            assert!(is_silent, "{specification}, seed {seed}: {}", verdict.detail);
            passed += u64::from(verdict.outcome == Outcome::Pass);
        }
        assert!(
            passed * 10 > HISTORIES * 9,
            "{specification}: only {passed} were exercised"
        );
    }
}

#[test]
fn each_kind_of_impossible_response_is_found() {
    use PlantedError::*;
    let of_locks = [
        GrantedTwice,
        OldHolderAccepted,
        HolderRejected,
        ChangeLost,
        StaleValue,
        PhantomValue,
        RevisionBack,
    ];
    let of_leases = [
        EndedEarly,
        RenewedAfterRevoke,
        KeyAfterRevoke,
        ShortGrant,
        IdReused,
        RevisionBack,
    ];
    for (specification, kinds) in [("lock", &of_locks[..]), ("lease", &of_leases)] {
        for (seed, wrong) in (0..HISTORIES).zip(kinds.iter().cycle()) {
            let mut draw = Draw::new(seed);
            let events = (0..1_000).find_map(|_| generate_history(specification, &mut draw, 400, Some(*wrong)));
            let events = events.expect("some history has a place for it");
            let verdict = check(specification, &events, &Options::default()).expect("a history");
            assert_eq!(
                verdict.outcome,
                Outcome::Fail,
                "{specification}, seed {seed}, {wrong:?}"
            );
            assert_ne!(
                verdict.findings[0].class,
                AnomalyClass::LeaseNeverEnded,
                "seed {seed}, {wrong:?}"
            );
        }
    }
}

#[test]
fn errors_injected_into_locks_and_leases_are_detected() {
    for specification in ["lock", "lease"] {
        let events = generate_history(specification, &mut Draw::new(3), 20_000, None).expect("nothing is wrong");
        let found = sensitivity(specification, &events, 20, &Options::default())
            .expect("a history")
            .expect("it passes");
        let is_sensitive = found
            .caught
            .iter()
            .all(|kind| kind.tried >= 8 && kind.caught * 2 > kind.tried);
        assert!(is_sensitive, "{specification}: {found:?}");
    }
}
