//! Cuts the links of a partial partition, proves the effect, and records it as a fault.

use std::time::Duration;

use tribunal_history::fault::Injected;
use tribunal_history::{Fault, NemesisAction, NodeId, Select};
use tribunal_nemesis::links::CUT;
use tribunal_nemesis::{Effect, FaultError, NemesisRecorder as _, Target};

use crate::checks::partial_partitions::PartialPartition;
use crate::execution::recorder::Recorder;

/// A search for the effect may inspect the sockets of all nodes.
const EFFECT_INTERVAL: Duration = Duration::from_millis(250);

/// The one fault that cuts all the links of a partition. Without such links, it does nothing.
pub(super) struct CutLinks<'a, T> {
    target: &'a mut T,
    recorder: &'a Recorder,
    partition: &'a PartialPartition,
    step: u32,
    /// The sender and the receiver of each link.
    ends: Vec<NodeId>,
    effect: Effect,
    next_search: Duration,
}

/// The links are named by the nodes that it is applied to.
const FAULT: Fault = Fault::DirectedLink {
    from: Select::All,
    to: Select::All,
    effect: CUT,
};

impl<'a, T: Target> CutLinks<'a, T> {
    pub(crate) async fn start(
        target: &'a mut T,
        recorder: &'a Recorder,
        partition: &'a PartialPartition,
        step: u32,
    ) -> Result<Self, FaultError> {
        let links = Self {
            target,
            recorder,
            partition,
            step,
            ends: partition.cut.iter().flat_map(|(from, to)| [*from, *to]).collect(),
            effect: Effect::NotYet("it ended too soon".to_owned()),
            next_search: recorder.elapsed(),
        };
        if links.ends.is_empty() {
            return Ok(links);
        }

        links.record(NemesisAction::Start, "");
        if let Err(error) = links.target.start(&FAULT, &links.ends).await {
            links.record(NemesisAction::Error, &error.0);
            links.stop().await?;
            return Err(error);
        }
        Ok(links)
    }

    pub(crate) async fn look_for_effect(&mut self) {
        let now = self.recorder.elapsed();
        if self.ends.is_empty() || matches!(self.effect, Effect::Proved(_)) || now < self.next_search {
            return;
        }

        self.next_search = now + EFFECT_INTERVAL;
        self.effect = self.target.effect(&FAULT, &self.ends).await;
        if let Effect::Proved(proof) = &self.effect {
            self.record(NemesisAction::Effective, &format!("{}; {proof}", self.partition));
        }
    }

    /// Restores the links, and returns true if their cut has taken effect.
    pub(crate) async fn stop(self) -> Result<bool, FaultError> {
        if self.ends.is_empty() {
            return Ok(false);
        }

        if let Effect::NotYet(reason) = &self.effect {
            self.record(NemesisAction::NoEffect, reason);
        }
        self.record(NemesisAction::Stop, "");
        self.target.stop(&FAULT, &self.ends).await?;
        Ok(matches!(self.effect, Effect::Proved(_)))
    }

    fn record(&self, action: NemesisAction, detail: &str) {
        let outsiders = &self.partition.outsiders;
        self.recorder.nemesis(
            self.step,
            action,
            &Injected::PartialPartition.to_fault(),
            outsiders,
            detail,
        );
    }
}
