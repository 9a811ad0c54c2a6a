//! The phases of a run on a started cluster: clients, faults, triggers and the recorder.

pub(crate) mod built_in_client;
pub(crate) mod bursts;
pub(crate) mod fail_fast;
pub(crate) mod fault_target;
pub mod first_requests;
pub(crate) mod forecast;
pub mod inspection;
pub(crate) mod phases;
mod progress;
mod rate_limit;
pub mod recorder;
pub(crate) mod timing;
pub mod tour;
pub mod triggers;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tribunal_checker::Consistency;
use tribunal_history::Schedule;
use tribunal_world_process::ToolEnv;
use tribunal_world_process::logs::LogFeed;

pub use self::progress::{Progress, Quiet, Stage};
use self::triggers::CrashPointHistory;
use crate::checks::load::MachineLoad;
use crate::checks::servers;
use crate::config::Check;
use crate::config::spec::RunSpec;
use crate::execution::built_in_client::ActiveClient;
use crate::execution::recorder::Recorder;
use crate::output::run_dir::RunDir;

/// A run in real time, from the creation of its directory to its checks.
#[derive(Clone, Copy)]
pub struct ActiveRun<'a> {
    pub spec: &'a RunSpec,
    pub env: &'a ToolEnv,
    pub dir: &'a RunDir,
    pub schedule: &'a Schedule,
    pub recorder: &'a Recorder,
    pub logs: &'a LogFeed,
    pub load: &'a MachineLoad,
    pub built_in: Option<&'a ActiveClient>,
    /// The crash points that related tests have tried.
    pub crash_points: Option<&'a CrashPointHistory>,
    /// Ends the run early when set.
    pub stop: &'a Arc<AtomicBool>,
    /// Ends the faults and the workload when set. Unless `stop` is set too, the final reads still happen.
    pub ends_workload: &'a Arc<AtomicBool>,
    pub progress: &'a dyn Progress,
}

impl ActiveRun<'_> {
    /// Returns true if the run ends before its time.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.stop.load(Ordering::SeqCst) || self.ends_workload.load(Ordering::SeqCst)
    }

    /// Returns the model to check, as far as it is known; `None` for the strongest one.
    pub(crate) fn consistency(&self) -> Option<Consistency> {
        let own = self.spec.checks.model();
        own.or_else(|| Consistency::named(self.built_in?.client.setup()?.consistency?))
    }

    /// Returns the run with the model and the functions that its server has, once the built-in client is set up.
    pub(crate) fn refined_spec(&self) -> RunSpec {
        let profile = self.built_in.and_then(|active| active.client.profile());
        profile.map_or_else(
            || self.spec.clone(),
            |profile| self.spec.with_server_profile(profile, self.server_checks()),
        )
    }

    /// Returns the checks that the server adds, once the built-in client is set up.
    pub(crate) fn server_checks(&self) -> Vec<Arc<dyn Check>> {
        let profile = self.built_in.and_then(|active| active.client.profile());
        profile.map_or_else(Vec::new, |profile| servers::checks(self.spec, profile))
    }

    /// Shows what the built-in client has to tell the user after its setup.
    pub(crate) fn announce_setup(&self) {
        let profile = self.built_in.and_then(|active| active.client.profile());
        for line in profile.iter().flat_map(|profile| &profile.notices) {
            self.progress.notice(line);
        }
    }
}
