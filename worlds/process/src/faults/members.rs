//! Membership changes through the `add` and `remove` commands or requests of a system file.
//!
//! Changes run one at a time, in the background, beside other faults. A change that has not begun when its time is over
//! is abandoned. Once a command has run, the change may have taken effect whatever the command returned, so it is
//! repeated until it is certain, or until the nemesis gives it up. `member_list` decides what is certain.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::Value;
use tribunal_history::{FaultKind, MemberId, NodeId};
use tribunal_maelstrom::ErrorCode;
use tribunal_nemesis::{Effect, FaultError, OpenChange};
use tribunal_world::operator::RemovalPermit;

use super::admin::{MEMBERS_MIN, removal_permit};
use super::member_list::{ListHistory, Lists, Naming, is_listed};
use crate::clients::declared::member_request;
use crate::lifecycle::commands::CommandError;
use crate::lifecycle::supervisor::Supervisor;
use crate::observation::monitor::Monitor;
use crate::observation::probes::Probe;
use crate::support::status_fields::item_to_text;
use crate::support::{fault_error, lock};
use crate::system::declared::function::{ADD_MEMBER, LIST_MEMBERS, REMOVE_MEMBER};
use crate::system::file::{MembershipCommands, SystemFile};
use crate::system::template::Template;

/// Time within which a change that has begun must complete after all other faults have ended, unless the store needs
/// longer for a recovery.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Timeout of one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of one declared request. Unlike a command, it starts no program.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between attempts, and between checks for a condition.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Time for which a removed node keeps running, if the system claims to tolerate that. It outlasts most election timeouts.
const REMOVED_RUNS_FOR: Duration = Duration::from_secs(2);

/// The exit codes with which a shell reports that it could not run a program.
const CANNOT_RUN: [i32; 2] = [126, 127];

const NO_MEMBER: &str = "no other member is reachable";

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
    is_given_up: AtomicBool,
    is_over: AtomicBool,
    progress: Mutex<OpenChange>,
    effect: Mutex<Effect>,
}

/// The failure of a command or request.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("{0}")]
    NoResponse(String),
    #[error("{0}")]
    Refused(String),
}

impl MemberChanges {
    /// Starts a change in the background.
    pub(super) fn start(&self, monitor: &Arc<Monitor>, kind: FaultKind, node: NodeId) {
        let change = Arc::new(MemberChange {
            kind,
            node,
            is_abandoned: AtomicBool::new(false),
            is_given_up: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            progress: Mutex::new(OpenChange::new(kind, node)),
            effect: Mutex::new(Effect::NotYet("it has not begun yet".to_owned())),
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

    /// Stops repeating the commands of the changes that have begun.
    pub(super) fn give_up(&self) {
        for change in lock(&self.all).iter() {
            change.is_given_up.store(true, Ordering::SeqCst);
        }
    }

    /// Returns the oldest change that is not over.
    pub(super) fn open_change(&self) -> Option<OpenChange> {
        let all = lock(&self.all);
        let change = all.iter().find(|change| !change.is_over.load(Ordering::SeqCst))?;
        Some(lock(&change.progress).clone())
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
        self.begin("removing the member");
        let history = self.await_unchanged_list(false).await?;
        supervisor.lock().node(node).is_leaving = true;
        let proof = self.run_until_confirmed(history, false).await?;
        supervisor.layout.membership.remove(node);
        self.begin("wiping the data of a removed member");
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

        // A node may join without `add` as soon as it starts.
        let history = self.await_unchanged_list(true).await?;
        if self.commands.start_first {
            self.start_node().await?;
        }
        self.begin("adding the member");
        let proof = self.run_until_confirmed(history, true).await?;
        if !self.commands.start_first {
            self.start_node().await?;
        }
        if self.may_disturb() {
            self.begin("restarting the new member");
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
        self.begin("starting the new member");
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

    /// Waits for a list that could show the change later. Returns `None` if the file has no `list`.
    async fn await_unchanged_list(&self, is_added: bool) -> Result<Option<ListHistory>, FaultError> {
        let node = self.change.node;
        let Some(list) = &self.commands.list else {
            return Ok(None);
        };
        loop {
            let reason = match self.read_lists(list, is_added).await {
                Ok(lists) if let Some(history) = ListHistory::begin(node, &lists) => return Ok(Some(history)),
                Ok(_) if is_added => format!("`list` has {node} even before `add`"),
                Ok(_) => format!("`list` lacks {node} even before `remove`"),
                Err(reason) => reason,
            };
            self.wait_to_retry(reason).await?;
        }
    }

    /// Runs `add` or `remove` until the change is certain, and returns the proof.
    async fn run_until_confirmed(
        &self,
        mut history: Option<ListHistory>,
        is_added: bool,
    ) -> Result<String, FaultError> {
        let node = self.change.node;
        let (name, key, command, verb) = match is_added {
            true => (ADD_MEMBER, "add", &self.commands.add, "has"),
            false => (REMOVE_MEMBER, "remove", &self.commands.remove, "no longer has"),
        };

        let mut result = Err(RequestError::NoResponse(String::new()));
        let mut attempt = 0;
        loop {
            let leader = self.monitor.leader().await;
            if result.is_err() {
                let via = self.choose_recipient(command, leader, attempt);
                let sent = match via {
                    Some(via) => self.run_on_member(name, command, via).await,
                    None => Err(RequestError::NoResponse(NO_MEMBER.to_owned())),
                };

                // The leader's reason says more than a follower's, which may only name the leader.
                let is_repeated = matches!(
                    (&result, &sent),
                    (Err(RequestError::Refused(_)), Err(RequestError::Refused(_)))
                );
                if !is_repeated || leader.is_none() || via == leader {
                    result = sent;
                }
            }

            let mut is_refused = matches!(result, Err(RequestError::Refused(_)));
            let mut reason = match &result {
                Ok(_) => format!("`{key}` succeeded, but `list` does not show the change"),
                Err(error) => format!("`{key}`: {error}"),
            };
            match self.commands.list.as_ref().zip(history.as_mut()) {
                None if result.is_ok() => return Ok(format!("`{key}` succeeded for {node}")),
                None => {}
                Some((list, history)) => match self.read_lists(list, is_added).await {
                    Ok(lists) if history.proves_change(&lists, result.is_ok(), leader) => {
                        return Ok(format!("the list of members {verb} {node}"));
                    }
                    // A request that is repeated after it has taken effect may fail too.
                    Ok(lists) => is_refused &= !lists.values().any(|has_changed| *has_changed),
                    Err(error) => {
                        is_refused = false;
                        reason = if result.is_ok() {
                            error
                        } else {
                            format!("{reason}; {error}")
                        };
                    }
                },
            }
            self.wait(reason, is_refused).await?;
            attempt += 1;
        }
    }

    /// Runs `list` on each reachable member. Returns the lists that were understood, or else the reason why there is none.
    async fn read_lists(&self, list: &Template, is_added: bool) -> Result<Lists, String> {
        let mut sources = self.possible_recipients(list.is_client());
        sources.retain(|member| self.supervisor.is_reachable(*member));
        let outputs = join_all(sources.iter().map(|via| self.run_on_member(LIST_MEMBERS, list, *via))).await;

        let namings = self.namings();
        let mut lists = Lists::new();
        let mut reason = NO_MEMBER.to_owned();
        for (source, output) in sources.into_iter().zip(outputs) {
            match output {
                Ok(text) if let Some(has_node) = is_listed(&text, source, self.change.node, &namings) => {
                    lists.insert(source, has_node == is_added);
                }
                Ok(text) => {
                    reason = format!(
                        "`list` returned {:?} on {source}, but must have each member's name, peer address or `node_id`",
                        tribunal_maelstrom::excerpt(text.as_bytes())
                    );
                }
                Err(error) => reason = format!("`list` failed on {source}: {error}"),
            }
        }
        if lists.is_empty() { Err(reason) } else { Ok(lists) }
    }

    /// Returns Tribunal's names and peer addresses, and then the store's own names. A short ID may occur in a list by chance.
    fn namings(&self) -> Vec<Naming> {
        let mut nodes = self.possible_recipients(false);
        nodes.push(self.change.node);

        let given = nodes.iter().map(|node| {
            let values = self.supervisor.launcher.placeholder_values(self.file, *node);
            (
                *node,
                ["{name}", "{link}", "{peer}"].map(|name| values.fill(name)).to_vec(),
            )
        });
        let declared = self.monitor.probes.clients.declared.as_ref();
        let own = nodes.iter().map(|node| Some((*node, vec![declared?.id_of(*node)?])));
        [Some(given.collect()), own.collect()].into_iter().flatten().collect()
    }

    /// Returns the members that serve clients.
    fn possible_recipients(&self, includes_node: bool) -> Vec<NodeId> {
        let layout = &self.supervisor.layout;
        let mut members = layout.serving_nodes(layout.members());
        members.retain(|member| includes_node || *member != self.change.node);
        members
    }

    /// Returns the member that gets a command: the leader, or in every other attempt the next one in turn, since the leader
    /// may be unknown. A store may accept a request only on the leader, even the one for its own removal.
    fn choose_recipient(&self, command: &Template, leader: Option<NodeId>, attempt: usize) -> Option<NodeId> {
        let mut usable = self.possible_recipients(command.is_client() && attempt > 0);
        usable.retain(|member| self.supervisor.is_reachable(*member) || self.may_disturb() && Some(*member) == leader);
        let in_turn = usable.get(attempt / 2 % usable.len().max(1)).copied();
        leader
            .filter(|leader| attempt.is_multiple_of(2) && usable.contains(leader))
            .or(in_turn)
    }

    async fn run_on_member(&self, name: &str, command: &Template, via: NodeId) -> Result<String, RequestError> {
        let probes = &self.monitor.probes;
        if !command.is_client() {
            let mut call = probes
                .commands
                .invocation_on_node(self.file, command, via, COMMAND_TIMEOUT);
            call.values = self.supervisor.launcher.placeholder_values(self.file, self.change.node);
            let output = match name {
                LIST_MEMBERS => probes.commands.run(call).await,
                _ => probes.commands.run_for_effect(call).await.map(|()| String::new()),
            };
            return output.map_err(|error| match &error {
                CommandError::Failed { status, .. } if status.code().is_none_or(|code| !CANNOT_RUN.contains(&code)) => {
                    RequestError::Refused(error.to_string())
                }
                _ => RequestError::NoResponse(error.to_string()),
            });
        }

        request_about(self.monitor, name, via, self.change.node).await
    }

    fn begin(&self, step: &'static str) {
        lock(&self.change.progress).begin(step);
    }

    async fn wait_to_retry(&self, reason: String) -> Result<(), FaultError> {
        self.wait(reason, false).await
    }

    /// Records why the change is not complete, and waits before the next attempt.
    async fn wait(&self, reason: String, is_refused: bool) -> Result<(), FaultError> {
        if self.supervisor.lock().is_closed || self.change.is_given_up.load(Ordering::SeqCst) {
            return Err(FaultError(reason));
        }
        *lock(&self.change.effect) = Effect::NotYet(reason.clone());
        {
            let mut progress = lock(&self.change.progress);
            progress.reason = reason;
            progress.is_refused = is_refused;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// Sends a declared request about `node` to the member `via`, and returns the lines of its response.
pub(super) async fn request_about(
    monitor: &Monitor,
    name: &str,
    via: NodeId,
    node: NodeId,
) -> Result<String, RequestError> {
    let launcher = &monitor.supervisor.launcher;
    let client = launcher
        .layout
        .system_file()
        .zip(monitor.probes.clients.probe_client(via, name));
    let (file, mut client) = client.ok_or_else(|| RequestError::NoResponse(format!("{via} serves no clients")))?;

    let request = member_request(name, &launcher.placeholder_values(file, node));
    let response = client.request(request, Instant::now() + REQUEST_TIMEOUT).await;
    let response = response.map_err(|error| RequestError::NoResponse(error.to_string()))?;
    match response.as_error() {
        Some((ErrorCode::TIMEOUT, text)) => return Err(RequestError::NoResponse(text.to_owned())),
        Some((_, text)) => return Err(RequestError::Refused(text.to_owned())),
        None => {}
    }
    let items = response.get("value").and_then(Value::as_array).into_iter().flatten();
    Ok(Vec::from_iter(items.map(item_to_text)).join("\n"))
}
