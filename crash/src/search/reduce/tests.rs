use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use serde_json::json;
use tribunal_history::NodeId;
use tribunal_world_process::disk::model::{DiskModel, FileTree, LossPattern};
use tribunal_world_process::disk::{FileKinds, FileOperation};

use super::*;
use crate::execution_record::ExecutionRecord;
use crate::failed_state::FailureCondition;
use crate::plan::RestartOrder;
use crate::recording::{CrashKind, Recording, RunStart};
use crate::symptom::{self, Symptom, SymptomKind};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const FILES: u64 = 6;

/// A store whose symptom is a function of the state.
struct Scripted<F>(F);

impl<F: FnMut(&CrashState) -> Option<Symptom>> Recoveries for Scripted<F> {
    async fn retry(&mut self, state: CrashState, _: Patience) -> anyhow::Result<Option<FailedState>> {
        Ok(self.0(&state).map(|symptom| failure(state, symptom)))
    }
}

fn failure(state: CrashState, symptom: Symptom) -> FailedState {
    let posix = (!state.is_possible_on_ext4()).then_some(FailureCondition::Posix);
    FailedState {
        state,
        symptom,
        history: Vec::new(),
        logs: [].into(),
        conditions: posix.into_iter().collect(),
        is_rest_down: false,
        harmless_order: None,
    }
}

fn creation(file: u64, node: NodeId) -> FileOperation {
    let operation = json!({
        "path": OsString::from(format!("file{file}")),
        "action": {"Create": ["File", {"mode": 0o644, "user": 0, "group": 0}]},
        "delay": Duration::ZERO,
        "time_ns": 100 * file + 10 * u64::from(node.0),
    });
    serde_json::from_value(operation).expect("an operation")
}

/// The nodes take turns to create files, and lose them all. n3 restarts last.
fn total_loss() -> CrashState {
    let directory = tempfile::tempdir().expect("a directory");
    let empty = FileTree::load(directory.path()).expect("no files");
    let start = RunStart {
        kind: CrashKind::Workload,
        origin: None,
        disks: NODES.map(|node| (node, DiskModel::new(empty.clone(), false))).into(),
    };
    let mut execution = ExecutionRecord {
        end_ns: 100 * FILES,
        ..ExecutionRecord::default()
    };
    execution.disks.operations = NODES
        .map(|node| (node, (0..FILES).map(|file| creation(file, node)).collect()))
        .into();

    let recording = Recording::new(start, execution, &FileKinds::default(), 100).expect("a recording");
    let position = recording.operations.len();
    let disk = recording.disk_model_at(NODES[0], position);
    CrashState {
        recording: Arc::new(recording),
        position,
        node: NODES[0],
        loss: disk.unsynced().loss(Level::Ext4, &LossPattern::Everything),
        others: [(NODES[1], Level::Ext4), (NODES[2], Level::Ext4)].into(),
        order: RestartOrder {
            first: NODES[..2].to_vec(),
            rest: NODES[2..].to_vec(),
        },
    }
}

const EXITS: &str = "the node exits";
const DIVERGES: &str = "the replicas diverge";
const BREAKS_PROTOCOL: &str = "the client does not follow the protocol";
const LOSS: SymptomKind = SymptomKind::new("loss", "loss");

fn symptom(name: &str) -> Option<Symptom> {
    let timeout = Symptom::timeout(SymptomKind::new("timeout", "timeout"), Duration::ZERO, "");
    Some(match name {
        "recovers" => return None,
        "timeout" => timeout,
        "starved" => Symptom {
            starvation: Some("busy".into()),
            ..timeout
        },
        EXITS => Symptom::new(symptom::EXITS, "").into_outage(),
        BREAKS_PROTOCOL => Symptom::new(symptom::BREAKS_PROTOCOL, "").into_outage(),
        DIVERGES => Symptom {
            is_timeout: true,
            ..Symptom::new(symptom::DIVERGES, "")
        },
        "loss" => Symptom::new(LOSS, ""),
        _ => panic!("{name}"),
    })
}

fn finish<T>(work: impl Future<Output = anyhow::Result<T>>) -> T {
    work.now_or_never().expect("nothing waits").expect("no error")
}

/// Confirms the `first` symptom of a state that has `together` if all nodes start at once, and otherwise `again`.
fn confirmed(doubts: Doubts, [first, together, again]: [&str; 3]) -> String {
    let mut store = Scripted(|state: &CrashState| symptom(if state.order.rest.is_empty() { together } else { again }));
    let failed = failure(total_loss(), symptom(first).expect("a failure"));
    match finish(confirm(&mut store, failed, doubts)) {
        Confirmation::Repeated(failed) => failed.symptom.kind.to_string(),
        Confirmation::Intermittent(failed) => format!("sometimes {}", failed.symptom.kind),
        Confirmation::NeedsPeers => "needs peers".to_owned(),
        Confirmation::Transient => "transient".to_owned(),
        Confirmation::Undecided(_) => "undecided".to_owned(),
    }
}

#[test]
fn each_doubt_excuses_only_its_own_symptom() {
    let doubts = Doubts {
        may_need_peers: true,
        had_old_client: true,
        was_hurried: true,
    };
    for (symptoms, with_doubts, without) in [
        (["timeout", "recovers", "timeout"], "needs peers", "timeout"),
        ([EXITS, "recovers", EXITS], "needs peers", EXITS),
        (["starved", "starved", "starved"], "undecided", "undecided"),
        ([DIVERGES, "recovers", DIVERGES], DIVERGES, DIVERGES),
        (
            [DIVERGES, "recovers", "recovers"],
            "transient",
            &format!("sometimes {DIVERGES}"),
        ),
        (
            [BREAKS_PROTOCOL, "timeout", "recovers"],
            "transient",
            &format!("sometimes {BREAKS_PROTOCOL}"),
        ),
        (["loss", "recovers", "loss"], "loss", "loss"),
        (["loss", "recovers", "starved"], "loss", "loss"),
        (["loss", "recovers", "recovers"], "sometimes loss", "sometimes loss"),
        (["timeout", "loss", "recovers"], "loss", "transient"),
        (["starved", "starved", "loss"], "loss", "loss"),
    ] {
        assert_eq!(confirmed(doubts, symptoms), with_doubts, "{symptoms:?}");
        assert_eq!(confirmed(Doubts::default(), symptoms), without, "{symptoms:?}");
    }
}

fn reduced(time: Duration, store: impl FnMut(&CrashState) -> Option<Symptom>) -> FailedState {
    let mut store = Scripted(store);
    let mut reduction = Reduction::new(&mut store, Instant::now() + time);
    let failed = finish(reduction.reduce_loss(failure(total_loss(), Symptom::new(LOSS, ""))));
    finish(reduction.bisect_crash_position(failed))
}

const AMPLE: Duration = Duration::from_secs(3_600);

#[test]
fn reduction_finds_the_node_the_change_and_the_earliest_crash() {
    let FailedState { state, .. } = reduced(AMPLE, |state| {
        let mut disks = state.disks().into_iter();
        let is_lost = disks.any(|(node, _, loss)| node == NODES[1] && loss.contains_key(&3));
        symptom(if is_lost { "loss" } else { "recovers" })
    });

    assert_eq!((state.node, state.others.len()), (NODES[1], 0));

    // The journal of ext4 cannot keep a later creation without the earlier one.
    assert_eq!(Vec::from_iter(state.loss.into_keys()), [3, 4, 5]);
    assert_eq!(state.position, 5 * NODES.len() + 2);
}

#[test]
fn reduction_keeps_the_failure_if_smaller_states_differ_or_time_is_over() {
    let original = total_loss();
    for (time, others) in [(AMPLE, "recovers"), (AMPLE, "timeout"), (Duration::ZERO, "loss")] {
        let FailedState { state, symptom, .. } = reduced(time, |_| symptom(others));
        assert_eq!(symptom.kind, LOSS);
        assert_eq!(
            (&state.loss, &state.others, state.position),
            (&original.loss, &original.others, original.position)
        );
    }
}
