//! The flag `--mapping`, and the rule that no verdict may depend on a guess about a file.

use std::path::Path;
use std::{fs, iter};

use anyhow::{Context as _, anyhow, bail};
use tribunal_checker::HistoryVerdict;
use tribunal_history::import::edn::Position;
use tribunal_history::import::{Ambiguity, Interpretation, Mapping, ReadOptions, Stream};
use tribunal_history::{Finding, Outcome};

use super::open_history_quietly;

/// Largest mapping file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Most other readings of a file that are checked. With more, the user is asked at once.
const READINGS_MAX: usize = 16;

/// Loads the argument of `--mapping`: the path of a TOML file, or entries such as `functions.2="delete"`.
pub fn load(argument: &str) -> anyhow::Result<Mapping> {
    let document: toml::Table = if argument.contains('=') && !Path::new(argument).exists() {
        let example = "expected a file, or TOML entries such as 'fields.sku=\"key\", functions.2=\"delete\"'";
        let inline: toml::Value = format!("{{{argument}}}").parse().ok().context(example)?;
        inline.try_into()?
    } else {
        let file = fs::metadata(argument).context("cannot read the file")?;
        if !file.is_file() || file.len() > FILE_BYTES_MAX {
            bail!("expected a TOML file of at most {FILE_BYTES_MAX} bytes");
        }
        fs::read_to_string(argument).context("cannot read the file")?.parse()?
    };
    let mut mapping = Mapping::default();
    for (table, entries) in &document {
        let entries = entries.as_table();
        let entries = entries.with_context(|| format!("{table:?} must be in a table, such as [fields]"))?;
        add_entries(&mut mapping, table, "", entries)?;
    }
    Ok(mapping)
}

fn add_entries(mapping: &mut Mapping, table: &str, prefix: &str, entries: &toml::Table) -> anyhow::Result<()> {
    for (name, meaning) in entries {
        let name = format!("{prefix}{name}");
        match meaning {
            toml::Value::String(meaning) => mapping.set(table, &name, meaning)?,
            // Without quotes, TOML takes `Input.Op` for a key in a nested table.
            toml::Value::Table(inner) => add_entries(mapping, table, &format!("{name}."), inner)?,
            other => bail!("{name:?}: expected a string, found {other}"),
        }
    }
    Ok(())
}

/// A file as it was read, which can be read again under other guesses.
pub struct InterpretedHistory<'a> {
    pub history: &'a Path,
    pub options: &'a ReadOptions,
    pub interpretation: &'a Interpretation,
}

impl InterpretedHistory<'_> {
    /// Returns the options with more entries in the mapping.
    pub fn options_with_mapping(&self, entries: &Mapping) -> ReadOptions {
        let mut options = self.options.clone();
        options.mapping.extend(entries);
        options
    }

    /// Returns an error if another reading of the file gets another verdict than `outcome`. `check` returns the
    /// outcome of a reading, or `None` if it makes no sense.
    pub fn require_unambiguous_verdict(
        &self,
        outcome: Outcome,
        mut check: impl FnMut(Stream) -> Option<Outcome>,
    ) -> anyhow::Result<()> {
        if matches!(outcome, Outcome::Unknown | Outcome::Error) {
            return Ok(());
        }
        let ambiguities = self.interpretation.ambiguities().iter();
        let readings = ambiguities
            .filter(|ambiguity| !ambiguity.is_about_values())
            .flat_map(|ambiguity| iter::repeat(ambiguity).zip(ambiguity.alternatives(outcome == Outcome::Fail)));
        for (count, (ambiguity, (meaning, entries))) in readings.enumerate() {
            // A pipe cannot be read twice.
            if count == READINGS_MAX || self.history == Path::new("-") || !self.history.is_file() {
                return Err(self.ambiguity_error(ambiguity, "The verdict may depend on it"));
            }
            let stream = open_history_quietly(self.history, &self.options_with_mapping(&entries)).ok();
            let other = stream.and_then(&mut check).unwrap_or(outcome);
            let is_different = match (outcome, other) {
                (_, Outcome::Unknown | Outcome::Error) => false,
                (Outcome::Pass, Outcome::Vacuous) => false,
                _ => other != outcome,
            };
            if is_different {
                let guess = ambiguity.guess();
                let first = describe_outcome(outcome);
                let second = describe_outcome(other);
                let reason = format!("With \"{guess}\" the history {first}, and with \"{meaning}\" it {second}");
                return Err(self.ambiguity_error(ambiguity, &reason));
            }
        }
        Ok(())
    }

    /// Returns an error if every finding has an operation whose outcome may be in an ignored field. `rows` returns the
    /// rows of a finding's operations.
    pub fn require_known_outcomes(
        &self,
        verdict: &HistoryVerdict,
        rows: impl Fn(&Finding) -> Vec<Position>,
    ) -> anyhow::Result<()> {
        let questions = verdict
            .findings
            .iter()
            .map(|finding| self.interpretation.ignored_outcome(&rows(finding)));
        match questions.collect::<Option<Vec<_>>>().as_deref() {
            Some([first, ..]) => Err(self.ambiguity_error(first, "If it is not, the operation is part of a violation")),
            _ => Ok(()),
        }
    }

    /// Returns the error that asks for a mapping.
    pub fn ambiguity_error(&self, ambiguity: &Ambiguity, reason: &str) -> anyhow::Error {
        let (history, at) = self.options.locate(self.history, ambiguity.position());
        let history = history.display();
        let problem = ambiguity.problem();
        anyhow!(
            "{history}:{at}: {problem}. {reason}.\n{}",
            self.interpretation.template()
        )
    }
}

fn describe_outcome(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Pass => "passes",
        Outcome::Fail => "has a violation",
        _ => "tests nothing",
    }
}
