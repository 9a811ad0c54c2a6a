//! Settings of a run: enough to repeat it (`run.json`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::record::Record;

/// Everything that determines a run, and the machine that it ran on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// Arguments of the command line.
    pub argv: Vec<String>,
    /// Every setting that applies to the run, by the name of its flag, defaults included.
    pub config: BTreeMap<String, String>,
    /// The seed.
    pub seed: u64,
    /// Start time, UTC, ISO 8601.
    pub started: String,
    /// Version of Tribunal.
    pub tribunal_version: String,
    /// SHA-256 of Tribunal's binary, hexadecimal.
    pub tribunal_sha256: String,
    /// The system under test, as given to `--system`.
    pub system: String,
    /// Version that the system reports.
    pub system_version: String,
    /// SHA-256 of its binary, hexadecimal; none if there is no binary to read.
    pub system_sha256: Option<String>,
    /// Operating system and machine, such as `linux x86_64`.
    pub host: String,
}

impl Record for Manifest {
    const FORMAT: &'static str = "tribunal-run";
    const VERSION: u32 = 1;
}
