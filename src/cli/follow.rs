//! `tribunal check --follow -`: judges a history while it is being written.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use tribunal_checker::online::{self, Followed, Violation};
use tribunal_history::import::{Guess, Stream};
use tribunal_history::report::RunOutcome;
use tribunal_history::time::moment;
use tribunal_history::{Declared, Ending, EventView, FollowedSummary};
use tribunal_reports::plural;

use super::output;
use tribunal_runner::judge::counted;
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;

/// Options for following a history.
#[derive(Clone, Copy, Debug)]
pub struct Follow<'a> {
    /// The specification that was requested.
    pub specification: Option<&'a str>,
    /// True to print one JSON object per line instead of sentences.
    pub json: bool,
    /// The policy for the exit code.
    pub policy: &'a ExitPolicy,
}

impl Follow<'_> {
    /// Follows the history in the file, or on standard input, to its end, and
    /// returns the exit code. Prints each violation as soon as it is certain.
    pub fn run(&self, path: &Path) -> anyhow::Result<u8> {
        let source: Box<dyn Read + Send> = if path == Path::new("-") {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(path).with_context(|| format!("{} cannot be read", path.display()))?)
        };
        let mut stream = Stream::new(path, source)?;
        let specification = match (self.specification, stream.guess()) {
            (Some(named), _) => named,
            // What a history in our own formats contains is known only after it is read.
            (None, _) if stream.format().is_own() => "register",
            (None, Guess::Certain(name)) => name,
            (None, Guess::Ask(_)) => bail!(
                "{}: its operations do not tell what object they are of; name it with --spec",
                path.display()
            ),
        };
        let mut follow = online::follow(specification).ok_or_else(|| {
            anyhow!(
                "histories of {specification:?} are judged at their end, not as they come: leave out --follow, or name \
                 another specification with --spec"
            )
        })?;
        let (mut violations, mut done) = (0usize, 0u64);
        let mut look = |event: EventView<'_>| -> anyhow::Result<()> {
            done += u64::from(matches!(event, EventView::End(end) if end.ending == Ending::Ok));
            let violation = follow
                .look(event)
                .with_context(|| format!("{} cannot be judged", path.display()))?;
            if let Some(violation) = violation {
                violations += 1;
                self.tell(&violation);
            }
            Ok(())
        };
        // If the source is written slowly, reading ahead would wait for it even after an error.
        match stream.binary().filter(|_| path != Path::new("-")) {
            Some(reader) => online::read_ahead(reader, look)?,
            None => {
                while let Some(event) = stream.next_view()? {
                    look(event)?;
                }
            }
        }
        super::check::say_if_truncated(&stream, path, "was judged");
        for violation in follow.finish() {
            violations += 1;
            self.tell(&violation);
        }
        let followed = follow.followed();
        let outcome = if violations > 0 {
            RunOutcome::Violation
        } else if followed.given_up > 0 {
            RunOutcome::Inconclusive
        } else if done == 0 {
            RunOutcome::InsufficientCoverage
        } else {
            RunOutcome::Pass
        };
        self.conclude(path, specification, outcome, violations, &followed);
        Ok(self.policy.code(outcome))
    }

    fn tell(&self, violation: &Violation) {
        if self.json {
            let declared = Declared {
                seq: violation.seq,
                time_ns: violation.time_ns,
                key: violation.key.clone(),
                operation: violation.operation.clone(),
                reason: violation.reason.sentence().to_owned(),
            };
            output::record(&declared);
        } else {
            answer!("{}", sentence(violation));
        }
    }

    fn conclude(&self, path: &Path, specification: &str, outcome: RunOutcome, violations: usize, followed: &Followed) {
        if self.json {
            let summary = FollowedSummary {
                specification: specification.to_owned(),
                operations: followed.operations,
                reads: followed.reads,
                keys: followed.keys as u64,
                violated: violations as u64,
                given_up: followed.given_up as u64,
                remembered_max: followed.remembered_max as u64,
            };
            output::record(&summary);
            return;
        }
        let operations = plural(followed.operations, "operation");
        let on = counted(followed.keys, "key");
        let verdict = match outcome {
            RunOutcome::Violation => "violated",
            RunOutcome::Inconclusive => "inconclusive",
            RunOutcome::InsufficientCoverage => "nothing ended ok, so nothing was tested",
            _ => "linearizable as far as it goes",
        };
        let reads = followed.reads;
        answer!("{verdict}: {operations} on {on}, {reads} of them observed a value");
        if followed.given_up > 0 {
            let keys = counted(followed.given_up, "key");
            answer!(
                "{keys} could not be followed to the end, since the answers leave too much open: {} check --spec \
                 {specification} judges them",
                program()
            );
        }
        if violations > 0 && path != Path::new("-") {
            let path = shell_word(&path.display().to_string());
            answer!(
                "counterexample and report: {} check --spec {specification} {path}",
                program()
            );
        }
    }
}

/// Describes a violation for people who watch it happen.
pub fn sentence(violation: &Violation) -> String {
    format!(
        "VIOLATED at {}, event {}: {}: {}",
        moment(violation.time_ns),
        violation.seq,
        violation.operation,
        violation.reason.sentence()
    )
}
