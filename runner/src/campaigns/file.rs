//! Campaign files: TOML, read with the position of every value, so that errors can refer to it.
//!
//! The keys of a `[[runs]]` table are flags of `tribunal run`. The command line checks whether they are valid.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use toml::Spanned;
use toml::de::{DeTable, DeValue};
use tribunal_history::campaign::Accepted;

/// Largest number of runs in a campaign: more would be a mistake in the file.
pub const RUNS_MAX: u64 = 1_000_000;

/// Largest size of a campaign file: nobody writes a larger one by hand.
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
    /// Number of seeds for each combination.
    pub seeds: u64,
    /// The other keys, in the order of the file.
    pub settings: Vec<Setting>,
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
    pub fn word(&self, value: &str) -> String {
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
    pub fn error(&self, at: &Range<usize>, message: impl fmt::Display) -> FileError {
        let before = self.text.get(..at.start).unwrap_or(&self.text);
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        FileError::Wrong {
            path: self.path.clone(),
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message: message.to_string(),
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
type Wrong = (Range<usize>, String);

impl CampaignFile {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// If the file cannot be read or contains a mistake.
    pub fn load(path: &Path) -> Result<Self, FileError> {
        let failed = |source| FileError::Read {
            path: path.to_owned(),
            source,
        };
        let size = std::fs::metadata(path).map_err(failed)?.len();
        if size > FILE_BYTES_MAX {
            return Err(failed(std::io::Error::other(format!(
                "the file is too large for a campaign ({size} bytes)"
            ))));
        }
        let text = std::fs::read_to_string(path).map_err(failed)?;
        Self::parse(path, text)
    }

    /// Parses `text`, the contents of the file at `path`.
    ///
    /// # Errors
    /// If the text contains a mistake.
    pub fn parse(path: &Path, text: String) -> Result<Self, FileError> {
        let source = Source {
            path: path.to_owned(),
            text: text.trim_start_matches('\u{feff}').to_owned(),
        };
        let table = DeTable::parse(&source.text).map_err(|error| {
            let at = error.span().unwrap_or(0..0);
            source.error(&at, error.message())
        })?;
        let mut file = Self {
            source: source.clone(),
            name: String::new(),
            budget: None,
            jobs: None,
            blocks: Vec::new(),
            accepted: Vec::new(),
        };
        file.fill(table.get_ref())
            .map_err(|(at, message)| source.error(&at, message))?;
        if file.name.is_empty() {
            let stem = path.file_stem().unwrap_or_default().to_string_lossy();
            file.name = plain(&stem);
        }
        Ok(file)
    }

    fn fill(&mut self, table: &DeTable<'_>) -> Result<(), Wrong> {
        let mut seeds = 1;
        let mut runs = None;
        for (key, value) in in_order(table) {
            match key.get_ref().as_ref() {
                "name" => self.name = name(value)?,
                "seeds" => seeds = count(value, RUNS_MAX)?,
                "budget" => self.budget = Some(duration(value)?),
                "jobs" => self.jobs = Some(u16::try_from(count(value, 256)?).unwrap_or(u16::MAX)),
                "runs" => runs = Some(tables(value, "[[runs]]")?),
                "accepted" => {
                    for (_, table) in tables(value, "[[accepted]]")? {
                        self.accepted.push(accepted(value.span(), table)?);
                    }
                }
                other => {
                    return Err((
                        key.span(),
                        format!(
                            "unknown key {other:?}; expected name, seeds, budget, jobs, [[runs]] or \
                             [[accepted]]; flags of `tribunal run` belong in [[runs]]"
                        ),
                    ));
                }
            }
        }
        let Some(runs) = runs.filter(|runs| !runs.is_empty()) else {
            return Err((
                0..0,
                "the campaign has no runs; add a [[runs]] table with flags of `tribunal run`, such as workload = \
                 \"register\""
                    .to_owned(),
            ));
        };
        for (at, table) in runs {
            self.blocks.push(block(at, table, seeds)?);
        }
        Ok(())
    }
}

/// Returns the entries of a table in the order of the file.
fn in_order<'t, 'i>(table: &'t DeTable<'i>) -> Vec<(&'t Spanned<toml::de::DeString<'i>>, &'t Spanned<DeValue<'i>>)> {
    let mut entries: Vec<_> = table.iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    entries
}

fn block(at: Range<usize>, table: &DeTable<'_>, seeds: u64) -> Result<Block, Wrong> {
    let mut block = Block {
        at,
        name: None,
        seeds,
        settings: Vec::new(),
    };
    for (key, value) in in_order(table) {
        match key.get_ref().as_ref() {
            "name" => block.name = Some(name(value)?),
            "seeds" => block.seeds = count(value, RUNS_MAX)?,
            // `tribunal rediscover` reads it.
            "bug" => {}
            flag => block.settings.push(setting(flag, key.span(), value)?),
        }
    }
    Ok(block)
}

fn setting(flag: &str, at: Range<usize>, value: &Spanned<DeValue<'_>>) -> Result<Setting, Wrong> {
    let array = value.get_ref().as_array();
    let values = match array {
        Some(array) => array.iter().map(|value| Ok((scalar(value)?, value.span()))).collect(),
        None => scalar(value).map(|text| vec![(text, value.span())]),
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

fn accepted(at: Range<usize>, table: &DeTable<'_>) -> Result<Accepted, Wrong> {
    let (mut failure, mut system, mut reason, mut until) = (None, None, None, None);
    for (key, value) in in_order(table) {
        match key.get_ref().as_ref() {
            "failure" => failure = Some(string(value)?),
            "system" => system = Some(string(value)?),
            "reason" => reason = Some(string(value)?),
            "until" => until = Some(day(value)?),
            other => {
                return Err((
                    key.span(),
                    format!("unknown key {other:?}; expected failure, system, reason or until"),
                ));
            }
        }
    }
    let missing = |what: &str, example: &str| {
        let message = format!("an accepted failure needs its {what}, such as {what} = {example}");
        (at.clone(), message)
    };
    Ok(Accepted {
        failure: failure.ok_or_else(|| missing("failure", "\"linearizable/stale-read\""))?,
        system,
        reason: reason.ok_or_else(|| missing("reason", "\"issue 123, fixed in the next release\""))?,
        until: until.ok_or_else(|| missing("until", "2027-03-31"))?,
    })
}

/// Returns the tables of a list, each with its position.
fn tables<'t, 'i>(
    value: &'t Spanned<DeValue<'i>>,
    called: &str,
) -> Result<Vec<(Range<usize>, &'t DeTable<'i>)>, Wrong> {
    let expected = |at| (at, format!("expected tables that each start with {called}"));
    let array = value.get_ref().as_array().ok_or_else(|| expected(value.span()))?;
    array
        .iter()
        .map(|one| {
            let table = one.get_ref().as_table().ok_or_else(|| expected(one.span()))?;
            Ok((one.span(), table))
        })
        .collect()
}

/// Returns a value as it is written on the command line; empty for a flag that takes none.
fn scalar(value: &Spanned<DeValue<'_>>) -> Result<String, Wrong> {
    match value.get_ref() {
        DeValue::String(_) => string(value),
        DeValue::Integer(_) => Ok(integer(value)?.to_string()),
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

fn string(value: &Spanned<DeValue<'_>>) -> Result<String, Wrong> {
    let found = value.get_ref();
    match found.as_str() {
        Some(text) if !text.trim().is_empty() => Ok(text.to_owned()),
        Some(_) => Err((value.span(), "it must not be empty".to_owned())),
        None => Err((
            value.span(),
            format!("expected a quoted string, found {}", found.type_str()),
        )),
    }
}

fn integer(value: &Spanned<DeValue<'_>>) -> Result<u64, Wrong> {
    let number = value.get_ref().as_integer();
    let number = number.and_then(|number| u64::from_str_radix(number.as_str(), number.radix()).ok());
    number.ok_or_else(|| (value.span(), "expected a non-negative integer".to_owned()))
}

fn count(value: &Spanned<DeValue<'_>>, max: u64) -> Result<u64, Wrong> {
    match integer(value)? {
        number if (1..=max).contains(&number) => Ok(number),
        number => Err((
            value.span(),
            format!("expected a number from 1 to {max}, found {number}"),
        )),
    }
}

fn duration(value: &Spanned<DeValue<'_>>) -> Result<Duration, Wrong> {
    let text = string(value)?;
    match humantime::parse_duration(&text) {
        Ok(duration) if !duration.is_zero() => Ok(duration),
        Ok(_) => Err((value.span(), "it must be greater than zero".to_owned())),
        Err(error) => Err((value.span(), format!("{error}; write it as \"15m\" or \"8h\""))),
    }
}

/// Parses a day in ISO 8601.
fn day(value: &Spanned<DeValue<'_>>) -> Result<String, Wrong> {
    let text = match value.get_ref() {
        DeValue::Datetime(day) => day.to_string(),
        DeValue::String(text) => text.as_ref().to_owned(),
        _ => String::new(),
    };
    match text.parse::<jiff::civil::Date>() {
        Ok(day) if day.to_string() == text => Ok(text),
        _ => Err((value.span(), "expected a date, such as 2027-03-31".to_owned())),
    }
}

/// Parses a name that can be a folder and a part of a test's name.
fn name(value: &Spanned<DeValue<'_>>) -> Result<String, Wrong> {
    let text = string(value)?;
    if plain(&text) == text {
        return Ok(text);
    }
    Err((value.span(), "expected letters, digits, `-` and `_`".to_owned()))
}

/// Replaces everything but letters, digits, `-` and `_`, so that the text can be a part of a name.
pub(super) fn plain(text: &str) -> String {
    let mut name = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            c if c.is_ascii_alphanumeric() || "-_".contains(c) => name.push(c),
            // Readers of JUnit files take a dot for the end of a package name.
            '.' => name.push('_'),
            _ if name.is_empty() || name.ends_with('-') => {}
            _ => name.push('-'),
        }
    }
    let name = name.trim_end_matches('-');
    if name.is_empty() { "campaign" } else { name }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<CampaignFile, String> {
        CampaignFile::parse(Path::new("nightly.toml"), text.to_owned()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_is_read_in_its_order() {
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
    fn a_mistake_is_reported_with_its_place_and_the_remedy() {
        let begin = "[[runs]]\nworkload = \"register\"\n";
        for (text, expected) in [
            ("", "nightly.toml:1:1: the campaign has no runs; add a [[runs]] table"),
            ("runs = []", "nightly.toml:1:1: the campaign has no runs"),
            ("\nseeds = \n", "nightly.toml:2:"),
            ("  sneeds = 3\n", "nightly.toml:1:3: unknown key \"sneeds\""),
            ("seeds = 0", "nightly.toml:1:9: expected a number from 1 to"),
            ("seeds = \"3\"", "nightly.toml:1:9: expected a non-negative integer"),
            (
                "budget = 15",
                "nightly.toml:1:10: expected a quoted string, found integer",
            ),
            ("budget = \"15\"", "write it as \"15m\""),
            ("name = \"a/b\"", "nightly.toml:1:8: expected letters, digits"),
            ("[runs]\nrate = 3", "expected tables that each start with [[runs]]"),
            ("[[runs]]\nrate = []", "nightly.toml:2:8: rate has no value"),
            ("[[runs]]\nrate = [1, 1]", "nightly.toml:2:12: duplicate \"1\""),
            ("[[runs]]\nrate = { a = 1 }", "found table"),
            (&format!("{begin}[[accepted]]\nfailure = \"x\""), "needs its reason"),
            (&format!("{begin}[[accepted]]\nuntil = 2027-02-31"), "nightly.toml:4:"),
            (
                &format!("{begin}[[accepted]]\nuntil = \"soon\""),
                "nightly.toml:4:9: expected a date, such as 2027-03-31",
            ),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn names_can_be_folders_and_packages() {
        assert_eq!(plain("etcd-3.5"), "etcd-3_5");
        assert_eq!(plain("/usr/bin/etcd"), "usr-bin-etcd");
        assert_eq!(plain("../.."), "__-__");
        assert_eq!(plain("/"), "campaign");
    }
}
