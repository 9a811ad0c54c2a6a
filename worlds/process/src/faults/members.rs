//! Membership changes through the `add` and `remove` commands or requests of a system file.
//!
//! Changes run one at a time, in the background, beside other faults. A change that has not begun when its time is over
//! is abandoned. Once a command has run, the change may have taken effect whatever the command returned, so it is
//! repeated until it is certain, and the heal waits for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::Value;
use tribunal_history::{FaultKind, MemberId, NodeId};
use tribunal_nemesis::{Effect, FaultError};
use tribunal_world::operator::RemovalPermit;

use super::admin::{MEMBERS_MIN, removal_permit};
use crate::clients::declared::member_request;
use crate::lifecycle::supervisor::Supervisor;
use crate::observation::monitor::Monitor;
use crate::observation::probes::Probe;
use crate::support::status_fields::item_to_text;
use crate::support::{fault_error, lock};
use crate::system::declared::function::{ADD_MEMBER, LIST_MEMBERS, REMOVE_MEMBER};
use crate::system::file::{MembershipCommands, SystemFile};
use crate::system::template::Template;

/// Time within which a change that has begun must complete after all other faults have ended.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of one declared request. Unlike a command, it starts no program.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between attempts, and between checks for a condition.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a removed node keeps running, if the system claims to tolerate that. It outlasts most election timeouts.
const REMOVED_RUNS_FOR: Duration = Duration::from_secs(2);

/// The changes of one cluster.
#[derive(Debug, Default)]
pub(super) struct MemberChanges {
    all: Mutex<Vec<Arc<MemberChange>>>,
    /// Held by the change whose turn it is.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug)]
struct MemberChange {
    kind: FaultKind,
    node: NodeId,
    is_abandoned: AtomicBool,
    is_over: AtomicBool,
    effect: Mutex<Effect>,
}

impl MemberChanges {
    /// Starts a change in the background.
    pub(super) fn start(&self, monitor: &Arc<Monitor>, kind: FaultKind, node: NodeId) {
        let change = Arc::new(MemberChange {
            kind,
            node,
            is_abandoned: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            effect: Mutex::new(Effect::NotYet("an earlier change is still in progress".to_owned())),
        });
        {
            let mut all = lock(&self.all);
            all.retain(|change| !change.is_over.load(Ordering::SeqCst));
            all.push(Arc::clone(&change));
        }
        monitor.supervisor.layout.membership.set_changing(node, true);
        let harness = &monitor.supervisor.harness;
        let monitor = Arc::clone(monitor);
        let turn = Arc::clone(&self.turn);
        harness.spawn("a membership change", async move {
            let _turn = turn.lock().await;
            let layout = &monitor.supervisor.layout;
            if let Some(file) = layout.system_file()
                && let Some(commands) = &file.membership
            {
                let task = ChangeTask {
                    monitor: &monitor,
                    supervisor: &monitor.supervisor,
                    file,
                    commands,
                    change: &change,
                };
                let effect = task
                    .run()
                    .await
                    .map_or_else(|error| Effect::NotYet(error.0), Effect::Proved);
                *lock(&change.effect) = effect;
            }
            layout.membership.set_changing(node, false);
            change.is_over.store(true, Ordering::SeqCst);
        });
    }

    /// Returns the effect of the latest change.
    pub(super) fn latest_effect(&self) -> Effect {
        let latest = lock(&self.all).last().map(|change| lock(&change.effect).clone());
        latest.unwrap_or_else(|| Effect::NotYet("no change was requested".to_owned()))
    }

    /// Abandons the changes that have not begun.
    pub(super) fn abandon_queued(&self) {
        for change in lock(&self.all).iter() {
            change.is_abandoned.store(true, Ordering::SeqCst);
        }
    }

    /// Waits for the changes that have begun.
    pub(super) async fn wait_until_idle(&self) -> Result<(), FaultError> {
        self.abandon_queued();
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let is_open = |change: &&Arc<MemberChange>| !change.is_over.load(Ordering::SeqCst);
        loop {
            let Some(change) = lock(&self.all).iter().find(is_open).cloned() else {
                return Ok(());
            };
            if Instant::now() > deadline {
                let (Effect::NotYet(reason) | Effect::Proved(reason)) = lock(&change.effect).clone();
                let MemberChange { kind, node, .. } = *change;
                return Err(FaultError(format!(
                    "{kind} of {node} did not complete within {SETTLE_TIMEOUT:?}: {reason}"
                )));
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// A change whose turn it is. Its errors are the reasons why it had no effect.
struct ChangeTask<'a> {
    monitor: &'a Monitor,
    supervisor: &'a Supervisor,
    file: &'a SystemFile,
    commands: &'a MembershipCommands,
    change: &'a MemberChange,
}

impl ChangeTask<'_> {
    async fn run(&self) -> Result<String, FaultError> {
        let MemberChange { kind, node, .. } = *self.change;
        let members = self.supervisor.layout.membership.members();
        if members.contains_key(&node) == (kind == FaultKind::MemberGrow) {
            return Err(FaultError(format!(
                "an earlier change has already added or removed {node}"
            )));
        }
        let fewest = usize::from(self.supervisor.layout.config.nodes.min(MEMBERS_MIN));
        if kind == FaultKind::MemberShrink && members.len() <= fewest {
            return Err(FaultError(format!("the cluster has only {} members", members.len())));
        }
        // An addition needs a quorum of the same nodes as a removal does: the members other than this one.
        loop {
            match removal_permit(self.supervisor, node) {
                RemovalPermit::Never(reason) => return Err(FaultError(reason)),
                RemovalPermit::Later(reason) if self.change.is_abandoned.load(Ordering::SeqCst) => {
                    return Err(FaultError(reason));
                }
                RemovalPermit::Later(_) if self.may_disturb() => break,
                RemovalPermit::Later(reason) => self.wait_to_retry(reason).await?,
                RemovalPermit::Now if self.change.is_abandoned.load(Ordering::SeqCst) => {
                    return Err(fault_error("its time was over before it could begin"));
                }
                RemovalPermit::Now => break,
            }
        }
        Ok(match kind {
            FaultKind::MemberGrow => self.add_member().await?,
            FaultKind::MemberShrink => self.remove_member().await?,
            _ => format!("{}; then {}", self.remove_member().await?, self.add_member().await?),
        })
    }

    fn may_disturb(&self) -> bool {
        self.supervisor.layout.config.disturbs_member_changes
    }

    async fn remove_member(&self) -> Result<String, FaultError> {
        let supervisor = self.supervisor;
        let node = self.change.node;
        supervisor.lock().node(node).is_leaving = true;
        let proof = self
            .run_until_confirmed(REMOVE_MEMBER, &self.commands.remove, false)
            .await?;
        supervisor.layout.membership.remove(node);
        if self.may_disturb() {
            tokio::time::sleep(REMOVED_RUNS_FOR).await;
        }
        while let Err(error) = supervisor.wipe(node).await {
            self.wait_to_retry(error.to_string()).await?;
        }
        Ok(proof)
    }

    async fn add_member(&self) -> Result<String, FaultError> {
        let supervisor = self.supervisor;
        let node = self.change.node;
        if self.commands.start_first {
            self.start_node().await?;
        }
        let proof = self.run_until_confirmed(ADD_MEMBER, &self.commands.add, true).await?;
        if !self.commands.start_first {
            self.start_node().await?;
        }
        if self.may_disturb() {
            supervisor.kill(&[node]).await.map_err(fault_error)?;
            supervisor.start_new_member(node).map_err(fault_error)?;
        }
        supervisor.layout.membership.add(node, MemberId::default());
        supervisor.layout.membership.promote(node);
        Ok(proof)
    }

    /// Starts the node with an empty data directory, and waits until it is ready or has exited. Faults do not hit it
    /// meanwhile, because few stores promise that a first start can be interrupted.
    async fn start_node(&self) -> Result<(), FaultError> {
        let supervisor = self.supervisor;
        let node = self.change.node;
        loop {
            let started = self
                .monitor
                .probes
                .commands
                .prepare_node(self.file, node)
                .await
                .and_then(|()| supervisor.start_new_member(node));
            let Err(error) = started else { break };
            self.wait_to_retry(error.to_string()).await?;
            supervisor.wipe(node).await.map_err(fault_error)?;
        }
        while supervisor
            .lock()
            .node(node)
            .process()
            .is_some_and(|process| !process.is_ready)
        {
            // A crash test has no monitor that would notice it.
            if self.monitor.probes.run(self.file, Probe::Ready, node).await.is_ok() {
                supervisor.set_ready(&mut supervisor.lock(), node);
                break;
            }
            self.wait_to_retry(format!("{node} was started and is not ready yet"))
                .await?;
        }
        Ok(())
    }

    /// Runs a command until it is certain whether the node `is_member`, and returns the proof.
    async fn run_until_confirmed(&self, name: &str, command: &Template, is_member: bool) -> Result<String, FaultError> {
        let node = self.change.node;
        let key = name.rsplit('.').next().unwrap_or(name);
        let mut has_succeeded = false;
        let mut attempt = 0;
        loop {
            let mut reason = format!("`{key}` succeeded, but `list` does not show the change");
            if !has_succeeded {
                match self.run_on_other_member(name, command, attempt).await {
                    Ok(_) => has_succeeded = true,
                    Err(error) => reason = format!("`{key}`: {error}"),
                }
            }
            match &self.commands.list {
                None if has_succeeded => return Ok(format!("`{key}` succeeded for {node}")),
                None => {}
                Some(list) => match self.run_on_other_member(LIST_MEMBERS, list, attempt).await {
                    // An empty list proves nothing.
                    Ok(output) if !output.is_empty() && self.is_node_listed(&output) == is_member => {
                        let verb = if is_member { "has" } else { "no longer has" };
                        return Ok(format!("the list of members {verb} {node}"));
                    }
                    Err(error) if has_succeeded => reason = format!("`list`: {error}"),
                    _ => {}
                },
            }
            self.wait_to_retry(reason).await?;
            attempt += 1;
        }
    }

    /// Returns true if the output of `list` has the name or a peer address of the node.
    fn is_node_listed(&self, output: &str) -> bool {
        let values = self.supervisor.launcher.placeholder_values(self.file, self.change.node);
        let mut names = ["{name}", "{link}", "{peer}"].into_iter();
        names.any(|name| has_word(output, &values.fill(name)))
    }

    /// Returns the member that gets a command: the leader, or in every other attempt the next one in turn, since the leader
    /// may be unknown. A store may accept a request only on the leader, even the one for its own removal.
    async fn choose_recipient(&self, command: &Template, attempt: usize) -> Option<NodeId> {
        let layout = &self.supervisor.layout;
        let members = layout.serving_nodes(layout.members());
        let leader = self.monitor.leader().await.filter(|leader| members.contains(leader));
        let is_usable = |member: &NodeId| {
            (*member != self.change.node || command.is_client() && attempt > 0)
                && (self.supervisor.is_reachable(*member) || self.may_disturb() && Some(*member) == leader)
        };
        let usable = Vec::from_iter(members.iter().copied().filter(is_usable));
        let in_turn = usable.get(attempt / 2 % usable.len().max(1)).copied();
        leader
            .filter(|leader| attempt.is_multiple_of(2) && usable.contains(leader))
            .or(in_turn)
    }

    async fn run_on_other_member(&self, name: &str, command: &Template, attempt: usize) -> Result<String, FaultError> {
        let probes = &self.monitor.probes;
        let via = self.choose_recipient(command, attempt).await;
        let via = via.ok_or_else(|| fault_error("no other member is reachable"))?;
        let values = self.supervisor.launcher.placeholder_values(self.file, self.change.node);
        if !command.is_client() {
            let mut call = probes
                .commands
                .invocation_on_node(self.file, command, via, COMMAND_TIMEOUT);
            call.values = values;
            return probes.commands.run(call).await.map_err(fault_error);
        }

        let client = probes.clients.probe_client(via);
        let mut client = client.ok_or_else(|| FaultError(format!("{via} serves no clients")))?;
        let response = client.request(member_request(name, &values), Instant::now() + REQUEST_TIMEOUT);
        let response = response.await.map_err(fault_error)?;
        if let Some((_, text)) = response.as_error() {
            return Err(fault_error(text));
        }
        let items = response.get("value").and_then(Value::as_array).into_iter().flatten();
        Ok(Vec::from_iter(items.map(item_to_text)).join("\n"))
    }

    /// Records why the change is not complete, and waits before the next attempt.
    async fn wait_to_retry(&self, reason: String) -> Result<(), FaultError> {
        if self.supervisor.lock().is_closed {
            return Err(FaultError(reason));
        }
        *lock(&self.change.effect) = Effect::NotYet(reason);
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// Returns true if `word` occurs in `text`, and not as a part of a longer name or number.
fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(start, _)| {
        let before = &text[..start];
        let after = &text[start + word.len()..];
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
    })
}

#[test]
fn member_lookup_matches_only_whole_words() {
    let list = "8e9e05c5, started, n12, http://127.0.0.1:23801\n{\"name\":\"n2\"}";
    for (word, expected) in [
        ("n2", true),
        ("n1", false),
        ("127.0.0.1:23801", true),
        ("127.0.0.1:2380", false),
    ] {
        assert_eq!(has_word(list, word), expected, "{word}");
    }
}
