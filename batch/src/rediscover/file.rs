//! Published bugs in a campaign file: each `[[runs]]` table with a `bug`.

use std::path::Path;
use std::time::Duration;

use itertools::Itertools as _;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_history::AnomalyClass;
use tribunal_reports::shell_word;

use crate::campaigns::file::{Block, CampaignFile, FileError, Setting, Source};
use tribunal_harness::config::RunConfig;

/// The bugs that Tribunal includes. The file is a link to the one in `campaigns/`.
const BUILT_IN: &str = include_str!("rediscover.toml");

/// A published bug that these runs reproduce. `tribunal rediscover` reads it, and `tribunal campaign` ignores it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BugTable {
    /// The number of its issue.
    issue: u32,
    /// The address of its issue.
    url: String,
    /// Its effect on users, in one line.
    effect: String,
    /// A system without the bug, as in `--system`. Default: no fixed release is tested.
    fixed: Option<String>,
    /// The classes of findings that count as reproducing the bug. Default: any violation.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    shows: Vec<AnomalyClass>,
    /// The classes of findings that no release has fixed, and that the fixed release may therefore show.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    unfixed: Vec<AnomalyClass>,
    /// If true, the bug is looked for only when you name it. Default: false.
    #[serde(default)]
    on_request: bool,
}

#[derive(Deserialize)]
struct BugFileToml {
    runs: Vec<RunsTable>,
}

#[derive(Deserialize)]
struct RunsTable {
    bug: Option<BugTable>,
}

/// A published bug, with the runs that look for it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Case {
    /// The name of its table of runs, such as `etcd-13766`.
    pub name: String,
    /// The number of its issue.
    pub issue: u32,
    /// The address of its issue.
    pub url: String,
    /// Its effect on users.
    pub effect: String,
    /// A system with the bug, as in `--system`; `None` to test only the fixed one.
    pub affected: Option<String>,
    /// A system without the bug; `None` to test only the affected one.
    pub fixed: Option<String>,
    /// The classes of findings that show the bug; empty if any violation does.
    pub shows: Vec<AnomalyClass>,
    /// True if it is looked for only when it is named.
    pub is_on_request: bool,
    pub(super) unfixed: Vec<AnomalyClass>,
    /// The length of each run; `None` for a single run.
    pub(super) time_limit: Option<Duration>,
    /// The other flags of its runs, each with one value.
    settings: Vec<Setting>,
}

impl Case {
    /// Returns the bugs that Tribunal includes.
    pub fn built_in() -> Vec<Self> {
        let file = CampaignFile::parse(Path::new("rediscover.toml"), BUILT_IN.to_owned());
        file.and_then(Self::from_campaign_file).expect("a test reads this file")
    }

    /// Reads the bugs in a campaign file.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, has a mistake, or has no bug.
    pub fn load(path: &Path) -> Result<Vec<Self>, FileError> {
        Self::from_campaign_file(CampaignFile::load(path)?)
    }

    fn from_campaign_file(file: CampaignFile) -> Result<Vec<Self>, FileError> {
        let source = &file.source;
        let document = toml::from_str::<BugFileToml>(source.text());
        let document = document.map_err(|error| source.error(&error.span().unwrap_or_default(), error.message()))?;
        let tables = file.blocks.into_iter().zip(document.runs);
        let cases = tables.filter_map(|(block, runs)| Some(Self::new(source, block, runs.bug?)));
        let cases: Vec<Self> = cases.try_collect()?;
        if cases.is_empty() {
            let message = "no table [[runs]] describes a bug; add the keys bug.issue, bug.url and bug.effect to one";
            return Err(source.error(&(0..0), message));
        }
        Ok(cases)
    }

    fn new(source: &Source, block: Block, bug: BugTable) -> Result<Self, FileError> {
        let mut affected = None;
        let mut time_limit = None;
        let mut settings = Vec::new();
        for setting in block.settings {
            let [(value, at)] = setting.values.as_slice() else {
                return Err(source.error(&setting.at, "the runs of a bug take one value for each key"));
            };
            if let Err(error) = RunConfig::parse_words([setting.word(value)]) {
                let text = error.to_string();
                let first = text.lines().next().unwrap_or_default();
                return Err(source.error(at, first.trim_start_matches("error: ")));
            }
            match setting.flag.as_str() {
                "system" => affected = Some(value.clone()),
                "time-limit" => time_limit = tribunal_harness::config::settings::values::positive_duration(value).ok(),
                _ => settings.push(setting),
            }
        }
        if affected.is_none() {
            return Err(source.error(&block.at, "name the affected release, as in system = \"etcd:3.5.1\""));
        }
        Ok(Self {
            name: block.name.unwrap_or_else(|| bug.issue.to_string()),
            issue: bug.issue,
            url: bug.url,
            effect: bug.effect,
            affected,
            fixed: bug.fixed,
            shows: bug.shows,
            is_on_request: bug.on_request,
            unfixed: bug.unfixed,
            time_limit,
            settings,
        })
    }

    /// Returns true if `word` is its name, the number of its issue, or the name of its store.
    pub fn is_called(&self, word: &str) -> bool {
        let store = self.name.rsplit_once('-').map(|(store, _)| store);
        self.name == word || self.issue.to_string() == word || store == Some(word)
    }

    /// Replaces the versions of the affected and the fixed release, and keeps the store and its options.
    pub fn set_releases(&mut self, affected: Option<&str>, fixed: Option<&str>) {
        let Some(system) = self.affected.clone() else { return };
        let (store, _, options) = split_store_version_options(&system);
        let release = |version| format!("{store}:{version}{options}");
        self.affected = affected.map(release).or(self.affected.take());
        self.fixed = fixed.map(release).or(self.fixed.take());
    }

    /// Removes the triggers, so that only the random faults are left. Runs that had no other faults get random kills.
    pub fn remove_triggers(&mut self) {
        let had_triggers = self.settings.iter().any(|setting| setting.flag == "trigger");
        self.settings.retain(|setting| setting.flag != "trigger");
        for setting in &mut self.settings {
            if had_triggers && setting.flag == "nemesis" && setting.values[0].0 == "none" {
                "kill".clone_into(&mut setting.values[0].0);
            }
        }
    }

    /// Returns the flags of its runs, as they are written in a shell.
    pub fn flags(&self) -> String {
        let flag = |setting: &Setting| match setting.values[0].0.as_str() {
            "" => format!("--{}", setting.flag),
            value => value
                .lines()
                .map(|line| format!("--{} {}", setting.flag, shell_word(line)))
                .join(" "),
        };
        let limit = self
            .time_limit
            .map(|limit| format!("--time-limit {}s", limit.as_secs()));
        self.settings.iter().map(flag).chain(limit).join(" ")
    }

    pub(super) fn flag_arguments(&self) -> impl Iterator<Item = String> {
        self.settings.iter().map(|setting| setting.word(&setting.values[0].0))
    }

    /// Returns the store and the version numbers of the fixed release, if it has a version.
    pub(super) fn fixed_release(&self) -> Option<(&str, Vec<u32>)> {
        let (store, version, _) = split_store_version_options(self.fixed.as_ref()?);
        Some((store, version.split('.').map(str::parse).try_collect().ok()?))
    }
}

/// Splits `STORE:VERSION,OPTIONS`; the options keep their comma.
fn split_store_version_options(system: &str) -> (&str, &str, &str) {
    let (store, rest) = system.split_once(':').unwrap_or((system, ""));
    let (version, options) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
    (store, version, options)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"[[runs]]
name = "nats-1"
system = "nats:2.1.0,sync=always"
nemesis = "kill"
bug = { issue = 1, url = "u", effect = "e" }
"#;

    fn parse(text: String) -> Result<Vec<Case>, String> {
        let file = CampaignFile::parse(Path::new("f.toml"), text);
        file.and_then(Case::from_campaign_file)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn overriding_release_keeps_system_options() {
        let mut case = parse(FILE.to_owned()).expect("a bug").remove(0);
        assert!(["nats", "1", "nats-1"].iter().all(|word| case.is_called(word)) && !case.is_called("etcd"));
        case.set_releases(None, Some("2.2.0"));
        assert_eq!(case.fixed.as_deref(), Some("nats:2.2.0,sync=always"));
        assert_eq!(case.flags(), "--nemesis kill");
    }

    #[test]
    fn removing_triggers_falls_back_to_kills_if_no_fault_remains() {
        for (faults, expected) in [
            ("'none'\ntrigger = 'crash-points'", "--nemesis kill"),
            ("'pause'\ntrigger = 'crash-points'", "--nemesis pause"),
            ("'none'", "--nemesis none"),
        ] {
            let mut case = parse(FILE.replace("\"kill\"", faults)).expect("a bug").remove(0);
            case.remove_triggers();
            assert_eq!(case.flags(), expected);
        }
    }

    #[test]
    fn parse_error_has_line_number() {
        for (from, to, expected) in [
            (
                "\"kill\"",
                "[\"kill\", \"pause\"]",
                "f.toml:4:1: the runs of a bug take one value",
            ),
            ("nemesis", "nemesys", "f.toml:4:11: unexpected argument"),
            ("effect", "efect", "f.toml:5:31: unknown"),
            ("system", "#", "f.toml:1:1: name the affected release"),
            ("bug", "#", "f.toml:1:1: no table [[runs]] describes a bug"),
        ] {
            let error = parse(FILE.replace(from, to)).expect_err(to);
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
