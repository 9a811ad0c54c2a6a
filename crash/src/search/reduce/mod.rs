//! Confirms a failing crash state, and reduces it to the smallest one that fails in the same way.
//!
//! Each excuse covers one symptom. Absent peers explain an outage, a short wait a timeout, and an old connection a protocol
//! error. Nothing explains wrong data, even if it shows only once.

#[cfg(test)]
mod tests;

use std::time::Instant;

use tribunal_world_process::disk::model::{Fate, Level};

use crate::failed_state::FailedState;
use crate::recording::CrashState;
use crate::symptom::BREAKS_PROTOCOL;

/// The nodes on which states are tried.
pub(super) trait Recoveries {
    /// Tries a state with a new client, and returns the failure if there is one.
    async fn retry(&mut self, state: CrashState, patience: Patience) -> anyhow::Result<Option<FailedState>>;
}

/// The time that each stage of a recovery may take.
#[derive(Clone, Copy)]
pub(super) enum Patience {
    /// A few times as long as earlier recoveries have needed.
    Short,
    /// The liveness bound.
    Full,
}

/// The circumstances of a failure that are not the store's fault.
#[derive(Clone, Copy, Default)]
pub(super) struct Doubts {
    /// True if the store has neither promised nor shown that the nodes which started first can serve alone.
    pub may_need_peers: bool,
    pub had_old_client: bool,
    /// True if the recovery had less time than the liveness bound.
    pub was_hurried: bool,
}

pub(super) enum Confirmation {
    Repeated(FailedState),
    /// The state has also recovered once, so it cannot be reduced.
    Intermittent(FailedState),
    /// The nodes only refuse to run without all of their peers.
    NeedsPeers,
    /// The state recovers with more time or a new client.
    Transient,
    Undecided(String),
}

/// Tries a failing state again, without the circumstances that could excuse it.
pub(super) async fn confirm(
    recoveries: &mut impl Recoveries,
    mut failed: FailedState,
    mut doubts: Doubts,
) -> anyhow::Result<Confirmation> {
    if failed.symptom.is_outage && doubts.may_need_peers && !failed.state.order.rest.is_empty() {
        let together = CrashState {
            order: failed.state.order.all_at_once(),
            ..failed.state.clone()
        };
        match recoveries.retry(together, Patience::Full).await? {
            None => return Ok(Confirmation::NeedsPeers),
            Some(other) if other.symptom.is_outage => {}
            Some(worse) => {
                failed = worse;
                doubts = Doubts::default();
            }
        }
    }

    // Replicas that differ may have been catching up, unless they have had all their time.
    let symptom = &failed.symptom;
    let may_be_slow = symptom.is_timeout && (symptom.is_outage || doubts.was_hurried || symptom.starvation.is_some());
    let may_be_transient = may_be_slow || doubts.had_old_client && symptom.kind == BREAKS_PROTOCOL;
    match recoveries.retry(failed.state.clone(), Patience::Full).await? {
        Some(again) if may_be_transient => failed = again,
        Some(_) => {}
        None if may_be_transient => return Ok(Confirmation::Transient),
        None => return Ok(Confirmation::Intermittent(failed)),
    }

    Ok(match failed.symptom.inconclusive_reason() {
        Some(reason) => Confirmation::Undecided(reason),
        None => Confirmation::Repeated(failed),
    })
}

/// The search for a smaller state. Each step returns a state that has failed, at worst the one that it was given.
pub(super) struct Reduction<'a, R> {
    recoveries: &'a mut R,
    deadline: Instant,
}

impl<'a, R: Recoveries> Reduction<'a, R> {
    pub(crate) fn new(recoveries: &'a mut R, deadline: Instant) -> Self {
        Self { recoveries, deadline }
    }

    fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }

    /// Keeps on the disks whatever the failure does not need to lose.
    pub(crate) async fn reduce_loss(&mut self, mut failed: FailedState) -> anyhow::Result<FailedState> {
        failed = self.narrow_to_one_node(failed).await?;

        // A state that a common file system can produce is worth more than a smaller one that it cannot.
        if !failed.is_possible_on_ext4() {
            failed = self.minimize_data_loss(failed, Level::Posix).await?;
        }
        if !failed.is_possible_on_ext4()
            && failed
                .state
                .recording
                .origin
                .as_ref()
                .is_none_or(CrashState::is_possible_on_ext4)
        {
            failed = self
                .replace_if_same_failure(failed.state.closest_ext4_state(), failed)
                .await?;
        }
        if failed.is_possible_on_ext4() {
            failed = self.minimize_data_loss(failed, Level::Ext4).await?;
        }

        Ok(failed)
    }

    /// Spares the nodes whose losses the failure does not need. If it needs only one, the crash is aimed at that node.
    async fn narrow_to_one_node(&mut self, mut failed: FailedState) -> anyhow::Result<FailedState> {
        let disks = failed.state.disks();
        for (node, _, loss) in disks.iter().skip(1) {
            let mut spared = failed.state.clone();
            spared.others.remove(node);
            match loss.is_empty() {
                true => failed.state = spared,
                false if self.has_time() => failed = self.replace_if_same_failure(spared, failed).await?,
                false => {}
            }
        }

        if let Some((node, _, loss)) = disks
            .into_iter()
            .find(|(node, ..)| failed.state.others.keys().eq([node]))
        {
            let aimed = CrashState {
                node,
                others: [].into(),
                ..failed.state.with_loss(loss)
            };
            failed = self.replace_if_same_failure(aimed, failed).await?;
        }
        Ok(failed)
    }

    /// Keeps ever smaller parts of the loss on the disk, as long as the state still fails in the same way. Then loses
    /// torn writes completely, which is easier to follow.
    async fn minimize_data_loss(&mut self, mut failed: FailedState, level: Level) -> anyhow::Result<FailedState> {
        let model = failed.state.target_disk_model();
        let mut size = failed.state.loss.len();
        let mut tried = Vec::new();
        while size > 0 {
            let indexes = Vec::from_iter(failed.state.loss.keys().copied());
            for kept in indexes.chunks(size) {
                let mut loss = failed.state.loss.clone();
                loss.retain(|index, _| !kept.contains(index));
                let loss = model.unsynced().restrict(level, &loss);
                if self.has_time() && loss.len() < failed.state.loss.len() && !tried.contains(&loss) {
                    tried.push(loss.clone());
                    failed = self
                        .replace_if_same_failure(failed.state.with_loss(loss), failed)
                        .await?;
                }
            }
            size = if size == 1 {
                0
            } else {
                size.min(failed.state.loss.len()).div_ceil(2)
            };
        }
        let whole = failed.state.loss.keys().map(|index| (*index, Fate::Lost)).collect();
        let whole = model.unsynced().restrict(level, &whole);
        if self.has_time() && whole != failed.state.loss && whole.len() == failed.state.loss.len() {
            failed = self
                .replace_if_same_failure(failed.state.with_loss(whole), failed)
                .await?;
        }
        Ok(failed)
    }

    /// Bisects for an earlier position at which the same loss fails. The last operation before the crash is then one that
    /// the failure needs, and the explanation can name it.
    pub(crate) async fn bisect_crash_position(&mut self, mut failed: FailedState) -> anyhow::Result<FailedState> {
        let level = if failed.is_possible_on_ext4() {
            Level::Ext4
        } else {
            Level::Posix
        };
        let mut first = 0;
        while first < failed.state.position && !failed.state.loss.is_empty() && self.has_time() {
            let middle = first.midpoint(failed.state.position);
            let other = match failed.state.at_earlier_position(middle, level) {
                Some(state) => self.recoveries.retry(state, Patience::Short).await?,
                None => None,
            };
            match other.filter(|other| {
                other.is_same_failure(&failed) && other.causal_conditions().is_subset(&failed.conditions)
            }) {
                Some(other) => failed = other,
                None => first = middle + 1,
            }
        }
        Ok(failed)
    }

    /// Returns the failure of `state` if it is like `failed`, and otherwise `failed`.
    async fn replace_if_same_failure(&mut self, state: CrashState, failed: FailedState) -> anyhow::Result<FailedState> {
        let other = self.recoveries.retry(state, Patience::Short).await?;
        Ok(other.filter(|other| other.is_same_failure(&failed)).unwrap_or(failed))
    }
}
