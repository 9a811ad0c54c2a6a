//! What a history from another tool leaves open: its model, the meaning of its values, and the numbers of its clients.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::bail;
use tribunal_checker::{Consistency, ConsistencyModel, Judgement, Options};
use tribunal_history::import::Stream;
use tribunal_history::{Event, Outcome, ProcessId};

/// Returns the model to check against; `None` for the default of the specification.
pub fn model(
    requested: Option<ConsistencyModel>,
    stream: &Stream,
    history: &Path,
) -> anyhow::Result<Option<ConsistencyModel>> {
    const STRONGEST: Consistency = Consistency::StrongSessionSerializable;
    match requested {
        _ if stream.has_real_time() => Ok(requested),
        Some(model) if STRONGEST.implies(model.nearest()) => Ok(requested),
        Some(model) => bail!(
            "{}: the history has no timestamps, so it cannot be checked against {model}; use --consistency \
             {STRONGEST} or a weaker model",
            history.display()
        ),
        None => {
            status!(
                "{}: the history has no timestamps, so it is checked against {STRONGEST}",
                history.display()
            );
            Ok(Some(STRONGEST.into()))
        }
    }
}

/// Returns an error if a history violates `mutex` only because its values were not taken for the names of locks.
pub fn require_one_lock(
    judgement: &Judgement,
    events: &[Event],
    options: &Options,
    history: &Path,
) -> anyhow::Result<()> {
    let as_names = || tribunal_checker::judge("named-mutex", events, options);
    if judgement.specification == "mutex"
        && judgement.outcome == Outcome::Fail
        && as_names().is_ok_and(|named| named.outcome != Outcome::Fail)
    {
        bail!(
            "{}: the history is ambiguous. If the values in it are names of different locks, use --spec named-mutex. If \
             there is only one lock, use --spec mutex, which reports a violation",
            history.display()
        );
    }
    Ok(())
}

/// Names the clients in the findings as the file does. `origins` are those of [`Stream::origins`].
pub fn name_clients(judgement: &mut Judgement, origins: &BTreeMap<ProcessId, ProcessId>) {
    for finding in judgement.findings.iter_mut().filter(|_| !origins.is_empty()) {
        for operation in &mut finding.operations {
            operation.process = *origins.get(&operation.process).unwrap_or(&operation.process);
        }
        finding.sentence = renumbered(&finding.sentence, origins);
    }
    judgement.detail = renumbered(&judgement.detail, origins);
}

fn renumbered(text: &str, origins: &BTreeMap<ProcessId, ProcessId>) -> String {
    // A sentence may begin with the word, so its first letter is not matched.
    let mut parts = text.split_inclusive("lient ");
    let mut renumbered = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (number, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        match number.parse().ok().and_then(|number| origins.get(&ProcessId(number))) {
            Some(origin) => renumbered += &format!("{origin}{rest}"),
            None => renumbered += part,
        }
    }
    renumbered
}
