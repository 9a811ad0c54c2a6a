//! Campaign files: TOML, read with the position of every value, so that errors can refer to it.
//!
//! The keys of a `[[runs]]` table are flags of `tribunal run`. The command line checks whether they are valid.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use itertools::Itertools as _;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use tribunal_clients::redact_message;
use tribunal_history::campaign::Accepted;
use tribunal_history::encoding::read_text;
use tribunal_history::names::with_suggestion;
use tribunal_world_process::system::file::Spanned as Located;

use super::command;
use super::document::{Document, RunsTable};
use super::resolve::allowed_flag_names;
pub(crate) use crate::batch::plan::RUNS_MAX;
use crate::batch::plan::sanitize_name;
use tribunal_harness::config::accepted::{parse_accepted_table, require_non_empty, to_unquoted_string};
use tribunal_harness::config::settings::values::positive_duration;

/// Largest size of a campaign file: no one writes a larger one by hand.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A parsed campaign file.
#[derive(Clone, Debug, PartialEq)]
pub struct CampaignFile {
    /// Path and text of the file, for errors.
    pub source: Source,
    /// Name of the campaign; that of the file if it gives none.
    pub name: String,
    /// Time after which no further run is started.
    pub budget: Option<Duration>,
    /// Number of concurrent runs.
    pub jobs: Option<u16>,
    /// The tables of runs.
    pub blocks: Vec<Block>,
    /// Failures that do not count until a given day.
    pub accepted: Vec<Accepted>,
}

/// A `[[runs]]` table: there is a run for every combination of its values.
#[derive(Clone, Debug, PartialEq)]
pub struct Block {
    /// Position of the table.
    pub at: Range<usize>,
    /// Prefix of the names of its runs.
    pub name: Option<String>,
    /// Number of runs of each combination.
    pub seeds: u64,
    /// The other keys, in the order of the file.
    pub settings: Vec<Setting>,
}

impl Block {
    /// Returns the command of the table, unless it is `run`.
    pub(super) fn command(&self) -> Option<&str> {
        let setting = self.settings.iter().find(|setting| setting.flag == command::KEY)?;
        Some(&setting.values.first()?.0)
    }
}

/// A key and its values, each of which is tried in a run of its own.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// The flag of `tribunal run`, without its dashes.
    pub flag: String,
    /// Position of the key.
    pub at: Range<usize>,
    /// True if the file gives a list, even one with a single value.
    pub is_list: bool,
    /// The values with their positions. The value of a flag that takes none is empty.
    pub values: Vec<(String, Range<usize>)>,
}

impl Setting {
    /// Returns the flag with this value, as a word of a command line.
    pub(crate) fn word(&self, value: &str) -> String {
        match value {
            "" => format!("--{}", self.flag),
            value => format!("--{}={value}", self.flag),
        }
    }
}

/// Path and text of a file, to report the positions of errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    path: PathBuf,
    text: String,
}

impl Source {
    /// Returns the text of the file.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Creates an error at a position.
    pub(crate) fn error(&self, at: &Range<usize>, message: impl fmt::Display) -> FileError {
        let before = self.text.get(..at.start).unwrap_or(&self.text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        FileError::Wrong {
            path: self.path.clone(),
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message: redact_message(&message.to_string()),
        }
    }
}

/// The error that a campaign file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file cannot be read.
    #[error("cannot read {path}: {source}", path = path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: std::io::Error,
    },
    /// The file contains a mistake.
    #[error("{path}:{line}:{column}: {message}", path = path.display())]
    Wrong {
        /// The file.
        path: PathBuf,
        /// Line, counted from 1.
        line: usize,
        /// Column, counted from 1, in characters.
        column: usize,
        /// The mistake, and what is expected instead.
        message: String,
    },
}

/// The position and the description of a mistake.
type SpannedError = (Range<usize>, String);

impl CampaignFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If the file cannot be read or contains a mistake.
    pub fn load(path: &Path) -> Result<Self, FileError> {
        Self::parse(path, read(path)?)
    }

    /// Parses `text`, the contents of the file at `path`.
    ///
    /// # Errors
    /// If the text contains a mistake.
    pub fn parse(path: &Path, text: String) -> Result<Self, FileError> {
        let source = Source {
            path: path.to_owned(),
            text,
        };
        let wrong =
            |error: toml::de::Error| source.error(&error.span().unwrap_or(0..0), reword_toml_error(error.message()));
        let document: Document = toml::from_str(&source.text).map_err(wrong)?;
        // The flags are read from the plain table, which has the position of each value in a list.
        let table = DeTable::parse(&source.text).map_err(wrong)?;
        Self::from_toml(&source, document, table.get_ref()).map_err(|(at, message)| source.error(&at, message))
    }

    /// Looks for system files and sequences beside this file. Those in the current directory come first, because existing
    /// campaigns and their baselines rely on that.
    pub(super) fn resolve_paths(&mut self) {
        let directory = self.source.path.parent().unwrap_or(Path::new(""));
        let settings = self.blocks.iter_mut().flat_map(|block| &mut block.settings);
        let with_paths = settings.filter(|setting| ["system", "nemesis"].contains(&setting.flag.as_str()));
        for (value, _) in with_paths.flat_map(|setting| &mut setting.values) {
            let path = Path::new(value.split_inclusive(".toml").next().unwrap_or_default());
            if value.contains(".toml") && !path.exists() && directory.join(path).is_file() {
                *value = directory.join(&value).display().to_string();
            }
        }
    }

    /// Makes every table test this system.
    pub(super) fn replace_system(&mut self, system: &str) {
        for block in self
            .blocks
            .iter_mut()
            .filter(|block| !block.command().is_some_and(|name| name.starts_with("explore")))
        {
            block.settings.retain(|setting| setting.flag != "system");
            block.settings.push(Setting {
                flag: "system".to_owned(),
                at: block.at.clone(),
                is_list: false,
                values: vec![(system.to_owned(), block.at.clone())],
            });
        }
    }

    fn from_toml(source: &Source, document: Document, table: &DeTable<'_>) -> Result<Self, SpannedError> {
        let stem = source.path.file_stem().unwrap_or_default().to_string_lossy();
        let seeds = validate_count(document.seeds, RUNS_MAX)?.unwrap_or(1);
        let tables = table.get("runs").and_then(|runs| runs.get_ref().as_array());
        let blocks = document.runs.into_iter().flatten().zip(tables.into_iter().flatten());
        let file = Self {
            source: source.clone(),
            name: validate_name(document.name)?.unwrap_or_else(|| sanitize_name(&stem)),
            budget: document.budget.as_ref().map(parse_duration).transpose()?,
            jobs: validate_count(document.jobs, 256)?.and_then(|jobs| jobs.try_into().ok()),
            blocks: blocks
                .map(|(own, table)| parse_run_matrix(own, table, seeds))
                .try_collect()?,
            accepted: document.accepted.into_iter().map(parse_accepted_table).try_collect()?,
        };
        if file.blocks.is_empty() {
            let message = "the campaign has no runs; add a [[runs]] table with flags of `tribunal run`, such as \
                           workload = \"register\"";
            return Err((0..0, message.to_owned()));
        }
        Ok(file)
    }
}

/// Reads the text of a campaign file.
pub(super) fn read(path: &Path) -> Result<String, FileError> {
    read_text(path, FILE_BYTES_MAX).map_err(|source| FileError::Read {
        path: path.to_owned(),
        source,
    })
}

/// Rewords an error of the TOML parser for users.
fn reword_toml_error(message: &str) -> String {
    let key = message
        .strip_prefix("unknown field `")
        .and_then(|rest| rest.split('`').next());
    match key {
        Some(key) if message.contains("`runs`") && allowed_flag_names().iter().any(|flag| flag == key) => {
            format!("{key} is a flag of `tribunal run`; move it into a [[runs]] table")
        }
        _ => with_suggestion(message)
            .replace("expected u64", "expected a non-negative integer")
            .replace(
                "map, expected a sequence",
                "one table, expected a list of tables; write [[NAME]]",
            ),
    }
}

/// Returns the entries of a table in the order of the file.
fn entries_in_file_order<'t, 'i>(
    table: &'t DeTable<'i>,
) -> Vec<(&'t Spanned<toml::de::DeString<'i>>, &'t Spanned<DeValue<'i>>)> {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    entries
}

fn parse_run_matrix(own: RunsTable, table: &Spanned<DeValue<'_>>, seeds: u64) -> Result<Block, SpannedError> {
    let entries = table.get_ref().as_table().map(entries_in_file_order);
    let entries = entries.ok_or_else(|| (table.span(), "expected a [[runs]] table".to_owned()))?;
    let is_run = own.command.is_none_or(|command| command == "run");
    let seeds = if is_run { seeds } else { 1 };
    let has_seed = entries.iter().any(|(key, _)| key.get_ref() == "seed");
    let runs = match (has_seed, own.seeds, own.repeat) {
        (true, Some(seeds), _) => {
            return Err((
                seeds.span(),
                "this table has a fixed `seed`; replace `seeds` with `repeat`".to_owned(),
            ));
        }
        (false, _, Some(repeat)) => {
            return Err((
                repeat.span(),
                "`repeat` needs a fixed `seed`; add one, or use `seeds`".to_owned(),
            ));
        }
        (true, None, repeat) => validate_count(repeat, RUNS_MAX)?.unwrap_or(1),
        (false, own, None) => validate_count(own, RUNS_MAX)?.unwrap_or(seeds),
    };

    let flags = entries
        .into_iter()
        .filter(|(key, _)| !RunsTable::KEYS.contains(&key.get_ref().as_ref()))
        .filter(|(key, _)| !is_run || key.get_ref() != command::KEY);
    Ok(Block {
        at: table.span(),
        name: validate_name(own.name)?,
        seeds: runs,
        settings: flags
            .map(|(key, value)| parse_setting(key.get_ref(), key.span(), value))
            .try_collect()?,
    })
}

fn parse_setting(flag: &str, at: Range<usize>, value: &Spanned<DeValue<'_>>) -> Result<Setting, SpannedError> {
    let array = value.get_ref().as_array();
    let values = match array {
        Some(array) => array
            .iter()
            .map(|value| Ok((scalar_to_flag_value(value)?, value.span())))
            .collect(),
        None => scalar_to_flag_value(value).map(|text| vec![(text, value.span())]),
    }?;
    if values.is_empty() {
        return Err((value.span(), format!("{flag} has no values, so nothing would run")));
    }
    for (index, (text, at)) in values.iter().enumerate() {
        if values[..index].iter().any(|(earlier, _)| earlier == text) {
            return Err((at.clone(), format!("duplicate {text:?}")));
        }
    }
    Ok(Setting {
        flag: flag.to_owned(),
        at,
        is_list: array.is_some(),
        values,
    })
}

/// Returns a value as it is written on the command line; empty for a flag that takes none.
fn scalar_to_flag_value(value: &Spanned<DeValue<'_>>) -> Result<String, SpannedError> {
    match value.get_ref() {
        DeValue::String(text) => require_non_empty(text, value.span()),
        DeValue::Integer(number) => match u64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Ok(number.to_string()),
            Err(_) => Err((value.span(), "expected a non-negative integer".to_owned())),
        },
        DeValue::Float(number) => Ok(number.as_str().to_owned()),
        DeValue::Boolean(true) => Ok(String::new()),
        DeValue::Boolean(false) => Err((value.span(), "remove this line: the flag is off by default".to_owned())),
        other => Err((
            value.span(),
            format!(
                "expected a string, a number or a list of them, found {}",
                other.type_str()
            ),
        )),
    }
}

fn validate_count(value: Option<Located<u64>>, max: u64) -> Result<Option<u64>, SpannedError> {
    match value {
        Some(value) if !(1..=max).contains(value.get_ref()) => {
            let message = format!("expected a number from 1 to {max}, found {}", value.get_ref());
            Err((value.span(), message))
        }
        value => Ok(value.map(Located::into_inner)),
    }
}

fn parse_duration(value: &Located<toml::Value>) -> Result<Duration, SpannedError> {
    positive_duration(&to_unquoted_string(value.get_ref())).map_err(|message| (value.span(), message))
}

/// Checks a name that becomes a directory and a part of a test's name.
fn validate_name(value: Option<Located<String>>) -> Result<Option<String>, SpannedError> {
    match value {
        Some(name) if sanitize_name(name.get_ref()) != *name.get_ref() => {
            Err((name.span(), "expected letters, digits, `-` and `_`".to_owned()))
        }
        value => Ok(value.map(Located::into_inner)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<CampaignFile, String> {
        CampaignFile::parse(Path::new("nightly.toml"), text.to_owned()).map_err(|error| error.to_string())
    }

    #[test]
    fn parsing_preserves_file_order() {
        let file = parse(
            "seeds = 3\nbudget = \"15m\"\n\n[[runs]]\nsystem = [\"builtin\", \"etcd\"]\nrate = 1_000\n\n[[runs]]\n\
             name = \"quick\"\nworld = \"simulation\"\nseeds = 200\n\n[[accepted]]\nfailure = \"linearizable\"\n\
             reason = \"issue 7\"\nuntil = 2027-03-31\n",
        )
        .expect("a campaign");
        assert_eq!(
            (file.name.as_str(), file.budget),
            ("nightly", Some(Duration::from_secs(900)))
        );
        let seeds: Vec<u64> = file.blocks.iter().map(|block| block.seeds).collect();
        assert_eq!(seeds, [3, 200]);
        let flags = |block: &Block| -> Vec<(String, usize)> {
            let settings = block.settings.iter();
            settings
                .map(|setting| (setting.flag.clone(), setting.values.len()))
                .collect()
        };
        assert_eq!(
            flags(&file.blocks[0]),
            [("system".to_owned(), 2), ("rate".to_owned(), 1)]
        );
        assert_eq!(file.blocks[0].settings[1].values[0].0, "1000");
        assert_eq!(file.accepted[0].until, "2027-03-31");
    }

    #[test]
    fn paths_are_found_beside_the_file_unless_the_current_directory_has_them() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["db.toml", "Cargo.toml", "etcd"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let text = "[[runs]]\nsystem = ['db.toml:a=b', 'Cargo.toml', 'etcd']";
        let mut file = CampaignFile::parse(&dir.path().join("c.toml"), text.to_owned()).unwrap();
        file.resolve_paths();

        let values = file.blocks[0].settings[0]
            .values
            .iter()
            .map(|(value, _)| value)
            .join(" ");
        assert_eq!(values, format!("{}/db.toml:a=b Cargo.toml etcd", dir.path().display()));
    }

    #[test]
    fn parse_error_has_position_and_fix() {
        let begin = "[[runs]]\nworkload = \"register\"\n";
        for (text, expected) in [
            ("", "nightly.toml:1:1: the campaign has no runs; add a [[runs]] table"),
            ("runs = []", "nightly.toml:1:1: the campaign has no runs"),
            ("\nseeds = \n", "nightly.toml:2:"),
            ("  sneeds = 3\n", "nightly.toml:1:3: unknown key \"sneeds\""),
            ("seeds = 0", "nightly.toml:1:9: expected a number from 1 to"),
            (
                "seeds = \"3\"",
                "nightly.toml:1:9: invalid type: string \"3\", expected a non-negative integer",
            ),
            ("budget = \"soon\"", "nightly.toml:1:10: expected a time such as"),
            ("rate = 3", "nightly.toml:1:1: rate is a flag of `tribunal run`"),
            ("name = \"a/b\"", "nightly.toml:1:8: expected letters, digits"),
            ("[runs]\nrate = 3", "expected a list of tables"),
            ("[[runs]]\nrate = []", "nightly.toml:2:8: rate has no value"),
            ("[[runs]]\nrate = [1, 1]", "nightly.toml:2:12: duplicate \"1\""),
            ("[[runs]]\nrate = { a = 1 }", "found table"),
            (
                &format!("{begin}[[accepted]]\nfailure = \"x\""),
                "missing field `reason`",
            ),
            (&format!("{begin}[[accepted]]\nuntil = 2027-02-31"), "nightly.toml:4:"),
            (
                &format!("{begin}[[accepted]]\nuntil = \"soon\"\nfailure = 'x'\nreason = 'y'"),
                "nightly.toml:4:9: expected a date, such as 2027-03-31",
            ),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn sanitized_names_are_valid_directory_and_package_names() {
        assert_eq!(sanitize_name("etcd-3.5"), "etcd-3_5");
        assert_eq!(sanitize_name("/usr/bin/etcd"), "usr-bin-etcd");
        assert_eq!(sanitize_name("../.."), "__-__");
        assert_eq!(sanitize_name("/"), "campaign");
    }
}
