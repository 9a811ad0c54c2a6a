//! Tests the driver with a fake target, in virtual time: what is recorded, when, and that every fault that was started
//! is undone on every path.
#![expect(clippy::disallowed_methods, reason = "tests run in tokio's paused time")]

mod handle;

use crate::support;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::support::World;
use tribunal_history::{Direction, Fault, FaultKind, NemesisAction, NodeId, Schedule, Select, Step};
use tribunal_nemesis::drive::{AdaptiveTiming, StoreObserver};
use tribunal_nemesis::{
    Effect, Exclusion, FaultError, Nemesis, NemesisRecorder, NemesisResult, OpenChange, Permit, Plan, StepEnd, Target,
    draw, drive,
};

/// Calls to the target and the recorder, in order, each with its time in milliseconds.
#[derive(Clone)]
struct Diary {
    world: World,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Diary {
    fn write(&self, line: String) {
        let line = format!("{:>5} {line}", self.world.now().as_millis());
        self.lines.lock().expect("not poisoned").push(line);
    }

    fn lines(&self) -> Vec<String> {
        self.lines.lock().expect("not poisoned").clone()
    }
}

impl NemesisRecorder for Diary {
    fn nemesis(&self, step: u32, action: NemesisAction, fault: &Fault, nodes: &[NodeId], detail: &str) {
        self.write(
            format!("{step} {action:?} [{fault}] {} {detail}", names(nodes))
                .trim_end()
                .to_owned(),
        );
    }
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",")
}

/// Behaviour of the fake target.
#[derive(Clone)]
struct Habits {
    leader: Option<NodeId>,
    leader_takes: Duration,
    start_fails: bool,
    start_takes: Duration,
    /// Time from the start of a fault to its proof; none for never.
    proved_after: Option<Duration>,
    stop_fails: bool,
    stop_takes: Duration,
    heal_hangs: bool,
    fault_timeout: Duration,
    /// Number of faults that may be active at a time.
    at_a_time: usize,
    exclusions: Vec<Exclusion>,
    /// The steps of member changes: the node, the step, and the second until which the store refuses it.
    change_steps: Vec<(u16, &'static str, u64)>,
}

impl Default for Habits {
    fn default() -> Self {
        Self {
            leader: Some(NodeId(2)),
            leader_takes: Duration::ZERO,
            start_fails: false,
            start_takes: Duration::ZERO,
            proved_after: Some(Duration::ZERO),
            stop_fails: false,
            stop_takes: Duration::ZERO,
            heal_hangs: false,
            fault_timeout: Duration::ZERO,
            at_a_time: 1,
            exclusions: Vec::new(),
            change_steps: Vec::new(),
        }
    }
}

struct Fake {
    diary: Diary,
    habits: Habits,
    /// Active faults, with their start.
    active: Vec<(Fault, Duration)>,
}

impl Fake {
    fn begin(&mut self, fault: &Fault) {
        assert!(
            self.active.len() < self.habits.at_a_time,
            "{fault} starts while {:?} is in force",
            self.active
        );
        self.active.push((fault.clone(), self.diary.world.now()));
    }
}

impl Target for Fake {
    fn nodes(&self) -> Vec<NodeId> {
        (1..=3).map(NodeId).collect()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        FaultKind::ALL.into()
    }

    fn exclusions(&self, _: bool) -> Vec<Exclusion> {
        self.habits.exclusions.clone()
    }

    fn fault_timeout(&self) -> Duration {
        self.habits.fault_timeout
    }

    fn settles_within(&self) -> Duration {
        Duration::from_secs(if self.habits.change_steps.is_empty() { 0 } else { 18 })
    }

    fn open_change(&self) -> Option<OpenChange> {
        let now = self.diary.world.now().as_secs();
        let &(node, step, _) = self.habits.change_steps.iter().find(|(.., until)| now < *until)?;
        Some(OpenChange {
            step,
            is_refused: true,
            ..OpenChange::new(FaultKind::MemberGrow, NodeId(node))
        })
    }

    async fn leader(&mut self) -> Option<NodeId> {
        tokio::time::sleep(self.habits.leader_takes).await;
        self.habits.leader
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId], _: Permit) -> Result<(), FaultError> {
        self.diary.write(format!("start {fault} {}", names(nodes)));
        self.begin(fault);
        tokio::time::sleep(self.habits.start_takes).await;
        if self.habits.start_fails {
            return Err(FaultError("no such process".to_owned()));
        }
        Ok(())
    }

    async fn effect(&mut self, fault: &Fault, _nodes: &[NodeId]) -> Effect {
        let mut in_force = self.active.iter().filter(|(active, _)| active == fault);
        let (_, since) = in_force.next().expect("only asked while the fault is in force");
        let age = self.diary.world.now() - *since;
        match self.habits.proved_after {
            Some(after) if age >= after => Effect::Proved("felt".to_owned()),
            _ => Effect::NotYet("nothing was held".to_owned()),
        }
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        self.diary.write(format!("stop {fault} {}", names(nodes)));
        tokio::time::sleep(self.habits.stop_takes).await;
        if self.habits.stop_fails {
            return Err(FaultError("the process does not start".to_owned()));
        }
        self.active.retain(|(active, _)| active != fault);
        Ok(())
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        self.diary.write("heal".to_owned());
        if self.habits.heal_hangs {
            std::future::pending::<()>().await;
        }
        self.active.clear();
        Ok(())
    }
}

/// Drives `schedule` against a target with these habits for ten seconds, and sets the stop flag after `stop_after`.
fn run(schedule: &Schedule, habits: Habits, stop_after: Option<Duration>) -> (NemesisResult, Vec<String>) {
    support::run(async {
        let world = World::new(1);
        let diary = Diary {
            world: world.clone(),
            lines: Arc::default(),
        };
        let target = Fake {
            diary: diary.clone(),
            habits,
            active: Vec::new(),
        };
        let stop = Arc::new(AtomicBool::new(false));
        if let Some(after) = stop_after {
            let stop = stop.clone();
            tokio::spawn(async move {
                tokio::time::sleep(after).await;
                stop.store(true, Ordering::Relaxed);
            });
        }
        let limit = Duration::from_secs(10);
        let mut nemesis = Nemesis::new(world, target, diary.clone());
        let driven = drive(&mut nemesis, (schedule, None), None, limit, &stop).await;
        assert_eq!(nemesis.target.active, [], "something is still in force");
        (driven, diary.lines())
    })
}

fn step(at_ms: u64, duration_ms: u64, fault: Fault) -> Step {
    Step {
        at_ms,
        duration_ms,
        fault,
    }
}

fn schedule(steps: Vec<Step>) -> Schedule {
    Schedule {
        seed: 1,
        steps,
        not_tried: Vec::new(),
    }
}

fn kill_leader() -> Fault {
    Fault::Kill {
        select: Select::Leader { otherwise: NodeId(3) },
    }
}

fn isolate_one() -> Fault {
    Fault::Isolate {
        select: Select::Nodes { nodes: vec![NodeId(1)] },
        direction: Direction::Both,
    }
}

fn ends(driven: &NemesisResult) -> Vec<StepEnd> {
    driven.steps.iter().map(|step| step.end).collect()
}

#[test]
fn steps_start_on_time_are_verified_and_undone() {
    let schedule = schedule(vec![step(1000, 2000, kill_leader()), step(5000, 1000, isolate_one())]);
    let habits = Habits {
        proved_after: Some(Duration::from_millis(250)),
        ..Habits::default()
    };
    let (driven, lines) = run(&schedule, habits, None);
    assert_eq!(
        lines,
        [
            " 1000 0 Start [kill leader] n2",
            " 1000 start kill leader n2",
            " 1300 0 Effective [kill leader] n2 felt",
            " 3000 stop kill leader n2",
            " 3000 0 Stop [kill leader] n2",
            " 5000 1 Start [isolate n1] n1",
            " 5000 start isolate n1 n1",
            " 5300 1 Effective [isolate n1] n1 felt",
            " 6000 stop isolate n1 n1",
            " 6000 1 Stop [isolate n1] n1",
            " 6000 heal",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::Effective, StepEnd::Effective]);
    assert_eq!(driven.steps[0].nodes, [NodeId(2)]);
    assert_eq!(driven.healed, Ok(()));
}

#[test]
fn each_step_of_a_member_change_has_the_whole_bound() {
    let stalled = |change_steps| {
        let habits = Habits {
            change_steps,
            ..Habits::default()
        };
        let stalled = run(&schedule(Vec::new()), habits, None).0.stalled_change?;
        let seconds = stalled.waited.start.as_secs()..stalled.waited.end.as_secs();
        Some((stalled.change.step, seconds))
    };

    assert_eq!(stalled(vec![(4, "add", 17), (4, "promote", 34)]), None);
    assert_eq!(stalled(vec![(4, "add", 17), (5, "add", 34)]), None);
    assert_eq!(stalled(vec![(4, "add", 19)]), Some(("add", 0..18)));
    assert_eq!(
        stalled(vec![(4, "add", 10), (4, "promote", 99)]),
        Some(("promote", 10..28))
    );
}

#[test]
fn ineffective_fault_is_recorded_as_no_effect() {
    let habits = Habits {
        proved_after: None,
        ..Habits::default()
    };
    let (driven, lines) = run(&schedule(vec![step(100, 500, isolate_one())]), habits, None);
    assert_eq!(
        lines,
        [
            "  100 0 Start [isolate n1] n1",
            "  100 start isolate n1 n1",
            "  600 0 NoEffect [isolate n1] n1 nothing was held",
            "  600 stop isolate n1 n1",
            "  600 0 Stop [isolate n1] n1",
            "  600 heal",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::NoEffect]);
    assert_eq!(driven.steps[0].detail, "nothing was held");
}

#[test]
fn fault_is_undone_after_failed_start() {
    let habits = Habits {
        start_fails: true,
        ..Habits::default()
    };
    let (driven, lines) = run(&schedule(vec![step(100, 500, kill_leader())]), habits, None);
    assert_eq!(
        lines,
        [
            "  100 0 Start [kill leader] n2",
            "  100 start kill leader n2",
            "  100 0 Error [kill leader] n2 no such process",
            "  100 stop kill leader n2",
            "  100 0 Stop [kill leader] n2",
            "  100 heal",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::Error]);
}

#[test]
fn hung_fault_start_times_out() {
    let habits = Habits {
        start_takes: Duration::from_secs(3600),
        ..Habits::default()
    };
    let (driven, lines) = run(&schedule(vec![step(100, 500, kill_leader())]), habits, None);
    assert_eq!(ends(&driven), [StepEnd::Error]);
    assert_eq!(driven.steps[0].detail, "starting the fault took longer than 20 s");
    assert_eq!(lines.last().map(String::as_str), Some("20100 heal"));
}

#[test]
fn slow_fault_gets_the_timeout_of_its_target() {
    let habits = Habits {
        start_takes: Duration::from_secs(50),
        stop_takes: Duration::from_secs(50),
        fault_timeout: Duration::from_secs(60),
        ..Habits::default()
    };
    let (driven, lines) = run(&schedule(vec![step(100, 500, kill_leader())]), habits, None);
    assert_eq!(ends(&driven), [StepEnd::Effective]);
    assert!(!lines.concat().contains("took longer"), "{lines:?}");
}

#[test]
fn failed_stop_heals_cluster_immediately() {
    let habits = Habits {
        stop_fails: true,
        ..Habits::default()
    };
    let two = vec![step(100, 500, kill_leader()), step(1000, 500, isolate_one())];
    let (driven, lines) = run(&schedule(two), habits, None);
    assert_eq!(
        lines[3..7],
        [
            "  600 stop kill leader n2",
            "  600 heal",
            "  600 0 Error [kill leader] n2 the process does not start; everything was healed instead",
            "  600 0 Stop [kill leader] n2 the process does not start; everything was healed instead",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::Effective, StepEnd::Effective]);
}

#[test]
fn early_stop_undoes_active_fault() {
    let two = schedule(vec![step(100, 5000, kill_leader()), step(6000, 1000, isolate_one())]);
    let (driven, lines) = run(&two, Habits::default(), Some(Duration::from_millis(1010)));
    assert_eq!(
        lines[3..],
        [
            " 1050 stop kill leader n2",
            " 1050 0 Stop [kill leader] n2",
            " 1050 heal",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::Effective, StepEnd::NotStarted]);
}

#[test]
fn time_limit_truncates_longer_schedule() {
    let late = schedule(vec![step(8000, 5000, kill_leader()), step(14_000, 1000, isolate_one())]);
    let (driven, lines) = run(&late, Habits::default(), None);
    assert_eq!(lines.last().map(String::as_str), Some("10000 heal"));
    assert_eq!(ends(&driven), [StepEnd::Effective, StepEnd::NotStarted]);
}

#[test]
fn late_step_keeps_half_its_duration() {
    let habits = Habits {
        stop_takes: Duration::from_secs(3),
        ..Habits::default()
    };
    let two = vec![step(0, 1000, kill_leader()), step(2000, 2500, isolate_one())];
    let (driven, lines) = run(&schedule(two), habits, None);
    assert_eq!(ends(&driven), [StepEnd::Effective, StepEnd::Effective]);
    assert_eq!(
        lines[5..7],
        [" 4000 1 Start [isolate n1] n1", " 4000 start isolate n1 n1"]
    );
    assert_eq!(lines[8], " 5250 stop isolate n1 n1");
}

#[test]
fn overlapping_steps_run_together_and_end_independently() {
    let pause = Fault::Pause { select: Select::All };
    let three = schedule(vec![
        step(1000, 4000, kill_leader()),
        step(2000, 1000, isolate_one()),
        step(3000, 3000, pause),
    ]);
    let habits = Habits {
        at_a_time: 2,
        ..Habits::default()
    };
    let (driven, lines) = run(&three, habits, None);
    assert_eq!(
        lines,
        [
            " 1000 0 Start [kill leader] n2",
            " 1000 start kill leader n2",
            " 1000 0 Effective [kill leader] n2 felt",
            " 2000 1 Start [isolate n1] n1",
            " 2000 start isolate n1 n1",
            " 2000 1 Effective [isolate n1] n1 felt",
            " 3000 stop isolate n1 n1",
            " 3000 1 Stop [isolate n1] n1",
            " 3000 2 Start [pause all] n1,n2,n3",
            " 3000 start pause all n1,n2,n3",
            " 3000 2 Effective [pause all] n1,n2,n3 felt",
            " 5000 stop kill leader n2",
            " 5000 0 Stop [kill leader] n2",
            " 6000 stop pause all n1,n2,n3",
            " 6000 2 Stop [pause all] n1,n2,n3",
            " 6000 heal",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::Effective; 3]);
}

#[test]
fn early_stop_undoes_all_overlapping_faults() {
    let two = schedule(vec![step(100, 5000, kill_leader()), step(200, 6000, isolate_one())]);
    let habits = Habits {
        at_a_time: 2,
        proved_after: None,
        ..Habits::default()
    };
    let (driven, lines) = run(&two, habits, Some(Duration::from_millis(1010)));
    assert_eq!(
        lines[4..],
        [
            " 1050 0 NoEffect [kill leader] n2 nothing was held",
            " 1050 stop kill leader n2",
            " 1050 0 Stop [kill leader] n2",
            " 1050 1 NoEffect [isolate n1] n1 nothing was held",
            " 1050 stop isolate n1 n1",
            " 1050 1 Stop [isolate n1] n1",
            " 1050 heal",
        ]
    );
    assert_eq!(ends(&driven), [StepEnd::NoEffect; 2]);
}

#[test]
fn uses_fallback_node_when_leader_lookup_fails_or_times_out() {
    let one = schedule(vec![step(100, 500, kill_leader())]);
    let unknown = Habits {
        leader: None,
        ..Habits::default()
    };
    assert_eq!(run(&one, unknown, None).0.steps[0].nodes, [NodeId(3)]);
    let slow = Habits {
        leader_takes: Duration::from_secs(60),
        ..Habits::default()
    };
    let (driven, lines) = run(&one, slow, None);
    assert_eq!(driven.steps[0].nodes, [NodeId(3)]);
    assert_eq!(lines[0], " 2100 0 Start [kill leader] n3");
}

#[test]
fn schedule_for_different_cluster_fails_without_injecting() {
    let stranger = Fault::Pause {
        select: Select::Nodes { nodes: vec![NodeId(9)] },
    };
    let (driven, lines) = run(&schedule(vec![step(100, 500, stranger)]), Habits::default(), None);
    assert_eq!(ends(&driven), [StepEnd::Error]);
    assert_eq!(
        lines,
        [
            "  100 0 Error [pause n9]  the schedule names n9, but the nodes are n1 n2 n3",
            "  100 heal",
        ]
    );
}

#[test]
fn hung_heal_times_out_with_error() {
    let schedule = schedule(vec![step(100, 500, kill_leader())]);
    let habits = Habits {
        heal_hangs: true,
        ..Habits::default()
    };
    let (driven, _) = run(&schedule, habits, None);
    assert_eq!(
        driven.healed,
        Err(FaultError("healing took longer than 20 s".to_owned()))
    );
}

#[test]
fn generated_schedules_run_as_planned() {
    for seed in 0..20 {
        let tracks = 1 + u16::try_from(seed % 3).expect("small");
        // The target has no spare nodes.
        let mut kinds: BTreeSet<FaultKind> = FaultKind::ALL.into();
        kinds.remove(&FaultKind::MemberGrow);
        let plan = Plan {
            tracks,
            ..Plan::new(seed, 3, kinds, Duration::from_secs(10))
        };
        let schedule = draw(&plan, &[]);
        let habits = Habits {
            at_a_time: usize::from(tracks),
            ..Habits::default()
        };
        let (driven, lines) = run(&schedule, habits, None);
        assert!(
            driven.steps.iter().all(|step| step.end == StepEnd::Effective),
            "{driven:?}"
        );
        let started: Vec<u64> = lines
            .iter()
            .filter(|line| line.contains(" Start "))
            .map(|line| {
                line.split_whitespace()
                    .next()
                    .and_then(|ms| ms.parse().ok())
                    .expect("a time")
            })
            .collect();
        let planned: Vec<u64> = schedule.steps.iter().map(|step| step.at_ms).collect();
        assert_eq!(started, planned, "seed {seed}");
    }
}

/// A store whose leader n2 is replaced at one time, and that acknowledges writes from another on; both in seconds.
struct SlowStore {
    world: World,
    fails_over_at: u64,
    serves_from: u64,
    /// True if no write succeeds on the other nodes during a fault, even after a failover.
    has_idle_successor: bool,
}

impl StoreObserver for SlowStore {
    fn leader(&self) -> Option<NodeId> {
        Some(NodeId(if self.world.now().as_secs() < self.fails_over_at {
            2
        } else {
            3
        }))
    }

    fn has_acknowledged(&self, _since: Duration, except: &[NodeId]) -> bool {
        self.world.now().as_secs() >= self.serves_from
            && self.leader().is_some_and(|leader| !except.contains(&leader))
            && (except.is_empty() || !self.has_idle_successor)
    }

    fn is_starting(&self) -> bool {
        false
    }

    fn notice(&self, _text: &str) {}
}

#[test]
fn adaptive_timing_waits_bounded_time_for_writes_and_failover() {
    let pause = Fault::Pause {
        select: Select::Leader { otherwise: NodeId(3) },
    };
    let schedule = schedule(vec![step(1000, 2000, kill_leader()), step(5000, 2000, pause)]);
    for (fails_over_at, serves_from, has_idle_successor, failover_within, delay_max, expected) in [
        // A fast store keeps the schedule.
        (2, 0, false, Some(30), 999, [1, 3, 5, 7]),
        (20, 0, false, Some(30), 999, [1, 21, 23, 25]),
        // A successor that has not written yet gets one more second. The pause hits n2, which no longer leads.
        (2, 0, true, Some(30), 999, [1, 4, 6, 8]),
        // Only the first fault waits for a failover that never comes, and none if no failover is expected.
        (999, 0, false, Some(30), 999, [1, 33, 35, 37]),
        (999, 0, false, None, 999, [1, 3, 5, 7]),
        // A power failure waits for the first acknowledged write.
        (999, 4, false, None, 999, [4, 6, 8, 10]),
        (999, 999, false, None, 999, [16, 18, 20, 22]),
        // A budget limits all waits together.
        (999, 4, false, Some(30), 10, [4, 13, 15, 17]),
    ] {
        let (lines, delay) = support::run(async {
            let world = World::new(1);
            let diary = Diary {
                world: world.clone(),
                lines: Arc::default(),
            };
            let target = Fake {
                diary: diary.clone(),
                habits: Habits::default(),
                active: Vec::new(),
            };
            let store = SlowStore {
                world: world.clone(),
                fails_over_at,
                serves_from,
                has_idle_successor,
            };
            let seconds = Duration::from_secs;
            let mut timing = AdaptiveTiming::new(&store, seconds(15), failover_within.map(seconds))
                .with_delay_max(seconds(delay_max));
            let stop = AtomicBool::new(false);
            drive(
                &mut Nemesis::new(world.clone(), target, diary.clone()),
                (&schedule, Some(&mut timing)),
                None,
                seconds(10),
                &stop,
            )
            .await;
            (diary.lines(), timing.delay())
        });
        let calls = lines
            .iter()
            .filter(|line| line.contains(" start ") || line.contains(" stop "));
        let times: Vec<u64> = calls
            .map(|line| line[..5].trim().parse::<u64>().expect("a time") / 1000)
            .collect();
        assert_eq!(
            (&times[..], delay.as_secs()),
            (&expected[..], expected[3] - 7),
            "{lines:#?}"
        );
    }
}

#[test]
fn excluded_step_never_reaches_the_target() {
    // The first three overlap, and n2 leads.
    let kill = |at_ms, node| {
        step(
            at_ms,
            2000,
            Fault::Kill {
                select: Select::Nodes {
                    nodes: vec![NodeId(node)],
                },
            },
        )
    };
    let schedule = schedule(vec![kill(1000, 1), kill(1100, 2), kill(1200, 3), kill(5000, 3)]);
    for (exclusion, expected) in [
        ("pause:majority", "n1 n2 n3 n3"),
        ("kill:all", "n1 n2 n3"),
        ("majority", "n1 n3"),
        ("kill:leader", "n1 n3 n3"),
        ("n3", "n1 n2"),
    ] {
        let habits = Habits {
            at_a_time: 3,
            exclusions: vec![exclusion.parse().expect("valid")],
            ..Habits::default()
        };
        let (_, lines) = run(&schedule, habits, None);
        let started = lines
            .iter()
            .filter(|line| line.contains(" start "))
            .filter_map(|line| line.rsplit(' ').next());
        assert_eq!(Vec::from_iter(started).join(" "), expected, "{exclusion}");
    }
}
