//! The table `[search]` of a system file: what a search may vary, and which faults the system claims to tolerate.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_history::FaultKind;
use tribunal_history::campaign::Accepted;
use tribunal_history::names::UnknownName;
use tribunal_world_process::system::file::SpannedError;
use tribunal_world_process::system::file::tables::{TestTables, ToleratesTable};

use crate::config::accepted::parse_accepted_table;

/// A kind of fault that some correct stores do not claim to tolerate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToleranceAssumption {
    PowerFailures,
    DiskErrors,
    Corruption,
    DataLoss,
    ClockFaults,
    WallJumps,
}

#[cfg(feature = "bundled")]
impl ToleranceAssumption {
    /// Returns what a test with this fault assumes, apart from its disk.
    pub fn from_fault_kind(kind: FaultKind) -> Option<Self> {
        match (kind, kind.group()) {
            (FaultKind::SlowSync, _) => None,
            (FaultKind::BitRot, _) => Some(Self::Corruption),
            (FaultKind::LyingSync, _) | (_, "folder") => Some(Self::DataLoss),
            (FaultKind::WallJump, _) => Some(Self::WallJumps),
            (_, "disk") => Some(Self::DiskErrors),
            (_, "clock") => Some(Self::ClockFaults),
            _ => None,
        }
    }

    /// Returns its key under `tolerates`, and its description.
    pub fn key_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::PowerFailures => ("power_failures", "power failures, which lose unsynced writes"),
            Self::DiskErrors => ("disk_errors", "failed reads, writes and syncs, and a full disk"),
            Self::Corruption => ("corruption", "flipped bits on a minority of the nodes"),
            Self::DataLoss => ("data_loss", "the loss of synced data on a minority of the nodes"),
            Self::ClockFaults => ("clock_faults", "clocks that drift or jump"),
            Self::WallJumps => ("wall_jumps", "jumps of the wall clock"),
        }
    }
}

fn claimed_faults(tolerates: &ToleratesTable) -> Vec<FaultKind> {
    let claims = [
        (FaultKind::ClockDrift, tolerates.clock_faults),
        (FaultKind::ClockJump, tolerates.clock_faults),
        (FaultKind::WallJump, tolerates.wall_jumps.or(tolerates.clock_faults)),
        (FaultKind::SyncError, tolerates.disk_errors),
        (FaultKind::WriteError, tolerates.disk_errors),
        (FaultKind::DiskFull, tolerates.disk_errors),
    ];
    let claimed = claims.into_iter().filter(|(_, claim)| *claim == Some(true));
    claimed.map(|(kind, _)| kind).collect()
}

/// The checked table. The default describes a system that tolerates every fair fault.
#[derive(Clone, Debug, Default)]
pub struct SearchTable {
    /// The values of each option that varies, without its default.
    pub options: BTreeMap<String, Vec<String>>,
    /// The option of the election timeout, with its shorter values.
    pub election: BTreeMap<String, Vec<String>>,
    pub nodes: Vec<u16>,
    pub maintenance: Vec<String>,
    pub not_tolerated: BTreeSet<ToleranceAssumption>,
    pub tolerates_slow_links: bool,
    pub tolerates_partial_partitions: bool,
    pub tolerates_member_changes: bool,
    pub tolerates_data_loss: bool,
    /// The faults of clocks and disks that the file claims itself.
    pub claimed_faults: Vec<FaultKind>,
    pub accepted: Vec<Accepted>,
}

impl SearchTable {
    /// Checks the table of a system file that has the `custom` faults.
    pub(crate) fn new(tables: &TestTables, custom: &[&str]) -> Result<Self, SpannedError> {
        let search = &tables.search;
        let options = &tables.other_values;
        let mut table = Self::default();
        let varied = search.vary.iter().map(|name| (name, false));
        for (name, is_election) in varied.chain(search.election.iter().map(|name| (name, true))) {
            let unknown = || UnknownName::new("option", name.get_ref(), options.keys()).to_string();
            let option = options.get(name.get_ref()).ok_or_else(|| (name.span(), unknown()))?;
            let example = "{ default = \"1000\", values = [\"1000\", \"10\"] }";
            let fixed = || format!("this option has no other values; list them, as in {example}");
            let values = Some(option.clone()).filter(|values| !values.is_empty());
            let values = values.ok_or_else(|| (name.span(), fixed()))?;
            let options = if is_election {
                &mut table.election
            } else {
                &mut table.options
            };
            options.insert(name.get_ref().clone(), values);
        }
        for nodes in &search.nodes {
            let checked = crate::config::settings::values::nodes(&nodes.get_ref().to_string());
            table.nodes.push(checked.map_err(|error| (nodes.span(), error))?);
        }
        for name in &search.maintenance {
            if !custom.contains(&name.get_ref().as_str()) {
                let message = format!("define it in a table [fault.{}] with a `start` command", name.get_ref());
                return Err((name.span(), message));
            }
            table.maintenance.push(name.get_ref().clone());
        }
        let tolerates = &search.tolerates;
        table.tolerates_slow_links = tolerates.slow_links.unwrap_or(false);
        table.tolerates_partial_partitions = tolerates.partial_partitions.unwrap_or(false);
        table.tolerates_member_changes = tolerates.member_changes.unwrap_or(false);
        table.tolerates_data_loss = tolerates.data_loss.unwrap_or(false);
        table.claimed_faults = claimed_faults(tolerates);
        let claims = [
            (
                ToleranceAssumption::PowerFailures,
                tolerates.power_failures.unwrap_or(true),
            ),
            (ToleranceAssumption::Corruption, tolerates.corruption.unwrap_or(true)),
            (ToleranceAssumption::DiskErrors, tolerates.disk_errors.unwrap_or(false)),
            (ToleranceAssumption::DataLoss, tolerates.data_loss.unwrap_or(false)),
            (
                ToleranceAssumption::ClockFaults,
                tolerates.clock_faults.unwrap_or(false),
            ),
            (
                ToleranceAssumption::WallJumps,
                tolerates.wall_jumps.or(tolerates.clock_faults).unwrap_or(false),
            ),
        ];
        let unclaimed = claims.into_iter().filter(|(_, is_claimed)| !is_claimed);
        table.not_tolerated = unclaimed.map(|(assumption, _)| assumption).collect();
        for entry in search.accepted.iter().cloned() {
            table.accepted.push(parse_accepted_table(entry)?);
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use tribunal_world_process::SystemFile;

    use super::*;

    fn parsed(search: &str) -> Result<SearchTable, String> {
        let options = "[options]\nfree = \"x\"\nsize = { default = \"9\", values = [\"9\", \"1\"] }\n";
        let text = format!("{options}[search]\n{search}\n[node]\ncommand = 'server'");
        let file =
            SystemFile::parse("s.toml".as_ref(), "/s.toml".as_ref(), &text).map_err(|error| error.to_string())?;
        let table = SearchTable::new(&file.tables, &["compact-now"]);
        table.map_err(|(span, message)| file.error_at(span.start, message).to_string())
    }

    #[test]
    fn only_power_failures_and_declared_damage_are_tolerated_by_default() {
        use ToleranceAssumption::{ClockFaults, DataLoss, DiskErrors, PowerFailures, WallJumps};
        let table = parsed("vary = [\"size\"]").expect("valid");
        assert_eq!(
            table.not_tolerated,
            [DiskErrors, DataLoss, ClockFaults, WallJumps].into()
        );
        assert_eq!(table.options["size"], ["1"]);
        let table = parsed("tolerates = { power_failures = false, clock_faults = true }").expect("valid");
        assert_eq!(table.not_tolerated, [PowerFailures, DiskErrors, DataLoss].into());
    }

    #[test]
    fn wall_jumps_can_be_claimed_alone() {
        let claimed = |claims: &str| {
            parsed(&format!("tolerates = {{ {claims} }}"))
                .expect("valid")
                .claimed_faults
        };
        assert_eq!(claimed(""), []);
        assert_eq!(claimed("wall_jumps = true"), [FaultKind::WallJump]);
        assert_eq!(
            claimed("clock_faults = true, wall_jumps = false"),
            [FaultKind::ClockDrift, FaultKind::ClockJump]
        );
    }

    #[test]
    fn search_table_errors_have_line_and_fix() {
        for (search, remedy) in [
            ("vary = [\"sise\"]", "size"),
            ("vary = [\"free\"]", "list them"),
            ("election = \"free\"", "list them"),
            ("nodes = [0]", "expected"),
            ("maintenance = [\"compact\"]", "[fault.compact]"),
            ("tolerates.power_failure = false", "power_failures"),
        ] {
            let error = parsed(search).expect_err(search);
            assert!(error.contains("s.toml:5:") && error.contains(remedy), "{error}");
        }
    }
}
