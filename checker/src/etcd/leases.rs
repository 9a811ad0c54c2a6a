//! Checks leases: a lease lives while it is renewed in time, and ends permanently some time after its last renewal.
//!
//! A renewal that was answered gives the lease its full time, counted from just before the renewal was sent. During
//! that time no response may say that the lease or its key is gone, unless the lease was revoked. The clock is read
//! before a request is sent and after its response came, so delays in Tribunal never cause false alarms.
//!
//! The end of a lease may be late if the machines are busy, and a new leader gives each lease its full time again. So
//! there is a margin, and the caller, who knows the machine, decides whether that was enough.
//!
//! A lease that was revoked or seen to be gone never comes back: a later renewal must not succeed. The puts and reads
//! of keys are also checked against the model of the key-value API.
//!
//! Source: etcd's documentation, "Lease", and `Renew`, `Revoke` and `Promote` in `server/lease/lessor.go`.

use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::operation::pair;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, NodeState, Operation, Outcome, Text, Value, text};

use crate::consistency::Consistency;
use crate::etcd::requests::parse::KvCall;
use crate::etcd::requests::{History, RequestFormat};
use crate::explanations::explain::{Anomaly, describe_node, labelled, phrase_if_nonzero};
use crate::spec::etcd_kv::RejectionReason;
use crate::spec::{Fields, ParseOperation};
use crate::synthetic::sensitivity::{Mutation, Sensitivity, windows};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};

/// The name of the specification and of its property.
pub const SPECIFICATION: &str = "lease";

/// A one-line summary.
pub const SUMMARY: &str = "a lease stays alive while it is renewed, and expires afterward";

/// Maximum delay of a lease's end if no one renews it, and no leader or node starts meanwhile.
pub(crate) const ENDS_WITHIN_NS: u64 = 15_000_000_000;

/// A new leader is recorded at most this long after it began to lead, since leaders are found by polling.
const NOTED_WITHIN_NS: u64 = 5_000_000_000;

/// Maximum number of renewals that are shown before the end of a lease.
const SHOWN_MAX: usize = 3;

/// A lease and the operations on it.
struct Lease<'a> {
    id: i64,
    /// The operations on it with their indexes, in order of invocation.
    all: Vec<(usize, &'a Operation)>,
    /// Its time to live, in nanoseconds.
    ttl_ns: u64,
    /// The index of the last lease that had the same id.
    predecessor: Option<usize>,
}

/// The recorded form of the workload's requests on keys.
const FORMAT: RequestFormat = RequestFormat {
    parse: |operation| Ok(to_kv_request(operation)),
    describe: describe_operation,
};

/// Checks a history of the workload `lease`.
///
/// # Errors
/// Fails if the events contradict each other, an operation is unknown, or another model is requested.
pub fn check(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    ensure_supported_model(&[Consistency::Linearizable], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let leases = group_by_lease(&operations)?;
    let anomalies = find_anomalies(events, &operations, &leases, &lease_timer_resets(events))?;
    let draw = |id| labelled(&operations[id], describe_operation(&operations[id]));
    let finding = |anomaly: Anomaly| anomaly.into_finding(SPECIFICATION, events, operations.len(), draw);
    let count = |is: &dyn Fn(&Lease, &Operation) -> bool| -> usize {
        leases
            .iter()
            .map(|lease| lease.operations_where(|one| is(lease, one)).count())
            .sum()
    };
    let renewals = count(&|_, one| one.function == "renew" && guaranteed_alive_until(one).is_some());
    let ends = count(&|lease, one| lease.shows_lease_gone(one));
    let checked = count(&|_, one| one.ending == Ending::Ok && ["renew", "look"].contains(&one.function.as_str()));
    let tried = count(&|_, one| one.function == "renew");
    let seen = match ends {
        0 => "no lease was seen to expire".to_owned(),
        _ => format!(
            "{ends} showed an expired or revoked lease, and no such lease came back",
            ends = plural(ends, "response")
        ),
    };
    let passed = format!(
        "{} with {renewals}; none expired early; {seen}",
        plural(leases.len(), "lease"),
        renewals = plural(renewals, "renewal")
    );
    let untested = if leases.is_empty() {
        Some("no lease was granted".to_owned())
    } else if tried > 0 && count(&|_, one| one.function == "renew" && one.ending == Ending::Ok) == 0 {
        Some(format!(
            "no renewal got a response ({tried} sent)",
            tried = grouped(tried)
        ))
    } else {
        (checked == 0).then(|| "no lease was renewed or read".to_owned())
    };
    let counted = HistoryVerdict::from_counts(SPECIFICATION, Consistency::Linearizable, &operations);
    let mut verdict =
        counted.conclude_from_findings("clock", checked, anomalies.into_iter().map(finding).collect(), passed);
    if let Some(why) = untested.filter(|_| verdict.outcome != Outcome::Fail) {
        verdict.outcome = Outcome::Vacuous;
        verdict.detail = text!("{why}, so leases were not tested");
    }
    verdict.partitions = leases.len();
    verdict.limit_findings(options.findings_max);
    Ok(verdict)
}

/// Measures sensitivity, on the operations of one lease at a time.
pub(crate) fn measure_sensitivity(
    events: &[Event],
    each: usize,
    _: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    let operations = pair(events)?;
    let all = group_by_lease(&operations)?;
    let began = lease_timer_resets(events);
    let window = |at: usize| all[at].all.iter().map(|(_, one)| (*one).clone()).collect();
    let is_violated =
        |window: &[Operation]| Ok(!find_anomalies(&[], window, &group_by_lease(window)?, &began)?.is_empty());
    let errors: [windows::Injection; 2] = [
        (Mutation::StaleRead, inject_stale_read),
        (Mutation::LostAcknowledgement, inject_lost_lease),
    ];
    windows::measure_in_windows(all.len(), each, &window, &errors, &is_violated)
}

/// Makes a read return the state from before the key was attached.
fn inject_stale_read(window: &mut [Operation]) -> Option<()> {
    let look = windows::find_injection_site(window, |one| one.function == "look" && one.output == Value::Bool(true))?;
    window[look].output = false.into();
    Some(())
}

/// Makes the store forget the lease after an acknowledged renewal.
fn inject_lost_lease(window: &mut [Operation]) -> Option<()> {
    let renewal = windows::find_injection_site(window, |one| {
        one.function == "renew" && guaranteed_alive_until(one).is_some()
    })?;
    for later in window[renewal + 1..].iter_mut().filter(|one| one.ending == Ending::Ok) {
        match later.function.as_str() {
            "look" => later.output = false.into(),
            "renew" => later.output = Value::map([("ttl", 0.into())]),
            _ => {}
        }
    }
    Some(())
}

/// Groups the operations by lease. An id that is granted again begins a new lease.
fn group_by_lease(operations: &[Operation]) -> Result<Vec<Lease<'_>>, ParseOperation> {
    let (mut leases, mut newest): (Vec<Lease>, BTreeMap<i64, usize>) = Default::default();
    for (index, operation) in operations.iter().enumerate() {
        let Some(id) = lease_of(operation)? else { continue };
        let is_grant = operation.function == "grant";
        if is_grant || !newest.contains_key(&id) {
            let predecessor = newest.insert(id, leases.len());
            let ttl_ns = ttl_ns(operation).filter(|_| is_grant).unwrap_or(0);
            leases.push(Lease {
                id,
                all: Vec::new(),
                ttl_ns,
                predecessor,
            });
        }
        leases[newest[&id]].all.push((index, operation));
    }
    Ok(leases)
}

/// Returns the first violation of each class.
fn find_anomalies(
    events: &[Event],
    operations: &[Operation],
    leases: &[Lease],
    began: &[u64],
) -> Result<Vec<Anomaly>, CheckError> {
    let mut found: BTreeMap<AnomalyClass, Vec<LeaseViolation>> = BTreeMap::new();
    for lease in leases {
        let early = lease.find_early_expiry();
        // The consequences of an early end are not reported again.
        let back = lease.find_resurrection().filter(|_| early.is_none());
        let twice = lease
            .predecessor
            .and_then(|earlier| leases[earlier].find_duplicate_grant(lease.all[0]));
        for (class, one) in [
            (
                AnomalyClass::WrongAnswer,
                twice.or_else(|| lease.find_wrong_ttl()).or(back),
            ),
            (AnomalyClass::LeaseEndedEarly, early),
            (AnomalyClass::LeaseNeverEnded, lease.find_missed_expiry(began)),
        ] {
            found.entry(class).or_default().extend(one);
        }
    }
    let first = |(class, found): (AnomalyClass, Vec<LeaseViolation>)| {
        let more = phrase_if_nonzero(found.len().saturating_sub(1), |n| {
            format!(" The same happened to {n}.", n = plural(n, "other lease"))
        });
        let (_, shown, sentence) = found.into_iter().min()?;
        Some(Anomaly::new(class, shown, sentence + more))
    };
    let mut anomalies: Vec<Anomaly> = found.into_iter().filter_map(first).collect();
    // The replay gives the end of each key a revision of its own, so it needs one key per lease, as in the workload.
    let attached = |lease: &Lease| {
        lease
            .operations_where(|one| one.function == "attach")
            .map(|(_, one)| one.input.get("key"))
            .all_equal()
    };
    if !leases.iter().all(attached) {
        return Ok(anomalies);
    }
    // The model names a lost write. Any other disagreement with it mostly repeats a violation found above.
    match History::new(events, operations, FORMAT)?.find_sparse_history_violation() {
        Some(lost) if lost.class == AnomalyClass::LostWrite => anomalies.insert(0, lost),
        Some(other) if anomalies.iter().all(|one| one.class == AnomalyClass::LeaseNeverEnded) => {
            anomalies.insert(0, other)
        }
        _ => {}
    }
    Ok(anomalies)
}

/// Translates an operation to a request of the key-value API.
fn to_kv_request(operation: &Operation) -> Option<KvCall> {
    let key = operation.input.get("key")?.as_text()?;
    let lease = operation.input.get("lease").and_then(Value::as_int).unwrap_or(0);
    match operation.function.as_str() {
        "attach" | "write" => Some(KvCall::put(operation, key, String::new(), lease)),
        "look" | "read" => Some(KvCall::existence_read(operation, key, operation.output.as_bool())),
        _ => None,
    }
}

/// Returns the lease that an operation concerns, if any.
fn lease_of(operation: &Operation) -> Result<Option<i64>, ParseOperation> {
    let fields = Fields::with_specification_name(SPECIFICATION, operation);
    let lease = |value: &Value| value.get("lease").and_then(Value::as_int).map(Some);
    match operation.function.as_str() {
        "grant" if fields.is_done() => {
            lease(&operation.output).ok_or_else(|| fields.wrong_output("an output with \"lease\", a number"))
        }
        "grant" | "read" | "write" => Ok(None),
        "attach" | "renew" | "look" | "revoke" => {
            lease(&operation.input).ok_or_else(|| fields.wrong_input("an input with \"lease\", a number"))
        }
        _ => Err(fields.wrong_input("one of grant, attach, renew, revoke, look, read, write")),
    }
}

fn ttl_ns(operation: &Operation) -> Option<u64> {
    let ttl = operation.output.get("ttl")?.as_int()?;
    u64::try_from(ttl).ok().map(|ttl| ttl.saturating_mul(1_000_000_000))
}

/// Returns the time until which the lease certainly lives after this operation; `None` if it gives no time.
fn guaranteed_alive_until(operation: &Operation) -> Option<u64> {
    let gives = operation.ending == Ending::Ok && ["grant", "renew"].contains(&operation.function.as_str());
    let ttl = ttl_ns(operation).filter(|ttl| gives && *ttl > 0)?;
    Some(operation.invoked_ns.saturating_add(ttl))
}

/// Returns when leaders or nodes started, or nodes resumed: then leases may get their full time again, or end late.
fn lease_timer_resets(events: &[Event]) -> Vec<u64> {
    let mut leader = None;
    let began = events.iter().filter_map(|event| match event {
        // The same leader in the same term has not started anew, unless a fault may have stalled it in between.
        Event::Leader(event) => {
            let noted = Some((event.node, event.term));
            (std::mem::replace(&mut leader, noted) != noted).then_some(event.time_ns)
        }
        Event::Nemesis(_) => {
            leader = None;
            None
        }
        Event::Node(event) if [NodeState::Started, NodeState::Ready, NodeState::Resumed].contains(&event.state) => {
            Some(event.time_ns)
        }
        _ => None,
    });
    began.sorted().collect()
}

/// The time at which a violation was complete, the operations that show it, and a sentence.
type LeaseViolation = (u64, Vec<usize>, Text);

impl<'a> Lease<'a> {
    /// Returns the operations on the lease that satisfy a condition, with their indexes.
    fn operations_where(&self, are: impl Fn(&Operation) -> bool) -> impl Iterator<Item = (usize, &'a Operation)> {
        self.all.iter().copied().filter(move |(_, operation)| are(operation))
    }

    /// Returns the operations on the lease that ended before `later` began.
    fn operations_before(&self, later: &Operation) -> impl Iterator<Item = (usize, &'a Operation)> {
        self.operations_where(|one| one.completed.is_some_and(|end| end < later.invoked))
    }

    /// Returns true if an operation says that the lease is gone, or its key, which had certainly been attached.
    fn shows_lease_gone(&self, operation: &Operation) -> bool {
        let attaches = |(_, one): (_, &Operation)| {
            one.function == "attach" && one.ending == Ending::Ok && one.input.get("key") == operation.input.get("key")
        };
        match (operation.function.as_str(), operation.ending) {
            ("renew", Ending::Ok) => ttl_ns(operation) == Some(0),
            ("revoke", Ending::Ok) => true,
            ("attach" | "revoke", Ending::Fail) => {
                operation.cause.as_ref().and_then(RejectionReason::from_cause) == Some(RejectionReason::NoLease)
            }
            ("look", Ending::Ok) => {
                operation.output == Value::Bool(false) && self.operations_before(operation).any(attaches)
            }
            _ => false,
        }
    }

    /// Returns true if an operation says that the lease exists.
    fn shows_lease_alive(operation: &Operation) -> bool {
        operation.ending == Ending::Ok
            && match operation.function.as_str() {
                "renew" => ttl_ns(operation).is_some_and(|ttl| ttl > 0),
                "look" => operation.output == Value::Bool(true),
                _ => operation.function == "attach",
            }
    }

    fn name(&self) -> String {
        format!("Lease {} (TTL {} s)", self.id, self.ttl_ns / 1_000_000_000)
    }

    /// Finds a second grant of this lease's id while the lease must still exist.
    fn find_duplicate_grant(&self, (index, grant): (usize, &Operation)) -> Option<LeaseViolation> {
        let end = grant.completed_ns?;
        let may_be_revoked = self
            .operations_where(|one| one.function == "revoke" && one.ending != Ending::Fail)
            .next()
            .is_some();
        let (given, _) = self
            .operations_where(|one| guaranteed_alive_until(one) > Some(end))
            .next()
            .filter(|_| !may_be_revoked)?;
        let sentence = text!(
            "{} had not expired when {} granted another lease with the same ID at {}.",
            self.name(),
            describe_node(grant),
            moment(end)
        );
        Some((end, vec![given, index], sentence))
    }

    /// Finds a grant of less time than was requested, or the first renewal whose response has another time to live than
    /// the lease. A store may grant more, as etcd does below its minimum.
    fn find_wrong_ttl(&self) -> Option<LeaseViolation> {
        let ttl = |value: &Value| value.get("ttl").and_then(Value::as_int);
        let (index, grant) = self.all[0];
        if let Some((requested, granted)) = ttl(&grant.input).zip(ttl(&grant.output))
            && granted < requested
        {
            let end = grant.completed_ns.unwrap_or_default();
            let sentence = text!(
                "Lease {} was requested with a TTL of {requested} s, but {} granted only {granted} s at {}.",
                self.id,
                describe_node(grant),
                moment(end)
            );
            return Some((end, vec![index], sentence));
        }
        let is_wrong = |one: &Operation| guaranteed_alive_until(one).is_some() && ttl_ns(one) != Some(self.ttl_ns);
        let (index, renewed) = self.operations_where(is_wrong).next().filter(|_| self.ttl_ns > 0)?;
        let sentence = text!(
            "{} was renewed through {} at {}, but the response reported a TTL of {} s.",
            self.name(),
            describe_node(renewed),
            moment(renewed.invoked_ns),
            ttl_ns(renewed).unwrap_or_default() / 1_000_000_000
        );
        Some((renewed.completed_ns.unwrap_or_default(), vec![index], sentence))
    }

    /// Finds the first response that the lease is gone although its time is not over and no one can have revoked it.
    fn find_early_expiry(&self) -> Option<LeaseViolation> {
        self.operations_where(|one| self.shows_lease_gone(one))
            .find_map(|(index, gone)| {
                let end = gone.completed_ns?;
                let mut revokes = self.operations_where(|one| one.function == "revoke" && one.ending != Ending::Fail);
                if revokes.any(|(_, revoke)| Some(revoke.invoked) < gone.completed) {
                    return None;
                }
                let given = || {
                    self.operations_before(gone)
                        .filter(|(_, one)| guaranteed_alive_until(one).is_some())
                };
                let (_, renewed) = given().max_by_key(|(_, one)| guaranteed_alive_until(one))?;
                let until = guaranteed_alive_until(renewed).filter(|until| *until > end)?;
                let shown = given().map(|(other, _)| other).tail(SHOWN_MAX).chain([index]).collect();
                let how = if renewed.function == "grant" {
                    "granted"
                } else {
                    "renewed"
                };
                let sentence = text!(
                    "{} was {how} through {} at {}, but {} reported it as expired at {}, which is {:.1} s too early.",
                    self.name(),
                    describe_node(renewed),
                    moment(renewed.invoked_ns),
                    describe_node(gone),
                    moment(end),
                    (until - end) as f64 / 1e9
                );
                Some((end, shown, sentence))
            })
    }

    /// Finds the first response that the lease or its key exists after a response that it is gone.
    fn find_resurrection(&self) -> Option<LeaseViolation> {
        let (gone, said) = self
            .operations_where(|one| self.shows_lease_gone(one))
            .min_by_key(|(_, one)| one.completed)?;
        self.operations_where(|one| Self::shows_lease_alive(one) && said.completed < Some(one.invoked))
            .find_map(|(index, there)| {
                let end = there.completed_ns?;
                let how = match (said.function.as_str(), said.ending) {
                    ("revoke", Ending::Ok) => "revoked",
                    _ => "reported as expired",
                };
                let then = if there.function == "renew" {
                    "renewed it"
                } else {
                    "still had it"
                };
                let sentence = text!(
                    "{} was {how} through {} at {}, but {} {then} at {}.",
                    self.name(),
                    describe_node(said),
                    moment(said.completed_ns.unwrap_or_default()),
                    describe_node(there),
                    moment(end)
                );
                Some((end, vec![gone, index], sentence))
            })
    }

    /// Finds the first response that the lease exists long after it had to end.
    fn find_missed_expiry(&self, began: &[u64]) -> Option<LeaseViolation> {
        self.operations_where(Self::shows_lease_alive)
            .find_map(|(index, there)| {
                // A request that timed out may have arrived late and renewed the lease. One that failed had no effect.
                let may_renew = |other: &Operation| other.function != "look" && other.ending != Ending::Fail;
                let others = self.operations_where(|other| may_renew(other) && other.invoked < there.invoked);
                let ends = others.map(|(_, other)| other.completed_ns.unwrap_or(other.invoked_ns));
                let renewed = ends.max()?;
                let until = began.partition_point(|time| *time < there.invoked_ns.saturating_add(NOTED_WITHIN_NS));
                let last = until.checked_sub(1).map_or(0, |last| began[last]).max(renewed);
                let over = last.saturating_add(self.ttl_ns).saturating_add(ENDS_WITHIN_NS);
                (there.invoked_ns > over).then(|| {
                    let sentence = text!(
                        "{} was last renewed at {}, but {} still had it at {}, long after it should have expired.",
                        self.name(),
                        moment(renewed),
                        describe_node(there),
                        moment(there.invoked_ns)
                    );
                    (there.invoked_ns, vec![index], sentence)
                })
            })
    }
}

/// Describes an operation with its response in one line.
fn describe_operation(operation: &Operation) -> String {
    let answer = match (operation.function.as_str(), &operation.output) {
        ("grant", output) => output
            .get("lease")
            .and_then(Value::as_int)
            .map(|lease| lease.to_string()),
        ("renew", output) => output.get("ttl").and_then(Value::as_int).map(|ttl| match ttl {
            0 => "gone".to_owned(),
            ttl => format!("{ttl} s"),
        }),
        ("look", Value::Bool(is_there)) => Some(if *is_there { "there" } else { "gone" }.to_owned()),
        _ => None,
    };
    let key = operation
        .input
        .get("key")
        .and_then(Value::as_text)
        .map_or_else(String::new, |key| format!(" {key}"));
    let answer = answer.map_or_else(String::new, |answer| format!(" → {answer}"));
    format!("{}{key}{answer}", operation.function)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the history of one lease: begin and end of each request in milliseconds, function, input and output.
    fn check_history(steps: &[(u64, u64, &str, &str, &str)]) -> HistoryVerdict {
        let mut events = Vec::new();
        for (index, (begin, end, function, input, output)) in steps.iter().enumerate() {
            let seq = index * 2;
            if *function == "leader" {
                let time = begin * 1_000_000;
                let line = format!(r#"{{"type":"leader","seq":{seq},"time_ns":{time},"node":"n1","term":{input}}}"#);
                events.push(serde_json::from_str(&line).expect("an event"));
                continue;
            }
            let completion = match *output {
                "fail" | "info" => format!(r#""{output}","cause":{{"code":"unknown","text":"no response"}}"#),
                _ => format!(r#""ok","output":{output}"#),
            };
            let lines = [
                format!(
                    r#"{{"type":"invoke","seq":{seq},"time_ns":{},"process":0,"node":"n2","function":"{function}","input":{input}}}"#,
                    begin * 1_000_000
                ),
                format!(
                    r#"{{"type":{completion},"seq":{},"time_ns":{},"process":0}}"#,
                    seq + 1,
                    end * 1_000_000
                ),
            ];
            events.extend(lines.map(|line| serde_json::from_str(&line).expect("an event")));
        }
        check(&events, &Options::default()).expect("a history of leases")
    }

    const GRANT: (u64, u64, &str, &str, &str) = (0, 10, "grant", r#"{"ttl":2}"#, r#"{"lease":5,"ttl":2}"#);
    const ATTACH: (u64, u64, &str, &str, &str) = (20, 30, "attach", r#"{"lease":5,"key":"l0-0"}"#, "null");
    const LOOK: &str = r#"{"lease":5,"key":"l0-0"}"#;
    const RENEW: &str = r#"{"lease":5}"#;

    #[test]
    fn lease_may_expire_only_after_its_ttl() {
        let end = |at: u64| {
            let renewed = (1_500, 1_510, "renew", RENEW, r#"{"ttl":2}"#);
            check_history(&[GRANT, ATTACH, renewed, (at - 10, at, "look", LOOK, "false")])
        };
        assert_eq!(end(3_500).outcome, Outcome::Pass, "2 s after the renewal was sent");
        let early = end(3_000);
        assert_eq!(
            (early.outcome, early.findings[0].class),
            (Outcome::Fail, AnomalyClass::LeaseEndedEarly)
        );
        let sentence = "Lease 5 (TTL 2 s) was renewed through n2 at 1.500 s, but n2 reported it as expired at 3.000 s, which is \
             0.5 s too early.";
        assert_eq!(early.findings[0].sentence, sentence);
        assert_eq!(early.findings[0].operations.len(), 3, "what gave it time, and its end");
        let gone = check_history(&[GRANT, (1_000, 1_010, "renew", RENEW, r#"{"ttl":0}"#)]);
        assert_eq!(gone.outcome, Outcome::Fail, "the lease itself may be missing too");
    }

    #[test]
    fn a_revoked_lease_cannot_be_renewed() {
        let renewed = |ttl| {
            check_history(&[
                GRANT,
                (100, 110, "revoke", RENEW, "null"),
                (200, 210, "renew", RENEW, ttl),
            ])
        };
        assert_eq!(renewed(r#"{"ttl":0}"#).outcome, Outcome::Pass);
        let sentence = "Lease 5 (TTL 2 s) was revoked through n2 at 0.110 s, but n2 renewed it at 0.210 s.";
        assert_eq!(renewed(r#"{"ttl":2}"#).detail, sentence);
        assert_eq!(check_history(&[GRANT]).outcome, Outcome::Vacuous);
    }

    #[test]
    fn absent_key_that_was_never_attached_is_not_an_expiry() {
        let renewed = (500, 510, "renew", RENEW, r#"{"ttl":2}"#);
        assert_eq!(
            check_history(&[GRANT, renewed, (600, 610, "look", LOOK, "false")]).outcome,
            Outcome::Pass
        );
    }

    #[test]
    fn only_a_possible_renewal_or_a_new_leader_extends_a_lease() {
        for (ending, term, is_violated) in [("fail", "2", true), ("info", "2", false), ("fail", "3", false)] {
            let verdict = check_history(&[
                (0, 0, "leader", "2", ""),
                GRANT,
                ATTACH,
                (29_000, 29_010, "renew", RENEW, ending),
                (30_000, 30_010, "look", LOOK, "true"),
                (30_020, 0, "leader", term, ""),
            ]);
            assert_eq!(verdict.outcome == Outcome::Fail, is_violated, "{ending} {term}");
        }
    }

    #[test]
    fn unrenewed_lease_must_eventually_expire() {
        let look = |at| check_history(&[GRANT, ATTACH, (at, at + 1, "look", LOOK, "true")]);
        assert_eq!(look(16_000).outcome, Outcome::Pass);
        let late = look(18_000);
        assert_eq!(
            (late.outcome, late.findings[0].class),
            (Outcome::Fail, AnomalyClass::LeaseNeverEnded)
        );
    }
}
