//! Searches every state within the bounds, or finds the shortest trace to a violation.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;
use std::time::Duration;

use stateright::report::{ReportData, ReportDiscovery, Reporter};
use stateright::{Checker, Expectation, HasDiscoveries, Model as _};

use crate::invariant::Invariant;
use crate::model::{Protocol, RaftModel};
use crate::scope::OutOfRange;
use crate::scope::Scope;
use crate::state::{Nodes, State};
use crate::trace::Violation;

/// Parameters of a search.
#[derive(Clone, Copy, Debug)]
pub struct Search {
    /// Number of threads.
    pub threads: NonZeroUsize,
    /// The invariant whose violation ends the search; `None` for any.
    pub until: Option<Invariant>,
}

/// Progress of a search.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Number of distinct states.
    pub distinct: u64,
    /// Number of states to which steps led, including repetitions.
    pub generated: u64,
    /// Number of steps from the founding to the most distant state.
    pub depth: u64,
    /// Time since the beginning.
    pub took: Duration,
}

/// Result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SearchOutcome {
    /// Progress at the end.
    pub progress: Progress,
    /// True if every state within the bounds was visited.
    pub is_complete: bool,
    /// The shortest trace to each violation that was found, the shortest first.
    pub violations: Vec<Violation>,
    /// Events that should be reachable, with true for those that happened.
    pub happened: Vec<(&'static str, bool)>,
}

/// Memory for each distinct state in a search, in bytes, if a tenth of the states are waiting to be visited: measured,
/// and rounded up.
pub const STATE_BYTES: u64 = 200;

/// Time between two reports of progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

impl Scope {
    /// Explores everything within the bounds, until a violation is found or `should_continue`, which receives the
    /// progress from time to time, returns false.
    ///
    /// # Errors
    /// If the bounds exceed the capacity of the model.
    pub fn explore(
        &self,
        search: Search,
        mut should_continue: impl FnMut(Progress) -> bool + Send,
    ) -> Result<SearchOutcome, OutOfRange> {
        self.check()?;

        let result = search_breadth_first(self, search, &mut should_continue);
        if result.violations.is_empty() || search.threads.get() == 1 {
            return Ok(result);
        }

        // Several threads do not visit the states in order; a single one finds the nearest violation first.
        let single_threaded = Search {
            threads: NonZeroUsize::MIN,
            ..search
        };
        let shortest = search_breadth_first(self, single_threaded, &mut should_continue);
        // The second search may have been stopped before it reached the violation.
        Ok(if shortest.violations.is_empty() {
            result
        } else {
            shortest
        })
    }
}

fn search_breadth_first(
    scope: &Scope,
    search: Search,
    should_continue: &mut (dyn FnMut(Progress) -> bool + Send),
) -> SearchOutcome {
    let model = RaftModel::new(scope);
    let stop_condition = match search.until {
        Some(invariant) => HasDiscoveries::AnyOf(BTreeSet::from([invariant.id()])),
        None => HasDiscoveries::AnyFailures,
    };
    let mut reporter = ProgressReporter {
        protocol: model.protocol.clone(),
        should_continue,
        last: None,
        has_stopped: false,
    };

    let checker = model.clone().checker();
    let checker = checker
        .threads(search.threads.get())
        .finish_when(stop_condition)
        .spawn_bfs();
    let checker = checker.join_and_report(&mut reporter);

    let took = reporter.last.map_or(Duration::ZERO, |last| last.took);
    let mut discoveries = checker.discoveries();
    let mut violations = Vec::new();
    for invariant in Invariant::ALL {
        if let Some(path) = discoveries.remove(invariant.id()) {
            let founders = Nodes::first(path.last_state().cluster.founders.count() as u8);
            violations.push(Violation {
                invariant,
                trace: scope.restore_names(State::founded(founders).into(), path.into_actions()),
            });
        }
    }
    violations.sort_by_key(|violation| violation.trace.len());

    let properties = model.properties();
    let reachability = properties
        .iter()
        .filter(|property| property.expectation == Expectation::Sometimes);
    let has_violation = match search.until {
        Some(invariant) => violations.iter().any(|violation| violation.invariant == invariant),
        None => !violations.is_empty(),
    };

    SearchOutcome {
        progress: Progress {
            distinct: checker.unique_state_count() as u64,
            generated: checker.state_count() as u64,
            depth: checker.max_depth() as u64,
            took,
        },
        is_complete: !has_violation && !reporter.has_stopped,
        violations,
        happened: reachability
            .map(|property| (property.name, discoveries.contains_key(property.name)))
            .collect(),
    }
}

/// Receives the progress, and stops the search if it is told to.
struct ProgressReporter<'a> {
    protocol: Protocol,
    should_continue: &'a mut (dyn FnMut(Progress) -> bool + Send),
    last: Option<Progress>,
    has_stopped: bool,
}

impl Reporter<RaftModel> for ProgressReporter<'_> {
    fn report_checking(&mut self, data: ReportData) {
        let progress = Progress {
            distinct: data.unique_states as u64,
            generated: data.total_states as u64,
            depth: data.max_depth as u64,
            took: data.duration,
        };
        self.last = Some(progress);

        if data.done {
            // stateright replays the traces to its results, for which steps must be possible.
            self.protocol.stop.store(false, Ordering::Relaxed);
        } else if !self.has_stopped && !(self.should_continue)(progress) {
            self.has_stopped = true;
            self.protocol.stop.store(true, Ordering::Relaxed);
        }
    }

    fn report_discoveries(
        &mut self,
        _model: &RaftModel,
        _discoveries: std::collections::BTreeMap<&'static str, ReportDiscovery<RaftModel>>,
    ) {
    }

    fn delay(&self) -> Duration {
        PROGRESS_INTERVAL
    }
}
