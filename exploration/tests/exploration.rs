//! Numbers of states within small bounds, without a violation, and tests of the searches.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;

use tribunal_exploration::{
    Invariant, ModelDefect, ModelLayer, Scope, Search, SearchOutcome, State, Step, TraceEvent, cover, follow,
};

const SEARCH: Search = Search {
    threads: NonZeroUsize::MIN,
    until: None,
};

fn explored(scope: &Scope) -> SearchOutcome {
    let explored = scope.explore(SEARCH, |_| true).expect("within range");
    assert_eq!(explored.violations, [], "{scope}");
    assert!(explored.is_complete, "{scope}");
    explored
}

/// If a number changes, the model has changed.
#[test]
fn each_layer_is_safe_and_has_expected_state_count() {
    let pinned = [
        (ModelLayer::Basic, 4, 4, 47_895),
        (ModelLayer::Core, 3, 2, 61_755),
        (ModelLayer::Reads, 3, 3, 64_761),
        (ModelLayer::Members, 3, 2, 78_367),
        (ModelLayer::Snapshots, 3, 2, 35_975),
    ];
    let mut counted = Vec::new();
    for (layer, terms, entries, _) in pinned {
        let scope = Scope {
            terms,
            entries,
            varies_founders: false,
            ..layer.scope()
        };
        let explored = explored(&scope);
        let missing: Vec<_> = explored.happened.iter().filter(|(_, happened)| !happened).collect();
        assert!(missing.is_empty(), "{layer}: {missing:?}");
        counted.push((layer, terms, entries, explored.progress.distinct));
    }
    assert_eq!(counted, pinned);
}

#[test]
fn delayed_messages_are_safe_and_become_stale() {
    let explored = ModelLayer::Messages
        .scope()
        .explore(SEARCH, |_| true)
        .expect("within range");
    assert_eq!(explored.violations, []);
    assert!(
        explored.happened.iter().all(|(_, happened)| *happened),
        "{:?}",
        explored.happened
    );
    assert_eq!(explored.progress.distinct, 1_082_045);
}

#[test]
fn one_term_is_too_few_for_a_stale_vote() {
    let mut scope = ModelLayer::Messages.scope();
    scope.terms = 1;
    let explored = scope.explore(SEARCH, |_| true).expect("within range");
    assert!(
        explored
            .happened
            .contains(&("a vote of an earlier term is in flight to a candidate", false))
    );
}

#[test]
fn random_walks_with_delays_fail_only_with_a_defect() {
    for nodes in [3, 5] {
        for defect in [None, Some(ModelDefect::StaleAppendTruncates)] {
            let mut scope = ModelLayer::Messages.scope().with_defect(defect);
            scope = Scope {
                nodes,
                founders: nodes,
                terms: 5,
                entries: 5,
                ..scope
            };
            let traces = if defect.is_some() { 1_000_000 } else { 20_000 };
            let walked = scope
                .walk(1, 200, |walked| walked.traces < traces)
                .expect("within range");
            assert_eq!(walked.violation.is_some(), defect.is_some(), "{scope}: {walked:?}");
        }
    }
}

/// Returns a state with its usual names, as text.
fn canonical(scope: &Scope, state: &State) -> String {
    format!("{:?}", state.renamed(&state.canonical_names(scope.nodes)))
}

/// Returns every state with its own names, and every pair of states that a step connects, with usual names: by a search
/// that remembers whole states.
fn explore_naively(scope: &Scope) -> (BTreeSet<String>, BTreeSet<[String; 2]>) {
    let mut seen = BTreeSet::new();
    let mut pairs = BTreeSet::new();
    let mut waiting = vec![scope.founded()];
    let mut steps = Vec::new();
    while let Some(state) = waiting.pop() {
        if !seen.insert(format!("{state:?}")) {
            continue;
        }
        steps.clear();
        scope.steps(&state, &mut steps);
        for next in steps.iter().filter_map(|step| scope.take(&state, *step)) {
            pairs.insert([canonical(scope, &state), canonical(scope, &next)]);
            waiting.push(next);
        }
    }
    (seen, pairs)
}

#[test]
fn search_agrees_with_naive_exploration() {
    let scope = Scope {
        terms: 2,
        entries: 2,
        ..ModelLayer::Basic.scope()
    };
    let (seen, pairs) = explore_naively(&scope);
    let distinct: BTreeSet<&String> = pairs.iter().flatten().collect();
    assert!(distinct.len() < seen.len() / 4, "{} of {}", distinct.len(), seen.len());
    assert_eq!(explored(&scope).progress.distinct, distinct.len() as u64);
}

#[test]
fn replay_traces_cover_every_transition() {
    let scope = Scope {
        terms: 2,
        entries: 2,
        ..ModelLayer::Basic.scope()
    };
    let mut taken = BTreeSet::new();
    for trace in cover(&scope).expect("within range").ways {
        let mut before = canonical(&scope, &scope.founded());
        for step in trace {
            let after = canonical(&scope, &step.state);
            taken.insert([before, after.clone()]);
            before = after;
        }
    }
    assert_eq!(taken, explore_naively(&scope).1);
}

/// Without pre-vote more elections are possible, and no fewer.
#[test]
fn invariants_hold_without_pre_vote() {
    let with = Scope {
        terms: 3,
        entries: 2,
        ..ModelLayer::Basic.scope()
    };
    let without = Scope {
        pre_vote: false,
        ..with.clone()
    };
    assert!(explored(&without).progress.distinct > explored(&with).progress.distinct);
}

#[test]
fn stopped_search_is_reported_incomplete() {
    let explored = ModelLayer::Core
        .scope()
        .explore(SEARCH, |_| false)
        .expect("within range");
    assert!(!explored.is_complete && explored.violations.is_empty());
}

#[test]
fn rejects_bounds_beyond_model_capacity() {
    let refused = |scope: Scope| scope.check().expect_err("refused").to_string();
    let basic = ModelLayer::Basic.scope();
    assert_eq!(
        refused(Scope {
            nodes: 6,
            ..basic.clone()
        }),
        "the number of nodes must be between 1 and 5, not 6"
    );
    assert_eq!(
        refused(Scope {
            founders: 4,
            ..basic.clone()
        }),
        "the number of initial voters must be between 1 and 3, not 4"
    );
    assert_eq!(
        refused(Scope { entries: 0, ..basic }),
        "the number of entries must be between 1 and 7, not 0"
    );
}

#[test]
fn random_walks_are_safe_and_deterministic() {
    let scope = Scope {
        terms: 7,
        entries: 7,
        ..ModelLayer::Core.scope()
    };
    let go = || scope.walk(7, 200, |walked| walked.traces < 200).expect("within range");
    let walked = go();
    assert_eq!(walked.violation, None);
    assert!(walked.steps > 5_000, "{} steps", walked.steps);
    assert_eq!(walked, go());
}

/// Following the steps of a counterexample leads to the state in which the search ended.
#[test]
fn counterexample_can_be_replayed() {
    let scope = ModelLayer::Failovers
        .scope()
        .with_defect(Some(ModelDefect::OlderTermByCount));
    let walked = scope
        .walk(1, 100, |walked| walked.traces < 1_000_000)
        .expect("within range");
    let violation = walked.violation.expect("found at random too");
    assert_eq!(violation.invariant, Invariant::CommitsOwnTerm);
    let steps = violation.steps().expect("no message is delayed");
    assert_eq!(follow(&scope, steps.iter().map(|taken| taken.step)), steps);
}

/// The Explorer identifies a state by the indexes of the steps that lead there, among those that are possible each
/// time.
#[test]
fn trace_converts_to_explorer_url() {
    let scope = ModelLayer::Basic.scope();
    assert_eq!(scope.page(3000, &[]), "http://127.0.0.1:3000/#/steps/0");
    let mut steps = Vec::new();
    scope.steps(&scope.founded(), &mut steps);
    let second = follow(
        &scope,
        steps
            .iter()
            .copied()
            .filter(|step| matches!(step, Step::Stand { node: 1 })),
    );
    let index = steps
        .iter()
        .position(|step| *step == second[0].step)
        .expect("it is possible");
    assert_eq!(
        scope.page(3000, &[TraceEvent::from(&second[0])]),
        format!("http://127.0.0.1:3000/#/steps/0/{index}")
    );
}
