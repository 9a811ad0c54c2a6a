//! The functions that run a [`Plan`].

use std::path::PathBuf;
use std::time::Duration;

use tribunal_checker::online::Violation;
use tribunal_history::Report;
use tribunal_world_process::System;

use super::plan::{Plan, SystemUnderTest};
use crate::backend::Test;
use crate::execution::recorder::Counts;
use crate::execution::{Progress, Stage};
use crate::output::RunError;
use crate::verdict::outcome::ExitPolicy;

/// Runs `plan` on processes of `system`; see [`Test::run_processes`].
pub async fn run(
    plan: &Plan,
    system: &System,
    policy: &ExitPolicy,
    progress: &(impl Progress + ?Sized),
    interrupt: impl Future<Output = ()> + Send + 'static,
) -> Result<(Report, PathBuf), RunError> {
    let test = Test::from(&Plan {
        defendant: SystemUnderTest::Process(system.clone()),
        ..plan.clone()
    });
    test.run_processes(policy, &ProgressRef(progress), Box::pin(interrupt))
        .await
}

#[doc(hidden)]
pub mod record {
    use std::path::Path;

    use anyhow::Context as _;
    use tribunal_history::{Schedule, SimulatedPlan};

    use super::{Plan, Test};

    pub fn of(plan: &Plan, schedule: &Schedule) -> Option<SimulatedPlan> {
        plan.simulated()?.to_replay_record(&Test::from(plan).spec, schedule)
    }

    pub fn apply(record: &SimulatedPlan, plan: &mut Plan) -> anyhow::Result<()> {
        *plan = plan_of(&Test::from(&*plan).replaying(record)?)?;
        Ok(())
    }

    pub fn load_plan(dir: &Path) -> anyhow::Result<Plan> {
        plan_of(&crate::backend::simulation::record::load_test(dir)?)
    }

    fn plan_of(test: &Test) -> anyhow::Result<Plan> {
        test.to_plan()
            .context("the record has parts that a plan cannot describe")
    }
}

#[doc(hidden)]
pub mod simulated {
    use std::sync::atomic::AtomicBool;

    use tribunal_world_simulation::Heard;

    use super::{Duration, ExitPolicy, PathBuf, Plan, Progress, ProgressRef, Report, RunError};
    pub use crate::backend::simulation::run::{InMemoryRun as Looked, SimulationResult as Ended};
    use crate::backend::simulation::run::{RunOptions, run_in_memory, run_test, run_with_observer};

    pub fn run(
        plan: &Plan,
        policy: &ExitPolicy,
        progress: &(impl Progress + ?Sized),
        interrupted: &AtomicBool,
        keep_trace: bool,
    ) -> Result<(Report, PathBuf, Ended), RunError> {
        run_test(&plan.into(), policy, &ProgressRef(progress), interrupted, keep_trace)
    }

    pub fn look(
        plan: &Plan,
        policy: &ExitPolicy,
        progress: &(impl Progress + ?Sized),
        interrupted: &AtomicBool,
        keep_trace: bool,
    ) -> Looked {
        let progress = ProgressRef(progress);
        let mut options = RunOptions::new(interrupted);
        options.progress = &progress;
        options.keep_trace = keep_trace;
        run_in_memory(&plan.into(), policy, options)
    }

    pub fn look_until_found(plan: &Plan, property: &str, interrupted: &AtomicBool) -> Looked {
        let options = RunOptions::until_violated(property, interrupted);
        run_in_memory(&plan.into(), &ExitPolicy::default(), options)
    }

    pub fn look_reseeded(plan: &Plan, property: &str, reseed: (Duration, u64), interrupted: &AtomicBool) -> Looked {
        let mut options = RunOptions::until_violated(property, interrupted);
        options.reseed = Some(reseed);
        run_in_memory(&plan.into(), &ExitPolicy::default(), options)
    }

    pub fn hear(plan: &Plan, interrupted: &AtomicBool, heard: Heard) -> Ended {
        run_with_observer(&plan.into(), interrupted, heard)
    }
}

/// Makes a trait object of a reference whose target may be unsized.
struct ProgressRef<'a, P: ?Sized>(&'a P);

impl<P: Progress + ?Sized> Progress for ProgressRef<'_, P> {
    fn notice(&self, line: &str) {
        self.0.notice(line);
    }

    fn stage(&self, stage: Stage) {
        self.0.stage(stage);
    }

    fn counts(&self, elapsed: Duration, counts: &Counts) {
        self.0.counts(elapsed, counts);
    }

    fn violated(&self, violation: &Violation) {
        self.0.violated(violation);
    }

    fn narrowed(&self, elapsed: Duration, request: usize, of: usize) {
        self.0.narrowed(elapsed, request, of);
    }
}
