//! Items that earlier releases offered, in terms of [`Test`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use tribunal_checker::{JudgeError, Judgement};
use tribunal_history::report::FunctionCounts;
use tribunal_history::{Event, Report, Schedule};
use tribunal_workload::{Generator, Lane, RegisterSettings};
use tribunal_world_process::{System, SystemFile};

use crate::judge::{Checked, Observed, strongest};
use crate::outcome::ExitPolicy;
use crate::{Backend, CheckResult, Plan, Progress, RunError, SystemUnderTest, Test, sensitivity};

// Variants cannot be imported through a deprecated type alias.
pub use crate::plan::SystemUnderTest as Defendant;

#[doc(hidden)]
impl SystemUnderTest {
    pub fn title(&self) -> String {
        Backend::from(self.clone()).title()
    }

    pub fn program(&self) -> Option<&Path> {
        self.system().map(System::program)
    }

    pub fn disk_of(&self, own_disks: bool) -> &'static str {
        Backend::from(self.clone()).disk(own_disks)
    }

    #[deprecated(note = "use `disk_of`")]
    pub fn disk(&self) -> &'static str {
        self.disk_of(false)
    }

    pub fn is_running(&self) -> bool {
        self.system().is_some_and(System::is_running)
    }

    pub fn file(&self) -> Option<&SystemFile> {
        self.system()?.file()
    }

    fn system(&self) -> Option<&System> {
        match self {
            Self::Process(system) => Some(system),
            Self::Simulation(_) => None,
        }
    }
}

#[doc(hidden)]
impl Plan {
    pub fn lanes(&self) -> u32 {
        Test::from(self).client_count()
    }

    pub fn spares(&self) -> u16 {
        Test::from(self).spares()
    }

    pub fn shortens_logs(&self) -> bool {
        Test::from(self).shortens_logs()
    }

    pub fn nodes_max(&self) -> u32 {
        Test::from(self).nodes_max()
    }

    pub fn generator(&self, settings: &RegisterSettings, lane: Lane) -> Box<dyn Generator> {
        Test::from(self).generator(settings.clone(), lane)
    }

    pub fn kept_of(&self, number: u32) -> Option<BTreeSet<u32>> {
        Test::from(self).kept_of(number)
    }
}

/// A recorded history with its counts and its judgement.
pub struct Recording<'a> {
    /// The events: all of them, or those that are not part of operations.
    pub events: &'a [Event],
    /// True if `events` is the whole history.
    pub is_whole: bool,
    /// The counts of operations by function.
    pub counts: Vec<FunctionCounts>,
    /// The result of the checker.
    pub judgement: Result<Judgement, JudgeError>,
}

/// Former name of [`Recording`].
#[deprecated(note = "renamed to `Recording`")]
pub type Told<'a> = Recording<'a>;

impl<'a> Recording<'a> {
    /// Checks a history that is held in memory.
    pub fn whole(plan: &Plan, events: &'a [Event]) -> Self {
        let operations = tribunal_history::operation::pair(events).unwrap_or_default();
        Self {
            events,
            is_whole: true,
            counts: tribunal_reports::function_counts(&operations),
            judgement: tribunal_checker::judge(plan.workload.specification(), events, &plan.check),
        }
    }
}

/// Creates the report of a run.
pub fn report(
    plan: &Plan,
    dir: &Path,
    schedule: &Schedule,
    recorded: Recording<'_>,
    seen: &Observed,
    policy: &ExitPolicy,
) -> Report {
    let (test, events) = (Test::from(plan), recorded.events);
    let is_measured = test.measures_sensitivity() && recorded.is_whole;
    let valid = recorded.judgement.as_ref().ok().filter(|_| is_measured);
    let model = plan
        .check
        .consistency
        .unwrap_or_else(|| strongest(plan.workload.specification()));
    let result = CheckResult {
        sensitivity: valid.and_then(|judgement| sensitivity::property(judgement, events, plan.check.time)),
        ..CheckResult::of_checker(model, recorded.judgement)
    };
    let checked = Checked {
        events,
        counts: recorded.counts,
        results: vec![result],
    };
    test.report(dir, schedule, checked, seen, policy)
}

/// Runs `plan` on processes of `system`; see [`Test::run_processes`].
pub async fn run(
    plan: &Plan,
    system: &System,
    policy: &ExitPolicy,
    shown: &(impl Progress + ?Sized),
    interrupt: impl Future<Output = ()> + Send + 'static,
) -> Result<(Report, PathBuf), RunError> {
    let test = Test::from(
        &plan
            .clone()
            .with(plan.workload, SystemUnderTest::Process(system.clone())),
    );
    test.run_processes(policy, &crate::ProgressRef(shown), Box::pin(interrupt))
        .await
}
