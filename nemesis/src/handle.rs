//! The life cycle of every fault: start it, prove its effect, undo it, and record each of these.
//!
//! ```text
//! let pause = nemesis.inject(PlacedFault::on(PAUSE, &[leader]), &watch).await?;   Start, Effective
//! …
//! nemesis.undo(&pause).await?;                                                    Stop
//! ```
//!
//! [`Target::start`] needs a [`Permit`], which only this module can create, so no fault bypasses it. The [`Nemesis`] knows
//! each fault from before its start, so [`Nemesis::undo_all`] also undoes one that started in part, or whose caller has
//! returned early or was dropped. Every call to the target has a timeout, so a target that hangs cannot hang a run.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tribunal_env::{AsyncRuntime as _, Env};
use tribunal_history::fault::{FaultRole, Injected};
use tribunal_history::{Fault, NemesisAction, NodeId, Select};

use crate::resolve::with_target;
use crate::target::{Effect, FaultError, NemesisRecorder, Target};
use crate::wait::{Waited, Watch};

/// Timeout for a call to the target, far longer than a process takes to start.
const TARGET_TIMEOUT: Duration = Duration::from_secs(20);

/// The time for which [`Nemesis::inject`] waits for proof.
const PROOF_WITHIN: Duration = Duration::from_secs(20);

/// Shows a [`Target`] that a [`Nemesis`] starts the fault.
#[derive(Clone, Copy, Debug)]
pub struct Permit(());

/// A fault with the nodes that it hits, and the way in which the history shows it.
#[derive(Clone, Debug)]
pub struct PlacedFault {
    fault: Fault,
    nodes: Vec<NodeId>,
    role: FaultRole,
    step: Option<u32>,
    cause: String,
    shown: Option<(Fault, Vec<NodeId>)>,
}

impl PlacedFault {
    /// Aims `fault` at `nodes`, whatever target it names itself. It counts as a fault of the run.
    pub fn on(fault: Fault, nodes: &[NodeId]) -> Self {
        let select = Select::Nodes { nodes: nodes.to_vec() };
        Self::new(with_target(fault, select), nodes.to_vec())
    }

    /// Creates a fault whose own target, such as the leader, has been resolved to `nodes`.
    pub fn new(fault: Fault, nodes: Vec<NodeId>) -> Self {
        Self {
            fault,
            nodes,
            role: FaultRole::Whole,
            step: None,
            cause: String::new(),
            shown: None,
        }
    }

    /// Records the fault as a probe of the quorum, which does not count as a fault of the run.
    #[must_use]
    pub fn in_probe(self) -> Self {
        let nodes = self.nodes.clone();
        Self {
            role: FaultRole::QuorumProbe,
            ..self.shown_as(Injected::QuorumProbe, nodes)
        }
    }

    /// Records the fault under another name, and on other nodes.
    #[must_use]
    pub fn shown_as(self, name: Injected<'_>, nodes: Vec<NodeId>) -> Self {
        let shown = Some((name.to_fault(), nodes));
        Self { shown, ..self }
    }

    /// Records the reason for the fault with its start and its proof.
    #[must_use]
    pub fn because(self, cause: impl Into<String>) -> Self {
        let cause = cause.into();
        Self { cause, ..self }
    }

    pub(crate) fn in_step(self, step: u32) -> Self {
        let step = Some(step);
        Self { step, ..self }
    }
}

/// A fault that has been started. Clones refer to the same fault.
#[derive(Clone, Debug)]
pub struct FaultHandle(Rc<StartedFault>);

#[derive(Debug)]
struct StartedFault {
    placed: PlacedFault,
    step: u32,
    effect: RefCell<Effect>,
    /// True once the history says that it failed or had no effect.
    is_given_up: Cell<bool>,
}

impl FaultHandle {
    /// Returns the fault.
    pub fn fault(&self) -> &Fault {
        &self.0.placed.fault
    }

    /// Returns the nodes that it hits.
    pub fn nodes(&self) -> &[NodeId] {
        &self.0.placed.nodes
    }

    /// Returns the proof of its effect, or the reason why the last look has found none.
    pub fn effect(&self) -> Effect {
        self.0.effect.borrow().clone()
    }

    /// Returns true if its effect has been proved.
    pub fn is_proved(&self) -> bool {
        matches!(*self.0.effect.borrow(), Effect::Proved(_))
    }

    /// Notes why nothing can prove the effect now.
    pub(crate) fn set_unproved(&self, reason: String) {
        self.0.effect.replace(Effect::NotYet(reason));
    }
}

/// A fault that could not be started. It may have been applied in part, so it must be undone like any other.
#[derive(Debug)]
pub struct StartError {
    /// The fault.
    pub handle: FaultHandle,
    /// The reason.
    pub error: FaultError,
}

impl From<StartError> for FaultError {
    fn from(failed: StartError) -> Self {
        failed.error
    }
}

/// Starts, proves, undoes and records the faults on a target.
pub struct Nemesis<E, T> {
    env: E,
    /// The cluster, for questions such as which node leads.
    pub target: T,
    recorder: Box<dyn NemesisRecorder>,
    /// The faults that have not been undone, in the order of their starts.
    active: Vec<FaultHandle>,
}

impl<E: Env, T: Target> Nemesis<E, T> {
    /// Creates a nemesis. With `()` as its recorder, it records nothing.
    pub fn new(env: E, target: T, recorder: impl NemesisRecorder) -> Self {
        Self {
            env,
            target,
            recorder: Box::new(recorder),
            active: Vec::new(),
        }
    }

    /// Starts a fault, and waits for the proof of its effect.
    ///
    /// # Errors
    /// Returns the reason if it could not be started or proved. It has then been undone.
    pub async fn inject(&mut self, placed: PlacedFault, watch: &Watch<'_, E>) -> Result<FaultHandle, FaultError> {
        let (handle, error) = match self.start(placed).await {
            Err(StartError { handle, error }) => (handle, error),
            Ok(handle) => match self.prove(&handle, watch, PROOF_WITHIN).await {
                Waited::Met(()) => return Ok(handle),
                Waited::Missed(reason) => (handle, FaultError(reason)),
                Waited::Blind => (handle, FaultError("the run ended before it took effect".to_owned())),
            },
        };
        self.undo(&handle).await.and(Err(error))
    }

    /// Starts a fault without waiting for proof, which some faults get only from the traffic that follows.
    ///
    /// # Errors
    /// Returns the reason if the target has rejected the fault, or has not started it in time.
    pub async fn start(&mut self, placed: PlacedFault) -> Result<FaultHandle, StartError> {
        let handle = FaultHandle(Rc::new(StartedFault {
            step: placed.step.unwrap_or_else(|| self.recorder.new_step(placed.role)),
            placed,
            effect: RefCell::new(Effect::NotYet("it ended too soon".to_owned())),
            is_given_up: Cell::new(false),
        }));
        self.active.push(handle.clone());
        self.record(&handle, NemesisAction::Start, &handle.0.placed.cause);

        let limit = self.fault_timeout();
        let started = self.target.start(handle.fault(), handle.nodes(), Permit(()));
        let Err(error) = with_timeout::<E>(limit, "starting the fault", started).await else {
            return Ok(handle);
        };
        handle.0.is_given_up.set(true);
        handle.set_unproved(error.0.clone());
        self.record(&handle, NemesisAction::Error, &error.0);
        Err(StartError { handle, error })
    }

    /// Waits for the proof of a fault's effect. A miss has the reason why there is none.
    pub async fn prove(&mut self, handle: &FaultHandle, watch: &Watch<'_, E>, bound: Duration) -> Waited<(), String> {
        let look = async || self.look_for_proof(handle).await.into_result();
        watch.retry(bound, look).await
    }

    /// Looks for proof once, unless the fault has some.
    pub async fn look_for_proof(&mut self, handle: &FaultHandle) -> Effect {
        if handle.is_proved() || handle.0.is_given_up.get() {
            return handle.effect();
        }

        let looked = E::Runtime::timeout(TARGET_TIMEOUT, self.target.effect(handle.fault(), handle.nodes())).await;
        let cause = &handle.0.placed.cause;
        let effect = match looked {
            Ok(Effect::Proved(proof)) if !cause.is_empty() => Effect::Proved(format!("{cause}: {proof}")),
            Ok(effect) => effect,
            Err(_) => Effect::NotYet(timeout_message("looking for proof", TARGET_TIMEOUT)),
        };
        if let Effect::Proved(proof) = &effect {
            self.record(handle, NemesisAction::Effective, proof);
        }
        handle.0.effect.replace(effect.clone());
        effect
    }

    /// Undoes a fault, unless that has been done.
    ///
    /// # Errors
    /// Returns an error if that has failed. It has then tried to heal the whole cluster instead.
    pub async fn undo(&mut self, handle: &FaultHandle) -> Result<(), FaultError> {
        let Some(index) = self.active.iter().position(|other| Rc::ptr_eq(&other.0, &handle.0)) else {
            return Ok(());
        };
        if let Effect::NotYet(reason) = handle.effect()
            && !handle.0.is_given_up.replace(true)
        {
            self.record(handle, NemesisAction::NoEffect, &reason);
        }

        // The record of a fault covers all the time in which it may have acted. That of a probe covers only the time in
        // which it certainly did, or an acknowledgment that follows its end would seem to lack a quorum.
        let is_probe = handle.0.placed.role == FaultRole::QuorumProbe;
        if is_probe {
            self.record(handle, NemesisAction::Stop, "");
        }

        let limit = self.fault_timeout();
        let stopped = self.target.stop(handle.fault(), handle.nodes());
        let stopped = with_timeout::<E>(limit, "stopping the fault", stopped).await;
        let mut detail = String::new();
        if let Err(error) = &stopped {
            detail = match self.heal_target().await {
                Ok(()) => format!("{error}; everything was healed instead"),
                Err(heal_error) => format!("{error}; healing failed too: {heal_error}"),
            };
            self.record(handle, NemesisAction::Error, &detail);
        }

        // Only now, so that `undo_all` finishes the work if this future is dropped.
        self.active.remove(index);
        if !is_probe {
            self.record(handle, NemesisAction::Stop, &detail);
        }
        stopped
    }

    /// Undoes the faults that are still active, the latest first.
    ///
    /// # Errors
    /// Returns the first error, after it has tried all of them.
    pub async fn undo_all(&mut self) -> Result<(), FaultError> {
        let mut result = Ok(());
        while let Some(handle) = self.active.last().cloned() {
            result = result.and(self.undo(&handle).await);
        }
        result
    }

    /// Undoes everything at once, and restarts the nodes that have exited.
    ///
    /// # Errors
    /// Returns an error if an effect may remain.
    pub async fn heal(&mut self) -> Result<(), FaultError> {
        let healed = self.heal_target().await;
        for handle in std::mem::take(&mut self.active) {
            self.record(&handle, NemesisAction::Stop, "");
        }
        healed
    }

    /// Returns the latest fault of this form that has not been undone.
    pub fn find(&self, fault: &Fault, nodes: &[NodeId]) -> Option<FaultHandle> {
        let mut active = self.active.iter();
        active
            .rfind(|one| one.fault() == fault && one.nodes() == nodes)
            .cloned()
    }

    pub(crate) fn env(&self) -> &E {
        &self.env
    }

    /// Returns the recorder, for the steps of a schedule that start no fault themselves.
    pub(crate) fn recorder(&self) -> &dyn NemesisRecorder {
        &*self.recorder
    }

    async fn heal_target(&mut self) -> Result<(), FaultError> {
        let limit = self.fault_timeout().saturating_add(self.target.settles_within());
        with_timeout::<E>(limit, "healing", self.target.heal()).await
    }

    /// Returns the timeout for starting or stopping a fault. It exceeds the target's own, whose error says more.
    fn fault_timeout(&self) -> Duration {
        TARGET_TIMEOUT.max(self.target.fault_timeout().saturating_add(Duration::from_secs(2)))
    }

    fn record(&self, handle: &FaultHandle, action: NemesisAction, detail: &str) {
        let (fault, nodes) = match &handle.0.placed.shown {
            Some((fault, nodes)) => (fault, &nodes[..]),
            None => (handle.fault(), handle.nodes()),
        };
        self.recorder.nemesis(handle.0.step, action, fault, nodes, detail);
    }
}

async fn with_timeout<E: Env>(
    limit: Duration,
    what: &str,
    action: impl Future<Output = Result<(), FaultError>> + Send,
) -> Result<(), FaultError> {
    let ended = E::Runtime::timeout(limit, action).await;
    ended.unwrap_or_else(|_| Err(FaultError(timeout_message(what, limit))))
}

fn timeout_message(what: &str, limit: Duration) -> String {
    format!("{what} took longer than {} s", limit.as_secs())
}
