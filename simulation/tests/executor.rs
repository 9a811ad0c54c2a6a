//! Tests of time, order and lifecycle, without network or disk.
#![expect(clippy::disallowed_methods, reason = "one test brings in a thread to see it refused")]

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft_rt::AsyncRuntime;
use tribunal_env::{Clock as _, Env as _, Purpose, Stream};
use tribunal_history::NodeId;
use tribunal_simulation::{
    Buggify, Crash, FindingKind, Host, JoinError, Limits, Settings, SimRuntime, Simulation, StopReason, yield_now,
};

const N1: NodeId = NodeId(1);
const SECOND: Duration = Duration::from_secs(1);

fn simulation(seed: u64) -> Simulation {
    Simulation::new(Settings {
        seed,
        keep_trace: true,
        ..Settings::default()
    })
}

type Log = Arc<Mutex<Vec<String>>>;

fn log(log: &Log, line: impl ToString) {
    log.lock().expect("not poisoned").push(line.to_string());
}

fn lines(log: &Log) -> Vec<String> {
    log.lock().expect("not poisoned").clone()
}

/// Runs ten tasks that take turns, and returns their order and the trace.
fn task_order(seed: u64) -> (Vec<String>, Vec<u8>) {
    let mut simulation = simulation(seed);
    let world = simulation.world();
    let seen = Log::default();
    for task in 0..10 {
        let seen = Arc::clone(&seen);
        drop(world.spawn(Host::Harness, async move {
            for _ in 0..3 {
                log(&seen, task);
                yield_now().await;
            }
        }));
    }
    simulation.run_for(SECOND).expect("runs");
    (lines(&seen), simulation.trace().expect("kept"))
}

#[test]
fn seed_determines_task_order() {
    assert_eq!(task_order(1), task_order(1));
    assert_ne!(task_order(1).0, task_order(2).0);
    assert_ne!(task_order(1).1, task_order(2).1);
}

/// Everything before the change of the seed is the same, and everything after it depends on the new one.
#[test]
fn reseeding_changes_only_later_events() {
    let halves = |reseeded: Option<u64>| {
        let mut simulation = simulation(1);
        let world = simulation.world();
        let seen = Log::default();
        for task in 0..10 {
            let seen = Arc::clone(&seen);
            drop(world.spawn(Host::Harness, async move {
                for _ in 0..2 {
                    log(&seen, task);
                    SimRuntime::sleep(SECOND).await;
                }
            }));
        }
        simulation.run_for(SECOND / 2).expect("runs");
        let first = lines(&seen);
        if let Some(seed) = reseeded {
            world.reseed(seed);
        }
        simulation.run_for(SECOND).expect("runs");
        (first.clone(), lines(&seen).split_off(first.len()))
    };
    assert_eq!(halves(Some(7)), halves(Some(7)));
    assert_eq!(halves(Some(7)).0, halves(None).0);
    assert_ne!(halves(Some(7)).1, halves(None).1);
    assert_ne!(halves(Some(7)).1, halves(Some(8)).1);
}

#[test]
fn virtual_time_advances_only_when_no_task_is_ready() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let year = Duration::from_secs(365 * 24 * 3600);
    let woken = simulation.run_until(year * 2, async {
        SimRuntime::sleep(year).await;
        world.now()
    });
    assert_eq!(woken, Ok(year));
    assert_eq!(simulation.run_for(SECOND), Ok(()));
    assert_eq!(simulation.world().now(), year + SECOND);
}

#[test]
fn stuck_run_reports_stop_reason() {
    let mut simulation = simulation(1);
    let never = std::future::pending::<()>;
    assert_eq!(simulation.run_until(SECOND, never()), Err(StopReason::Deadlock));
    let ticks = async {
        loop {
            SimRuntime::sleep(SECOND).await;
        }
    };
    drop(simulation.world().spawn(Host::Harness, ticks));
    let within = SECOND * 10;
    assert_eq!(
        simulation.run_until(within, never()),
        Err(StopReason::NotInTime { within })
    );
}

#[test]
fn poll_limit_stops_busy_loop() {
    for (polls, polls_at_an_instant) in [(1000, u64::MAX), (u64::MAX, 1000)] {
        let mut simulation = Simulation::new(Settings {
            limits: Limits {
                polls,
                polls_at_an_instant,
            },
            ..Settings::default()
        });
        let spin = async {
            loop {
                yield_now().await;
            }
        };
        drop(simulation.world().spawn(Host::Harness, spin));
        match simulation.run_for(SECOND) {
            Err(StopReason::Polls { polls: 1000 }) => assert_eq!(polls, 1000),
            Err(StopReason::Livelock { spawned, .. }) => {
                assert_eq!(polls_at_an_instant, 1000);
                assert!(spawned.contains("executor.rs"), "{spawned}");
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn crash_drops_node_tasks_and_their_children() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let seen = Log::default();
    let in_node = Arc::clone(&seen);
    world.boot(N1, move |env| {
        let seen = Arc::clone(&in_node);
        async move {
            let child = SimRuntime::spawn(async move {
                // A grandchild belongs to the node as well.
                let tick = SimRuntime::spawn(async move {
                    loop {
                        log(&seen, env.incarnation());
                        SimRuntime::sleep(SECOND).await;
                    }
                });
                tick.await
            });
            let _: Result<_, JoinError> = child.await;
        }
    });
    simulation.run_for(SECOND * 5 / 2).expect("runs");
    assert!(world.crash(N1, Crash::MACHINE));
    assert!(!world.crash(N1, Crash::MACHINE), "it is dead already");
    assert!(!world.is_up(N1));
    simulation.run_for(SECOND * 10).expect("runs");
    assert_eq!(lines(&seen), ["0"; 3]);
    assert!(world.restart(N1));
    assert!(!world.restart(N1), "it lives already");
    simulation.run_for(SECOND * 3 / 2).expect("runs");
    assert_eq!(lines(&seen), ["0", "0", "0", "1", "1"]);
    assert_eq!(world.findings().1, 0);
}

#[test]
fn a_paused_node_does_nothing_until_it_is_resumed() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let seen = Log::default();
    let in_node = Arc::clone(&seen);
    world.boot(N1, move |env| {
        let seen = Arc::clone(&in_node);
        async move {
            let start = env.clock().monotonic();
            loop {
                SimRuntime::sleep(SECOND).await;
                log(&seen, (env.clock().monotonic() - start).as_secs());
            }
        }
    });
    simulation.run_for(SECOND * 3 / 2).expect("runs");
    assert!(world.pause(N1));
    assert!(!world.pause(N1));
    simulation.run_for(SECOND * 8).expect("runs");
    assert_eq!(lines(&seen), ["1"]);
    assert!(world.resume(N1));
    simulation.run_for(SECOND * 2).expect("runs");
    assert_eq!(lines(&seen), ["1", "9", "10", "11"], "its clock went on");
}

#[test]
fn task_panic_is_reported_and_other_tasks_continue() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    world.boot(N1, |_| async {
        let task = SimRuntime::spawn(async {
            SimRuntime::sleep(SECOND).await;
            panic!("index {} is not there", 7);
        });
        assert_eq!(task.await, Err(JoinError::Panicked));
        std::future::pending().await
    });
    simulation.run_for(SECOND * 10).expect("runs");
    assert!(world.is_up(N1), "only the task ended");
    let (findings, count) = world.findings();
    assert_eq!(count, 1);
    assert_eq!((findings[0].place, findings[0].at), (Host::Node(N1), SECOND));
    let FindingKind::Panic {
        message,
        location,
        backtrace,
        ..
    } = &findings[0].kind
    else {
        panic!("{}", findings[0]);
    };
    assert_eq!(message, "index 7 is not there");
    assert!(location.contains("tests/executor.rs"), "{location}");
    assert!(!backtrace.is_empty());
}

#[test]
fn process_exits_when_its_program_ends() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let seen = Log::default();
    let in_node = Arc::clone(&seen);
    world.boot(N1, move |_| {
        let seen = Arc::clone(&in_node);
        async move {
            drop(SimRuntime::spawn(async move {
                loop {
                    log(&seen, "tick");
                    SimRuntime::sleep(SECOND).await;
                }
            }));
            SimRuntime::sleep(SECOND / 2).await;
        }
    });
    simulation.run_until(SECOND * 2, world.ended(N1)).expect("it ends");
    simulation.run_for(SECOND * 5).expect("runs");
    assert_eq!(lines(&seen), ["tick"]);
}

#[test]
fn wake_from_foreign_thread_is_rejected_and_reported() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let (give, take) = std::sync::mpsc::channel();
    drop(world.spawn(Host::Harness, async move {
        std::future::poll_fn(|context| {
            let _ = give.send(context.waker().clone());
            std::task::Poll::<()>::Pending
        })
        .await;
    }));
    simulation.run_for(SECOND).expect("runs");
    let waker = take.recv().expect("a waker");
    let outcome = std::thread::spawn(move || waker.wake()).join();
    assert!(outcome.is_err(), "the thread panics");
    let (findings, _) = world.findings();
    assert_matches!(findings[..], [ref one] if matches!(one.kind, FindingKind::ForeignWake));
}

#[test]
fn spawn_in_drop_after_crash_is_reported() {
    struct Acts;
    impl Drop for Acts {
        fn drop(&mut self) {
            drop(SimRuntime::spawn(async {}));
        }
    }
    let mut simulation = simulation(1);
    let world = simulation.world();
    world.boot(N1, |_| async {
        let _acts = Acts;
        std::future::pending().await
    });
    simulation.run_for(SECOND).expect("runs");
    world.crash(N1, Crash::PROCESS);
    let (findings, _) = world.findings();
    assert_matches!(findings[..], [ref one] if matches!(one.kind, FindingKind::ActsAfterDeath { .. }),
        "{findings:?}");
}

#[test]
fn node_crashes_at_chosen_await_point() {
    for polls in 0..5 {
        let mut simulation = simulation(1);
        let world = simulation.world();
        let seen = Log::default();
        let in_node = Arc::clone(&seen);
        world.boot(N1, move |_| {
            let seen = Arc::clone(&in_node);
            async move {
                for step in 0..10 {
                    log(&seen, step);
                    yield_now().await;
                }
            }
        });
        assert!(world.crash_after_polls(N1, polls, Crash::MACHINE));
        simulation.run_for(SECOND).expect("runs");
        assert!(!world.is_up(N1));
        assert_eq!(lines(&seen).len() as u64, polls);
    }
}

#[test]
fn node_crashes_at_named_crash_point() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let seen = Log::default();
    let in_node = Arc::clone(&seen);
    world.boot(N1, move |env| {
        let seen = Arc::clone(&in_node);
        async move {
            for step in 0..5 {
                log(&seen, format!("before {step}"));
                assert!(!env.buggify("between write and sync"));
                log(&seen, format!("after {step}"));
                yield_now().await;
            }
            std::future::pending().await
        }
    });
    assert!(world.crash_at(N1, "between write and sync", 1, Crash::MACHINE));
    simulation.run_for(SECOND).expect("runs");
    assert!(!world.is_up(N1));
    assert_eq!(lines(&seen), ["before 0", "after 0", "before 1"]);
    assert_eq!(world.findings().1, 0, "a crash is no finding");
    assert!(world.restart(N1));
    simulation.run_for(SECOND).expect("runs");
    assert!(world.is_up(N1), "it is armed once");
    // A point that only a later incarnation passes.
    assert!(world.crash_at(N1, "between write and sync", 0, Crash::MACHINE));
    assert!(world.crash(N1, Crash::MACHINE) && world.restart(N1));
    simulation.run_for(SECOND).expect("runs");
    assert!(!world.is_up(N1), "it waits for the next incarnation");
}

#[test]
fn buggify_points_fire_at_configured_rate() {
    let simulation = simulation(1);
    let world = simulation.world();
    let env = world.client(1);
    assert!(!(0..100).any(|_| env.buggify("rare")));
    world.set_buggify(Buggify {
        enabled: 1.0,
        acts: 0.5,
        acts_seldom: 0.0,
    });
    let acted = (0..100).filter(|_| env.buggify("rare")).count() as u64;
    assert!((30..70).contains(&acted), "{acted}");
    assert_eq!(world.buggified().get("rare"), Some(&acted));
}

#[test]
fn timers_follow_clock_drift_and_leaps() {
    let mut simulation = simulation(1);
    let world = simulation.world();
    let woken = Log::default();
    for (node, seconds) in [(1, 10), (2, 10), (3, 10)] {
        let woken = Arc::clone(&woken);
        let world_in = world.clone();
        world.boot(NodeId(node), move |env| {
            let woken = Arc::clone(&woken);
            let world = world_in.clone();
            async move {
                let before = env.clock().monotonic();
                SimRuntime::sleep(SECOND * seconds).await;
                assert!(env.clock().monotonic() - before >= SECOND * seconds);
                log(&woken, format!("n{node} {}", world.now().as_secs()));
            }
        });
    }
    assert!(world.set_drift(Host::Node(NodeId(2)), 250_000), "runs a quarter faster");
    simulation.run_for(SECOND * 4).expect("runs");
    assert!(
        world.leap(Host::Node(NodeId(3)), SECOND * 7),
        "is past its deadline at once"
    );
    assert!(world.set_wall(Host::Node(NodeId(1)), -5_000_000_000));
    simulation.run_for(SECOND * 20).expect("runs");
    assert_eq!(lines(&woken), ["n3 4", "n2 8", "n1 10"]);
    assert!(!world.set_drift(Host::Client(9), 1), "nobody is there");
}

#[test]
fn random_streams_differ_by_host_and_incarnation() {
    use rand::Rng as _;
    let mut simulation = simulation(1);
    let world = simulation.world();
    let drawn = Log::default();
    for node in [1, 2] {
        let drawn = Arc::clone(&drawn);
        world.boot(NodeId(node), move |env| {
            let drawn = Arc::clone(&drawn);
            async move {
                let stream = Stream {
                    purpose: Purpose::Test,
                    a: 0,
                    b: 0,
                };
                log(&drawn, env.rng(stream).next_u64());
                log(&drawn, SimRuntime::thread_rng().next_u64());
                log(&drawn, SimRuntime::thread_rng().next_u64());
            }
        });
    }
    simulation.run_for(SECOND).expect("runs");
    assert!(world.restart(N1));
    simulation.run_for(SECOND).expect("runs");
    let mut drawn = lines(&drawn);
    assert_eq!(drawn.len(), 9);
    drawn.sort();
    drawn.dedup();
    assert_eq!(drawn.len(), 9, "all differ");
}
