//! The keys of a campaign file, as they are written. The doc comments appear in the reference and in the JSON Schema.

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_world_process::system::file::Spanned;

use crate::rediscover::file::BugTable;
use tribunal_world_process::system::file::tables::AcceptedTable;

/// A campaign file describes many runs of Tribunal.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Document {
    /// The name of the campaign in reports and in the runs directory: letters, digits, `-` and `_`. Default: the name
    /// of the file.
    pub name: Option<Spanned<String>>,
    /// The number of seeds for each combination. Default: 1.
    pub seeds: Option<Spanned<u64>>,
    /// The total time limit, such as `"15m"`. Runs that would exceed it are skipped. `--budget` overrides it. Default:
    /// none.
    #[schemars(with = "Option<Time>")]
    pub budget: Option<Spanned<toml::Value>>,
    /// The number of concurrent runs, up to 256. `--jobs` overrides it. Default: one per core.
    pub jobs: Option<Spanned<u64>>,
    /// A set of runs, with one run for each seed and each combination of values. Add another table for runs that
    /// should not be combined with these.
    #[schemars(required)]
    pub runs: Option<Vec<RunsTable>>,
    /// A known failure that does not fail the campaign until a given date.
    #[serde(default)]
    pub accepted: Vec<AcceptedTable>,
}

/// A time with a unit, or a number of seconds.
#[derive(JsonSchema)]
#[schemars(untagged, title = "time")]
#[expect(dead_code, reason = "it only describes a value in the schema")]
enum Time {
    Text(String),
    Seconds(f64),
}

/// The keys of `[[runs]]` that are not flags of `tribunal run`.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct RunsTable {
    /// A prefix for the names of these runs. You need it if two tables would give their runs the same names.
    pub name: Option<Spanned<String>>,
    /// The number of seeds for each combination in this table. Default: the top-level `seeds`.
    pub seeds: Option<Spanned<u64>>,
    /// With a fixed `seed`, the number of runs of each combination. Default: 1.
    pub repeat: Option<Spanned<u64>>,
    /// `"quorum"`, `"explore"`, or a subcommand such as `"explore replay"`. The other keys are then flags of that
    /// command, and the top-level `seeds` does not apply. Default: `"run"`.
    pub command: Option<String>,
    #[serde(rename = "bug")]
    _bug: Option<BugTable>,
}

impl RunsTable {
    /// The fields that do not become settings of the cases.
    pub(crate) const KEYS: &[&str] = &["name", "seeds", "repeat", "bug"];
}
