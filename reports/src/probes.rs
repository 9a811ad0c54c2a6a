//! The probes of the quorum in a run directory, and their table on its page.

use std::path::Path;

use itertools::Itertools as _;
use minijinja::{Value as TemplateValue, context};
use serde::{Deserialize, Serialize};
use tribunal_history::text::listed;
use tribunal_history::{NodeId, Record};

use crate::html::{relative_file_url, sanitize_text};
use crate::words;

/// Most runs, and most probes of each, in a file from another person's run.
const RUNS_MAX: usize = 100;
const PROBES_MAX: usize = 400;

/// The probes of one or more runs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProbeTable {
    runs: Vec<ProbedRun>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ProbedRun {
    /// The directory of the run, unless it is that of this file.
    directory: Option<String>,
    workload: String,
    probes: Vec<ProbeRecord>,
}

/// One probe.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProbeRecord {
    /// The number of voters.
    pub voters: usize,
    /// The voters that could take part.
    pub able: Vec<NodeId>,
    /// What was done to the others, such as "paused".
    pub fault: String,
    /// The leader before the probe.
    pub leader: Option<NodeId>,
    /// The kinds of write that were sent.
    pub writes: Vec<String>,
    /// The time after which the fault ended, unless a write was acknowledged.
    pub window_ms: u64,
    /// What became of the writes.
    pub result: ProbeResult,
    /// True if that breaks the system's promise.
    pub is_violation: bool,
}

/// What became of the writes of a probe.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ProbeResult {
    /// One was acknowledged.
    Acknowledged {
        /// The node that acknowledged it.
        node: NodeId,
        /// Its kind.
        write: String,
    },
    /// They had to wait.
    Waited,
    /// The first one ended as indeterminate, and too soon to count as waiting.
    TooBrief {
        /// Its duration.
        after_ms: u64,
    },
    /// The first one certainly had no effect.
    Rejected {
        /// Its duration.
        after_ms: u64,
    },
    /// The first one could not be sent.
    #[default]
    Unsent,
}

impl Record for ProbeTable {
    const FORMAT: &'static str = "tribunal-quorum-probes";
    const VERSION: u32 = 1;
}

impl ProbeTable {
    /// The name of the file, in a run directory.
    pub const FILE: &str = "quorum-probes.json";

    /// Creates the table of one run.
    pub fn new(workload: &str, probes: Vec<ProbeRecord>) -> Self {
        let run = ProbedRun {
            directory: None,
            workload: workload.to_owned(),
            probes,
        };
        Self { runs: vec![run] }
    }

    /// Adds the table of the run in a subdirectory.
    pub fn add(&mut self, directory: &str, table: Self) {
        self.runs.extend(table.runs.into_iter().map(|run| ProbedRun {
            directory: Some(directory.to_owned()),
            ..run
        }));
    }

    /// Returns true if it has no run.
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }
}

impl ProbeRecord {
    /// Describes the probe in one line.
    pub fn describe(&self) -> String {
        format!(
            "{} unaffected, {}: {}",
            self.able_nodes(),
            self.disabled_nodes(),
            self.outcome()
        )
    }

    fn able_nodes(&self) -> String {
        let name = |node: &NodeId| match self.leader == Some(*node) {
            true => format!("{node} (leader)"),
            false => node.to_string(),
        };
        match self.able.is_empty() {
            true => "no node".to_owned(),
            false => listed(self.able.iter().sorted().map(name)),
        }
    }

    fn disabled_nodes(&self) -> String {
        let count = self.voters.saturating_sub(self.able.len());
        format!("{count} of {} {}", self.voters, self.fault)
    }

    fn outcome(&self) -> String {
        match &self.result {
            ProbeResult::Acknowledged { node, write } => format!("{node} acknowledged the {write}"),
            ProbeResult::Waited if self.writes.len() > 1 => "the writes waited".to_owned(),
            ProbeResult::Waited => "the write waited".to_owned(),
            ProbeResult::TooBrief { after_ms } => format!("gave up after {}, too soon to count", duration(*after_ms)),
            ProbeResult::Rejected { after_ms } => format!("rejected after {}", duration(*after_ms)),
            ProbeResult::Unsent => "no write could be sent".to_owned(),
        }
    }

    fn view(&self) -> TemplateValue {
        context! {
            able => sanitize_text(&self.able_nodes()),
            others => sanitize_text(&self.disabled_nodes()),
            writes => sanitize_text(&self.writes.join(", ")),
            window => duration(self.window_ms),
            result => sanitize_text(&self.outcome()),
            tone => match self.result {
                _ if self.is_violation => "bad",
                ProbeResult::Waited => "good",
                _ => "none",
            },
        }
    }
}

fn duration(milliseconds: u64) -> String {
    words::duration(milliseconds.saturating_mul(1_000_000))
}

/// Returns the runs for the template, if the directory has probes.
pub(crate) fn probes_view(dir: &Path) -> Option<TemplateValue> {
    let runs = ProbeTable::load_within(dir, ProbeTable::FILE).ok()?.runs;
    let views = runs.iter().take(RUNS_MAX).enumerate().map(|(index, run)| {
        let voters = run.probes.first().map(|probe| words::plural(probe.voters as u64, "voter"));
        let parts = [
            voters,
            Some(format!("workload {}", run.workload)),
            Some(words::plural(run.probes.len() as u64, "probe")),
        ];
        context! {
            title => sanitize_text(&parts.into_iter().flatten().join(" · ")),
            is_open => index == 0 && runs.len() <= 2 || run.probes.iter().any(|probe| probe.is_violation),
            address => run.directory.as_ref().and_then(|directory| relative_file_url(&format!("{directory}/report.html"))),
            rows => TemplateValue::from_iter(run.probes.iter().take(PROBES_MAX).map(ProbeRecord::view)),
        }
    });
    Some(TemplateValue::from_iter(views))
}
