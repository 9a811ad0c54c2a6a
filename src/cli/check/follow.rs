//! `tribunal check --follow -`: checks a history while it is being written.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, anyhow, bail};
use tribunal_checker::online::{self, Followed, Violation};
use tribunal_history::import::{Guess, Stream};
use tribunal_history::report::RunOutcome;
use tribunal_history::time::moment;
use tribunal_history::{Declared, Ending, EventView, FollowedSummary};
use tribunal_reports::{grouped, plural, shell_word};
use tribunal_runner::again::needs_observation;
use tribunal_runner::outcome::{ExitPolicy, of_counts};
use tribunal_runner::program::program;
use tribunal_runner::settings::CoverageFlags;
use tribunal_runner::verdict::counted;

use crate::cli::console::{output, terminal};

/// Options for following a history.
#[derive(Clone, Copy, Debug)]
pub struct FollowOptions<'a> {
    /// The specification that was requested.
    pub specification: Option<&'a str>,
    /// True to print one JSON object per line instead of sentences.
    pub json: bool,
    /// The policy for the exit code.
    pub policy: &'a ExitPolicy,
    /// The gaps that a pass may have.
    pub coverage: &'a CoverageFlags,
}

impl FollowOptions<'_> {
    /// Follows the history in the file, or on standard input, to its end, and
    /// returns the exit code. Prints each violation as soon as it is certain.
    pub fn run(&self, path: &Path) -> anyhow::Result<u8> {
        let source: Box<dyn Read + Send> = if path == Path::new("-") {
            Box::new(io::stdin())
        } else {
            Box::new(File::open(path).with_context(|| format!("cannot read {}", path.display()))?)
        };
        let mut stream = Stream::new(path, source)?;
        let specification = match (self.specification, stream.guess()) {
            (Some(named), _) => named,
            // What a history in our own formats contains is known only after it is read.
            (None, _) if stream.format().is_own() => "register",
            (None, Guess::Certain(name)) => name,
            (None, Guess::Ask(_)) => bail!("{}: cannot infer the specification; pass --spec", path.display()),
        };
        let mut follow = online::follow(specification).ok_or_else(|| {
            anyhow!("{specification:?} needs the complete history; remove --follow, or choose another --spec")
        })?;
        let mut violations = 0usize;
        let mut done = 0u64;
        let mut look = |event: EventView<'_>| -> anyhow::Result<()> {
            done += u64::from(matches!(event, EventView::End(end) if end.ending == Ending::Ok));
            let violation = follow
                .look(event)
                .with_context(|| format!("{} cannot be checked", path.display()))?;
            if let Some(violation) = violation {
                violations += 1;
                self.print_violation(&violation);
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
        super::warn_if_truncated(&stream, path);
        for violation in follow.finish() {
            violations += 1;
            self.print_violation(&violation);
        }
        let followed = follow.followed();
        let witnesses = if needs_observation(done, self.coverage) {
            followed.reads
        } else {
            done
        };
        let outcome = of_counts(witnesses, violations, followed.given_up);
        self.print_summary(path, specification, outcome, violations, &followed);
        Ok(self.policy.code(outcome))
    }

    fn print_violation(&self, violation: &Violation) {
        if self.json {
            let declared = Declared {
                seq: violation.seq,
                time_ns: violation.time_ns,
                key: violation.key.clone(),
                operation: violation.operation.clone(),
                reason: violation.reason.sentence().to_owned(),
            };
            output::print_json_record(&declared);
        } else {
            answer!("{}", describe_violation(violation));
        }
    }

    fn print_summary(
        &self,
        path: &Path,
        specification: &str,
        outcome: RunOutcome,
        violations: usize,
        followed: &Followed,
    ) {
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
            output::print_json_record(&summary);
            return;
        }
        let mut lines = Vec::new();
        let check = format!("{} check --spec {specification}", program());
        if followed.given_up > 0 {
            let keys = counted(followed.given_up, "key");
            lines.push(format!(
                "skipped {keys} with too many possible orders; for a full check, use: {check}"
            ));
        }
        if violations > 0 && path != Path::new("-") {
            let path = shell_word(&path.display().to_string());
            lines.push(format!("for a counterexample and a report, run: {check} {path}"));
        }
        let result = match outcome {
            RunOutcome::Violation => "not linearizable",
            RunOutcome::Inconclusive => "no violation found",
            RunOutcome::InsufficientCoverage => "no operation observed a value",
            _ => "linearizable",
        };
        let operations = plural(followed.operations, "operation");
        let keys = counted(followed.keys, "key");
        let verdict = terminal::verdict(outcome);
        let reads = grouped(followed.reads);
        lines.push(format!(
            "{verdict}  {result}: {operations} on {keys}, of which {reads} observed a value"
        ));
        terminal::print_closing_lines(&lines.join("\n"));
    }
}

/// Describes a violation for people who watch it happen.
pub fn describe_violation(violation: &Violation) -> String {
    format!(
        "VIOLATED at {}, event {}: {}: {}",
        moment(violation.time_ns),
        violation.seq,
        violation.operation,
        violation.reason.sentence()
    )
}
