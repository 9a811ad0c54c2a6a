//! Findings have specific names, and sentences with keys, clients, nodes and times.
//!
//! Histories are generated from a store of three nodes with many compare-and-sets, many indeterminate requests and one
//! defect; no finding may have the generic name *not linearizable*.

use std::collections::BTreeMap;

use crate::support::{History, cas, differs, read, swapped, write};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tribunal_checker::{Options, check};
use tribunal_history::{
    AnomalyClass, Direction, Event, Fault, Finding, NemesisAction, NemesisEvent, NodeId, Outcome, Select, Seq, Value,
};

/// The defect of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StoreDefect {
    /// A kill of all nodes loses the end of the log.
    LostSuffix,
    /// An isolated leader continues to acknowledge writes, and drops them all when it is back.
    DeposedLeader,
    /// An isolated node continues to answer reads.
    StaleReads,
}

/// The values of the registers.
type Store = BTreeMap<&'static str, Value>;

struct PendingOperation {
    key: &'static str,
    action: Action,
    output: Option<Value>,
}

#[derive(Clone, Copy)]
enum Action {
    Read,
    Write(i64),
    Cas(Option<i64>, i64),
}

fn apply_action(store: &mut Store, key: &'static str, action: Action) -> Value {
    let now = store.get(key).cloned().unwrap_or_default();
    match action {
        Action::Read => now,
        Action::Write(value) => {
            store.insert(key, value.into());
            Value::Null
        }
        Action::Cas(expect, value) if now == expect.into() => {
            store.insert(key, value.into());
            swapped()
        }
        Action::Cas(..) => differs(now),
    }
}

fn push_nemesis_event(history: &mut History, wrong: StoreDefect, action: NemesisAction) {
    let index = history.events.len() as u64;
    let all = || Select::Nodes {
        nodes: vec![NodeId(1), NodeId(2), NodeId(3)],
    };
    let (fault, nodes) = match wrong {
        StoreDefect::LostSuffix => (Fault::Kill { select: all() }, vec![NodeId(1), NodeId(2), NodeId(3)]),
        _ => (
            Fault::Isolate {
                select: Select::Leader { otherwise: NodeId(1) },
                direction: Direction::Both,
            },
            vec![NodeId(1)],
        ),
    };
    history.events.push(Event::Nemesis(NemesisEvent {
        seq: Seq(index),
        time_ns: index * 1_000_000,
        step: 0,
        action,
        kind: fault.kind(),
        fault,
        nodes,
        detail: String::new(),
    }));
}

const KEYS: [&str; 3] = ["k0", "k1", "k2"];
const CLIENTS: usize = 6;
const OPERATIONS: usize = 400;

fn generate_history(wrong: StoreDefect, seed: u64) -> History {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut history = History::default();
    let mut store = Store::new();
    // The states after each change, from which a state before the lost suffix is restored.
    let mut past: Vec<Store> = vec![store.clone()];
    // The state of the first node while it is isolated.
    let mut apart: Option<Store> = None;
    let mut clients: Vec<Option<PendingOperation>> = (0..CLIENTS).map(|_| None).collect();
    let mut processes: Vec<u32> = (0..CLIENTS as u32).collect();
    let mut seen: Vec<BTreeMap<&'static str, i64>> = vec![BTreeMap::new(); CLIENTS];
    let mut late: Vec<(&'static str, Action)> = Vec::new();
    let mut next_process = CLIENTS as u32;
    let mut begun = 0;
    let mut value = 0i64;
    let from = OPERATIONS / 3;
    let to = OPERATIONS / 2;
    let mut phase = 0;
    while begun < OPERATIONS || clients.iter().any(Option::is_some) {
        if phase == 0 && begun >= from {
            phase = 1;
            push_nemesis_event(&mut history, wrong, NemesisAction::Start);
            if wrong == StoreDefect::LostSuffix {
                let lost = rng.random_range(1..12).min(past.len() - 1);
                past.truncate(past.len() - lost);
                store = past[past.len() - 1].clone();
                // All open operations become indeterminate, and some of them take effect later.
                for index in 0..CLIENTS {
                    if let Some(open) = clients[index].take() {
                        history.info(processes[index]);
                        history.nodes.insert(next_process, 1 + (index % 3) as u16);
                        processes[index] = next_process;
                        next_process += 1;
                        if rng.random_range(0..2) == 0 {
                            late.push((open.key, open.action));
                        }
                    }
                }
            } else {
                apart = Some(store.clone());
            }
        }
        let ends = if wrong == StoreDefect::LostSuffix { from + 1 } else { to };
        if phase == 1 && begun >= ends {
            phase = 2;
            push_nemesis_event(&mut history, wrong, NemesisAction::Stop);
            apart = None;
        }
        let index = rng.random_range(0..CLIENTS);
        let process = processes[index];
        match clients[index].take() {
            None if begun < OPERATIONS => {
                begun += 1;
                value += 1;
                let key = KEYS[rng.random_range(0..KEYS.len())];
                let (action, function, input) = match rng.random_range(0..10) {
                    0..4 => (Action::Read, "read", read(key)),
                    4..6 => (Action::Write(value), "write", write(key, value)),
                    _ => {
                        let expect = seen[index].get(key).copied();
                        (Action::Cas(expect, value), "cas", cas(key, expect, value))
                    }
                };
                history.invoke(process, function, input);
                clients[index] = Some(PendingOperation {
                    key,
                    action,
                    output: None,
                });
            }
            None => {}
            Some(open) if open.output.is_none() => {
                if rng.random_range(0..12) == 0 {
                    history.info(process);
                    history.nodes.insert(next_process, 1 + (index % 3) as u16);
                    processes[index] = next_process;
                    next_process += 1;
                    if rng.random_range(0..2) == 0 {
                        late.push((open.key, open.action));
                    }
                    continue;
                }
                let is_apart =
                    index % 3 == 0 && (wrong == StoreDefect::DeposedLeader || matches!(open.action, Action::Read));
                let output = match &mut apart {
                    Some(apart) if is_apart => apply_action(apart, open.key, open.action),
                    _ => {
                        let output = apply_action(&mut store, open.key, open.action);
                        past.push(store.clone());
                        output
                    }
                };
                let shown = match (open.action, &output) {
                    (Action::Write(value), _) => Some(value),
                    (Action::Read, Value::Int(value)) => Some(*value),
                    (Action::Cas(_, value), output) => match output.get("actual") {
                        Some(Value::Int(actual)) => Some(*actual),
                        Some(_) => None,
                        None => Some(value),
                    },
                    _ => None,
                };
                if let Some(shown) = shown {
                    seen[index].insert(open.key, shown);
                }
                clients[index] = Some(PendingOperation {
                    output: Some(output),
                    ..open
                });
            }
            Some(open) => {
                history.ok(process, open.output.expect("it acted"));
            }
        }
        if rng.random_range(0..3) == 0
            && let Some((key, action)) = late.pop()
        {
            apply_action(&mut store, key, action);
            past.push(store.clone());
        }
    }
    history
}

/// Returns the findings over many seeds, after checking the properties that all findings must have.
fn collect_findings(wrong: StoreDefect) -> Vec<Finding> {
    let mut found = Vec::new();
    for seed in 0..60 {
        let history = generate_history(wrong, seed);
        let verdict = check("register", &history.events, &Options::default()).expect("a history of registers");
        for finding in &verdict.findings {
            assert_eq!(verdict.outcome, Outcome::Fail);
            let at = format!("{wrong:?}, seed {seed}: {finding:#?}");
            assert_ne!(finding.class, AnomalyClass::NotLinearizable, "{at}");
            assert!(finding.minimised.proved_again, "{at}");
            assert!(finding.operations.len() <= 6, "{at}");
            let key = finding.key.as_deref().expect("registers have keys");
            assert!(finding.sentence.as_str().contains(&format!("{key} ")), "{at}");
            for named in ["lient ", " on n", " s"] {
                assert!(finding.sentence.as_str().contains(named), "no {named:?}: {at}");
            }
        }
        found.extend(verdict.findings);
    }
    assert!(found.len() >= 40, "{wrong:?} is found {} times only", found.len());
    found
}

fn count(found: &[Finding], class: AnomalyClass) -> usize {
    found.iter().filter(|finding| finding.class == class).count()
}

#[test]
fn write_missing_after_killing_all_nodes_is_lost_write() {
    let found = collect_findings(StoreDefect::LostSuffix);
    let lost = count(&found, AnomalyClass::LostWrite);
    assert!(lost * 10 > found.len() * 7, "{lost} of {}", found.len());
    for finding in &found {
        assert!(finding.context.as_str().contains("kill n1 n2 n3"), "{finding:#?}");
    }
}

#[test]
fn reports_write_acknowledged_by_deposed_leader() {
    let found = collect_findings(StoreDefect::DeposedLeader);
    // Its own clients read the writes that it acknowledged, until it drops them.
    assert!(count(&found, AnomalyClass::LostWrite) > 0, "{}", found.len());
    assert!(count(&found, AnomalyClass::StaleRead) > 0, "{}", found.len());
    for finding in &found {
        assert!(finding.context.as_str().contains("isolate n1"), "{finding:#?}");
    }
}

#[test]
fn read_from_outdated_replica_is_stale_read() {
    let found = collect_findings(StoreDefect::StaleReads);
    assert_eq!(count(&found, AnomalyClass::StaleRead), found.len());
    for finding in &found {
        assert!(finding.context.as_str().contains("isolate n1"), "{finding:#?}");
    }
}

/// An acknowledged write is lost by a kill; the value read afterwards was made from the previous value by an
/// indeterminate request.
#[test]
fn cas_on_overwritten_value_reveals_lost_write() {
    let mut history = History::default();
    history
        .write(0, "k7", 1731)
        .cas(0, "k7", 1731, 2365, swapped())
        .write(1, "k7", 2166);
    push_nemesis_event(&mut history, StoreDefect::LostSuffix, NemesisAction::Start);
    push_nemesis_event(&mut history, StoreDefect::LostSuffix, NemesisAction::Stop);
    history
        .invoke(3, "cas", cas("k7", 2365, 2401))
        .info(3)
        .cas(2, "k7", 2365, 2413, differs(2401));
    let verdict = check("register", &history.events, &Options::default()).expect("a history of registers");
    let [finding] = verdict.findings.as_slice() else {
        panic!("one finding, not {:#?}", verdict.findings);
    };
    assert_eq!(finding.class, AnomalyClass::LostWrite);
    assert_eq!(
        finding.sentence,
        "Client 1 on n2 wrote 2166 to k7 (acknowledged at 0.005 s), but 5.000 ms later client 2 on n3 found 2401 in k7 \
         with a compare-and-set at 0.010 s. The value 2401 derives from 2365, which 2166 had already replaced. The \
         value 2166 was never seen again. This is a lost write."
    );
    assert_eq!(finding.context, "Earlier fault: kill n1 n2 n3 (0.006 s to 0.007 s).");
}

#[test]
fn empty_reads_on_all_nodes_are_stale_if_the_last_value_returns() {
    for (last, class) in [
        (2.into(), AnomalyClass::StaleRead),
        (Value::Null, AnomalyClass::LostWrite),
    ] {
        let mut history = History::default();
        // With this read, the counterexample has the first write, whose value never returns.
        history.invoke(0, "read", read("a")).ok(0, Value::Null);
        history.write(0, "a", 1).write(0, "a", 2);
        for client in 0..3 {
            history.invoke(client, "read", read("a")).ok(client, Value::Null);
        }
        history.invoke(0, "read", read("a")).ok(0, last);
        let verdict = check("register", &history.events, &Options::default()).expect("a history of registers");
        assert_eq!(verdict.findings[0].class, class, "{:#?}", verdict.findings);
    }
}

/// The write is overwritten in the end, so only the reads before that can tell a loss from a replay of the log.
#[test]
fn overwritten_value_is_lost_only_if_it_is_missing_after_recovery() {
    for (has_recovered, restarts_again, class) in [
        (false, false, AnomalyClass::StaleRead),
        (true, false, AnomalyClass::LostWrite),
        (true, true, AnomalyClass::StaleRead),
    ] {
        let mut history = History::default();
        history.write(0, "a", 1).read(0, "a", Value::Null);
        if has_recovered {
            history.write(0, "b", 1);
        }
        if restarts_again {
            history.start_node();
        }
        for client in 0..3 {
            history.read(client, "a", Value::Null);
        }
        history.write(0, "a", 2);

        let verdict = check("register", &history.events, &Options::default()).expect("a history of registers");
        assert_eq!(verdict.findings[0].class, class, "{:#?}", verdict.findings);
    }
}

/// Two values were written concurrently, and each was seen after the other.
#[test]
fn alternating_values_are_stale_read() {
    let mut history = History::default();
    history
        .invoke(0, "write", write("a", 1))
        .invoke(1, "write", write("a", 2))
        .ok(0, Value::Null)
        .ok(1, Value::Null)
        .invoke(0, "read", read("a"))
        .invoke(1, "read", read("a"))
        .ok(0, 1.into())
        .ok(1, 2.into());
    let verdict = check("register", &history.events, &Options::default()).expect("a history of registers");
    let [finding] = verdict.findings.as_slice() else {
        panic!("one finding, not {:#?}", verdict.findings);
    };
    assert_eq!(finding.class, AnomalyClass::StaleRead);
    assert!(
        finding
            .sentence
            .as_str()
            .starts_with("Clients saw the values 1 and 2 of a in opposite orders."),
        "{}",
        finding.sentence
    );
}

#[test]
fn cas_failing_on_its_own_value_is_duplicate_execution() {
    let mut history = History::default();
    history.write(0, "k4", 565);
    history.cas(14, "k4", 565, 566, differs(566));
    let verdict = check("register", &history.events, &Options::default()).expect("checked");
    assert_eq!(verdict.outcome, Outcome::Fail);
    let finding = &verdict.findings[0];
    assert_eq!(finding.class, AnomalyClass::ExecutedTwice, "{}", finding.sentence);
    assert!(
        finding.sentence.as_str().contains("the operation ran twice"),
        "{}",
        finding.sentence
    );
    // If another client may have written the value, that explains it.
    let mut history = History::default();
    history.write(0, "k4", 565);
    history.invoke(1, "write", write("k4", 566));
    history.cas(14, "k4", 565, 566, differs(566));
    let verdict = check("register", &history.events, &Options::default()).expect("checked");
    assert_eq!(verdict.outcome, Outcome::Pass, "{}", verdict.detail);
}
