//! Places the findings of a report in their run: their operations in the history, and the log lines around them.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use tribunal_history::operation::{PairError, pair};
use tribunal_history::time::is_time;
use tribunal_history::{DrawnOperation, Event, Finding, Operation, Report, Sequence, Value, file};

use super::logs::Logs;
use super::{ORIGIN_FILE, lanes, operations, way_back};
use crate::findings::{self, FindingSources, RenderedFinding};

/// Maximum number of findings on the page.
const FINDINGS_MAX: usize = 200;

/// Maximum number of findings with log lines.
const FINDINGS_WITH_LINES_MAX: usize = 20;

/// Maximum number of lines that are marked for a finding.
const LINES_MARKED_MAX: usize = 12;

/// Maximum distance of a change of leader that belongs to a finding's context.
const LEADER_NEAR_NS: u64 = 3_000_000_000;

/// Time after a violation in which its cause may still be recorded: leaders are polled, and logs can be late.
const RECORDING_DELAY_NS: u64 = 250_000_000;

/// Minimum margin around a finding in the timeline.
const MARGIN_NS: u64 = 50_000_000;

/// Everything that the page shows.
pub(crate) struct RunData<'a> {
    pub report: &'a Report,
    pub events: &'a [Event],
    pub operations: Vec<Operation>,
    /// The reason why there are no operations, if the history is inconsistent.
    pub inconsistency: Option<PairError>,
    /// The lane of each operation.
    pub lanes: Vec<usize>,
    pub findings: Vec<FindingContext>,
    pub logs: Logs,
    /// The wall-clock time at which the run's clock started, if it was recorded.
    pub origin: Option<String>,
    /// The link to the list of runs or to the campaign.
    pub way_back: Option<minijinja::Value>,
}

/// A finding in its run.
pub(crate) struct FindingContext {
    pub rendered: RenderedFinding,
    pub time_ns: u64,
    /// The range of time that the timeline shows for it.
    pub range_ns: (u64, u64),
    /// Indexes of its operations in the history.
    pub operations: Vec<usize>,
    /// Those of them whose results are wrong.
    pub guilty: Vec<usize>,
    /// The labels that its operations have in its picture, such as `T1: r k3 → [1]`, by index.
    pub labels: Vec<(usize, String)>,
    /// Indexes of the rare log lines near it, the most notable first.
    pub lines: Vec<usize>,
    /// The times of its operations, and of a change of leader near them.
    moments_ns: Vec<u64>,
}

impl<'a> RunData<'a> {
    pub(crate) fn new(
        report: &'a Report,
        events: &'a [Event],
        traces: &[Option<Sequence>],
        dir: Option<&Path>,
    ) -> Self {
        let (operations, inconsistency) = match pair(events) {
            Ok(operations) => (operations, None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let lanes = lanes::assign_lanes(&operations, report.run.clients);
        let is_simulated = report.run.seed.is_some() && report.run.started.is_none();
        let mut run = Self {
            report,
            events,
            operations,
            inconsistency,
            lanes,
            findings: Vec::new(),
            logs: Logs::default(),
            origin: dir.and_then(read_start_timestamp),
            way_back: dir.and_then(|dir| way_back::link(dir, "report.json", is_simulated)),
        };
        for (index, finding) in report.findings.iter().enumerate().take(FINDINGS_MAX) {
            let trace = traces.get(index).and_then(Option::as_ref);
            let rendered = findings::render(report, events, index, FindingSources { trace, dir });
            run.findings.push(run.finding_context(finding, rendered));
        }
        if let Some(dir) = dir {
            run.read_logs(dir);
        }
        run
    }

    /// Returns the index of a finding's operation in the history, if it is from there.
    pub(crate) fn operation_index(&self, drawn: &DrawnOperation) -> Option<usize> {
        let index = self.operations.binary_search_by_key(&drawn.invoked, |one| one.invoked);
        index
            .ok()
            .filter(|index| self.operations[*index].invoked_ns == drawn.invoked_ns)
    }

    /// Like [`RunData::operation_index`], but for a transaction that was reduced and repeated on another cluster, returns the
    /// original: the last one before the violation that has its writes, whose values are unique, or else all its steps.
    fn original_operation_index(&self, drawn: &DrawnOperation, before_ns: u64) -> Option<usize> {
        self.operation_index(drawn).or_else(|| {
            let mut steps = operations::keyed_requests(&drawn.input);
            if steps.iter().any(|step| step.get("value").is_some()) {
                steps.retain(|step| step.get("value").is_some());
            }
            let has_steps = |input: &Value| {
                let own = operations::keyed_requests(input);
                steps.iter().all(|step| own.contains(step))
            };
            let is_original = |one: &Operation| {
                one.invoked_ns <= before_ns && one.function == drawn.function && has_steps(&one.input)
            };
            (drawn.function == "txn" && !steps.is_empty()).then(|| self.operations.iter().rposition(is_original))?
        })
    }

    fn finding_context(&self, finding: &Finding, rendered: RenderedFinding) -> FindingContext {
        let found = finding.operations.iter().filter_map(|drawn| {
            let index = self.original_operation_index(drawn, finding.time_ns)?;
            // Only the request at fault is repeated on another cluster.
            let is_repeated = self.operation_index(drawn).is_none();
            Some((index, is_repeated || rendered.guilty.contains(&drawn.invoked)))
        });
        let found: Vec<(usize, bool)> = found.collect();
        let operations = found.iter().map(|(index, _)| &self.operations[*index]);
        let times = operations.flat_map(|one| [one.invoked_ns, one.completed_ns.unwrap_or(one.invoked_ns)]);
        let times = times.chain([finding.time_ns, rendered.range_ns.0, rendered.range_ns.1]);
        let mut moments_ns: Vec<u64> = times.filter(|ns| is_time(*ns) == is_time(finding.time_ns)).collect();
        // Leadership usually changes between the last correct operation and the violation, or else shortly before.
        let correct = found.iter().filter(|(_, is_guilty)| !is_guilty);
        let last_correct_ns = correct.map(|(index, _)| self.operations[*index].invoked_ns).max();
        let pivot_ns = last_correct_ns.or(moments_ns.iter().copied().min()).unwrap_or(0);
        let end_ns = finding.time_ns.saturating_add(RECORDING_DELAY_NS);
        let changes = self.report.leaders.iter().skip(1).map(|leader| leader.start_ns);
        let changes = changes.filter(|ns| *ns <= end_ns && ns.abs_diff(pivot_ns) <= LEADER_NEAR_NS);
        moments_ns.extend(changes.min_by_key(|ns| (*ns < pivot_ns, ns.abs_diff(pivot_ns))));
        let labels = finding.operations.iter();
        let labels = labels.filter_map(|drawn| Some((self.operation_index(drawn)?, drawn.label.clone())));
        FindingContext {
            rendered,
            time_ns: finding.time_ns,
            range_ns: padded_range(moments_ns.iter().copied()),
            operations: found.iter().map(|(index, _)| *index).collect(),
            guilty: found
                .iter()
                .filter_map(|(index, is_guilty)| is_guilty.then_some(*index))
                .collect(),
            labels: labels.collect(),
            lines: Vec::new(),
            moments_ns,
        }
    }

    fn read_logs(&mut self, dir: &Path) {
        let count = self.findings.len().min(FINDINGS_WITH_LINES_MAX);
        let findings = &mut self.findings[..count];
        let moments_ns: Vec<u64> = findings.iter().flat_map(|finding| finding.moments_ns.clone()).collect();
        self.logs = Logs::read(dir, self.report, &moments_ns);
        let ends = self
            .operations
            .iter()
            .map(|one| one.completed_ns.unwrap_or(one.invoked_ns));
        let start_ns = self.operations.first().map_or(0, |one| one.invoked_ns);
        let end_ns = ends.max();
        for (finding, recorded) in findings.iter_mut().zip(&self.report.findings) {
            // Every line of a node's first start and of its shutdown is rare, and lines after a violation are no cause.
            let end_ns = finding
                .time_ns
                .saturating_add(RECORDING_DELAY_NS)
                .min(end_ns.unwrap_or(u64::MAX));
            // A watch can ask for writes from long ago, but only the time since it was opened can explain its error.
            let watch = recorded.operations.iter().find(|one| one.function == "watch");
            let from_ns = watch.map_or(start_ns, |watch| watch.invoked_ns.max(start_ns));
            finding.lines = self
                .logs
                .notable_line_indexes(&finding.moments_ns, &(from_ns..=end_ns), start_ns);
            finding.lines.truncate(LINES_MARKED_MAX);
            let top = finding.lines.first().map(|index| self.logs.lines[*index].time_ns);
            finding.range_ns = padded_range(finding.moments_ns.iter().copied().chain(top));
        }
    }
}

fn read_start_timestamp(dir: &Path) -> Option<String> {
    let file = File::open(file::within(dir, ORIGIN_FILE).ok()??).ok()?;
    Some(io::read_to_string(file.take(40)).ok()?.trim().to_owned())
}

/// Returns a range with a margin around these times.
fn padded_range(times_ns: impl Iterator<Item = u64> + Clone) -> (u64, u64) {
    let first = times_ns.clone().min().unwrap_or(0);
    let last = times_ns.max().unwrap_or(0);
    let margin = ((last - first) / 5).max(MARGIN_NS);
    (first.saturating_sub(margin), last.saturating_add(margin))
}
