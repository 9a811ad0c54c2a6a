//! Infers the specification of a history, or says why that is not possible.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::bail;
use tribunal_history::import::guess::{self, Guess};
use tribunal_history::text::listed;
use tribunal_history::{Event, Invocation, Seq};

use super::source::HistorySource;
use tribunal_harness::support::program::program;

/// Most functions that are examined and named.
const FUNCTIONS_MAX: usize = 12;

/// Infers the specification from the operations.
pub(crate) fn infer_specification(
    guess: Guess,
    events: &[Event],
    origin: &HistorySource<'_>,
) -> anyhow::Result<String> {
    let known: Vec<&str> = tribunal_checker::specifications()
        .iter()
        .map(|known| known.name)
        .collect();
    let could = match guess {
        Guess::Certain(name) => return Ok(name.to_owned()),
        // Without an operation nothing is tested, whatever the object is.
        Guess::Ask(_) if !events.iter().any(|event| matches!(event, Event::Invoke(_))) => {
            return Ok("cas-register".to_owned());
        }
        Guess::Ask(names) => names
            .into_iter()
            .filter(|name| known.contains(name))
            .collect::<Vec<_>>(),
    };
    match could.as_slice() {
        [] => {
            let (event, reason) = first_unsupported_event(events);
            bail!(
                "{}: cannot infer the specification; {reason}. Pass --spec (see `{} list specifications`) or --model, \
                 or rename the functions with --mapping",
                origin.format_location(event),
                program()
            )
        }
        [one] => bail!(
            "{}: the specification may be {one}; if so, pass --spec {one}",
            origin.format_location(None)
        ),
        [others @ .., last] => bail!(
            "{}: the specification may be {} or {last}; choose one with --spec",
            origin.format_location(None),
            others.join(", ")
        ),
    }
}

/// Returns the first event that fits no specification, and the reason.
fn first_unsupported_event(events: &[Event]) -> (Option<Seq>, String) {
    let mut functions: BTreeMap<&str, (usize, &Invocation)> = BTreeMap::new();
    for event in events {
        if let Event::Invoke(invocation) = event {
            functions.entry(&invocation.function).or_insert((0, invocation)).0 += 1;
        }
    }
    let mut functions: Vec<_> = functions.into_values().collect();
    functions.sort_by_key(|(count, first)| (std::cmp::Reverse(*count), first.seq));

    // The most common functions are the workload, and a rarer one is the exception.
    let fits = |events: &[Event]| guess::guess(events) != Guess::Ask(Vec::new());
    let mut sample = Vec::new();
    let mut names = BTreeSet::new();
    for (_, first) in functions.into_iter().take(FUNCTIONS_MAX) {
        sample.push(Event::Invoke(first.clone()));
        let name = format!("{:?}", first.function);
        if !fits(&sample) {
            let others = if names.is_empty() {
                String::new()
            } else {
                format!(" together with {}", listed(names))
            };
            return (Some(first.seq), format!("none has the function {name}{others}"));
        }
        names.insert(name);
    }

    let first = events.iter().find(|event| {
        sample.push((*event).clone());
        let is_misfit = !fits(&sample);
        sample.pop();
        is_misfit
    });
    (
        first.map(Event::seq),
        format!("none has such values for {}", listed(names)),
    )
}
