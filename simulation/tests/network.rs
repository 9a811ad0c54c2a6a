//! Tests of calls and streams over unreliable links.

use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use openraft_rt::AsyncRuntime;
use tribunal_env::{CallError, Env as _, PeerStream as _, Transport as _};
use tribunal_history::{MemberId, NodeId};
use tribunal_simulation::{Crash, Cut, Delay, Host, LinkSettings, Settings, SimEnv, SimRuntime, Simulation, World};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const P1: Host = Host::Node(N1);
const P2: Host = Host::Node(N2);
const M2: MemberId = MemberId(0xb0b);
const SECOND: Duration = Duration::from_secs(1);

/// Two nodes; the second one responds as the method demands, and records the calls that it executed.
struct Pair {
    simulation: Simulation,
    world: World,
    executed: Arc<Mutex<Vec<String>>>,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut simulation = Simulation::new(Settings {
            seed,
            ..Settings::default()
        });
        let world = simulation.world();
        let executed = Arc::new(Mutex::new(Vec::new()));
        assert!(world.boot(N1, |_| std::future::pending()));
        let kept = Arc::clone(&executed);
        assert!(world.boot(N2, move |env| {
            let kept = Arc::clone(&kept);
            env.serve(move |from, method, body| {
                let kept = Arc::clone(&kept);
                async move {
                    let text = format!("{from} {}", String::from_utf8_lossy(&body));
                    kept.lock().expect("not poisoned").push(text);
                    match method {
                        "slow" => SimRuntime::sleep(SECOND / 2).await,
                        "no" => return Err(CallError::Refused("not the leader".to_owned())),
                        "broken" => panic!("a broken handler"),
                        _ => {}
                    }
                    Ok(Bytes::from([b"re: ", &body[..]].concat()))
                }
            });
            env.serve_streams(|_, _, mut stream| async move {
                while let Ok(Some(body)) = stream.receive().await {
                    if body == "close" || stream.send(body).await.is_err() {
                        return;
                    }
                }
            });
            std::future::pending()
        }));
        world.add_member(M2, N2);
        world.set_links(LinkSettings {
            delay: Delay::uniform(Duration::from_millis(1), Duration::from_millis(5)),
            ..LinkSettings::default()
        });
        simulation.run_for(Duration::from_millis(1)).expect("boots");
        Self {
            simulation,
            world,
            executed,
        }
    }

    fn env(&self) -> SimEnv {
        self.world.env(P1).expect("it lives")
    }

    /// Calls the second node from the first one, and returns the response and its duration.
    fn call(&mut self, method: &'static str, body: &'static str) -> (Result<Bytes, CallError>, Duration) {
        let env = self.env();
        let start = self.world.now();
        let call = env.transport().call(M2, method, Bytes::from(body), SECOND);
        let answer = self.simulation.run_until(SECOND * 60, call).expect("it ends");
        (answer, self.world.now() - start)
    }

    fn executed(&self) -> Vec<String> {
        self.executed.lock().expect("not poisoned").clone()
    }

    fn set(&self, from: Host, to: Host, change: impl FnOnce(&mut LinkSettings)) {
        let mut settings = LinkSettings {
            delay: Delay::uniform(Duration::from_millis(1), Duration::from_millis(5)),
            ..LinkSettings::default()
        };
        change(&mut settings);
        self.world.set_link(from, to, Some(settings));
    }
}

fn is_refused(answer: &Result<Bytes, CallError>) -> bool {
    matches!(answer, Err(CallError::Refused(_)))
}

fn is_unknown(answer: &Result<Bytes, CallError>) -> bool {
    matches!(answer, Err(CallError::TimedOut(_)))
}

#[test]
fn call_takes_one_round_trip() {
    let mut pair = Pair::new(1);
    let (answer, took) = pair.call("echo", "hello");
    assert_eq!(answer, Ok(Bytes::from("re: hello")));
    assert!(
        (Duration::from_millis(2)..=Duration::from_millis(10)).contains(&took),
        "{took:?}"
    );
    assert_eq!(pair.executed(), ["n1 hello"]);
    let client = pair.world.client(4);
    let call = client.transport().call(M2, "echo", Bytes::from("hi"), SECOND);
    assert_eq!(pair.simulation.run_until(SECOND, call), Ok(Ok(Bytes::from("re: hi"))));
    assert_eq!(pair.executed(), ["n1 hello", "c4 hi"]);
    let stranger = client.transport().call(MemberId(9), "echo", Bytes::new(), SECOND);
    assert!(is_refused(
        &pair.simulation.run_until(SECOND, stranger).expect("it ends")
    ));
}

#[test]
fn caller_receives_handler_result() {
    let mut pair = Pair::new(1);
    assert_eq!(
        pair.call("no", "x").0,
        Err(CallError::Refused("not the leader".to_owned()))
    );
    assert_eq!(pair.world.findings().1, 0);
    assert!(is_unknown(&pair.call("broken", "x").0));
    assert_eq!(pair.world.findings().1, 1, "and the panic is found");
}

#[test]
fn call_is_refused_by_dead_process_and_times_out_on_dead_machine() {
    for (crash, is_quick) in [(Crash::PROCESS, true), (Crash::REBOOT, true), (Crash::MACHINE, false)] {
        let mut pair = Pair::new(1);
        assert!(pair.world.crash(N2, crash));
        let (answer, took) = pair.call("echo", "x");
        assert_eq!(
            (is_refused(&answer), took < SECOND / 10),
            (is_quick, is_quick),
            "{answer:?}"
        );
        assert!(pair.world.restart(N2));
        assert!(pair.call("echo", "x").0.is_ok());
    }
}

#[test]
fn call_interrupted_by_crash_is_indeterminate() {
    for (crash, took_max) in [(Crash::PROCESS, SECOND / 2), (Crash::MACHINE, SECOND * 2)] {
        let mut pair = Pair::new(1);
        let world = pair.world.clone();
        drop(pair.world.spawn(Host::Harness, async move {
            world.sleep(SECOND / 4).await;
            world.crash(N2, crash);
        }));
        let (answer, took) = pair.call("slow", "x");
        assert!(is_unknown(&answer), "{answer:?}");
        assert!(took < took_max, "{took:?}");
        assert_eq!(pair.executed().len(), 1);
    }
}

#[test]
fn one_way_partition_drops_or_refuses_calls() {
    // The request is cut, then the response, then the request by a link that refuses.
    for (from, to, cut, executes, refuses) in [
        (P1, P2, Cut::Silent, false, false),
        (P2, P1, Cut::Silent, true, false),
        (P1, P2, Cut::Refusing, false, true),
    ] {
        let mut pair = Pair::new(1);
        pair.world.cut(from, to, cut);
        let (answer, took) = pair.call("echo", "x");
        assert_eq!(is_refused(&answer), refuses, "{answer:?}");
        assert_eq!(is_unknown(&answer), !refuses, "{answer:?}");
        assert_eq!(took >= SECOND, !refuses);
        assert_eq!(!pair.executed().is_empty(), executes);
        assert_eq!(pair.world.link_counters(from, to).cut, 1);
        pair.world.heal(from, to);
        assert!(pair.call("echo", "y").0.is_ok());
    }
}

#[test]
fn held_messages_arrive_when_they_are_released() {
    let mut pair = Pair::new(1);
    pair.world.hold(P1, P2);
    assert!(is_unknown(&pair.call("echo", "1").0));
    assert!(is_unknown(&pair.call("echo", "2").0));
    assert!(pair.executed().is_empty());
    assert_eq!(pair.world.release(P1, P2), 2);
    pair.simulation.run_for(SECOND).expect("runs");
    assert_eq!(pair.executed(), ["n1 1", "n1 2"], "long after their callers gave up");
}

/// Sends a hundred calls, one per millisecond, and returns the order in which they are executed.
fn send_hundred_calls(pair: &mut Pair, env: SimEnv) -> Vec<u32> {
    for number in 0..100_u32 {
        let env = env.clone();
        drop(pair.world.spawn(Host::Harness, async move {
            let body = Bytes::from(number.to_string());
            env.transport().call(M2, "echo", body, SECOND).await
        }));
        pair.simulation.run_for(Duration::from_millis(1)).expect("runs");
    }
    // Longer than the delay of a copy.
    pair.simulation.run_for(SECOND * 3).expect("runs");
    let number = |line: &String| line.split(' ').nth(1).and_then(|word| word.parse().ok());
    pair.executed()
        .iter()
        .map(|line| number(line).expect("a number"))
        .collect()
}

#[test]
fn healthy_link_delivers_once_in_order() {
    let mut pair = Pair::new(1);
    let env = pair.env();
    assert_eq!(send_hundred_calls(&mut pair, env), (0..100).collect::<Vec<_>>());
}

#[test]
fn links_drop_duplicate_and_reorder_calls_as_configured() {
    let mut lossy = Pair::new(1);
    lossy.set(P1, P2, |link| link.loss = 0.3);
    let env = lossy.env();
    let executed = send_hundred_calls(&mut lossy, env);
    assert!((50..90).contains(&executed.len()), "{}", executed.len());
    assert_eq!(lossy.world.link_counters(P1, P2).lost as usize, 100 - executed.len());

    let mut doubling = Pair::new(1);
    doubling.set(P1, P2, |link| link.duplication = 0.3);
    let env = doubling.env();
    let executed = send_hundred_calls(&mut doubling, env);
    let doubled = doubling.world.link_counters(P1, P2).duplicated as usize;
    assert!((10..50).contains(&doubled));
    assert_eq!(executed.len(), 100 + doubled);

    let mut mixing = Pair::new(1);
    mixing.set(P1, P2, |link| link.reordering = 0.3);
    let env = mixing.env();
    let executed = send_hundred_calls(&mut mixing, env);
    assert_ne!(executed, (0..100).collect::<Vec<_>>());
    assert_eq!(executed.into_iter().collect::<BTreeSet<_>>().len(), 100);
}

#[test]
fn client_calls_are_never_duplicated() {
    let mut pair = Pair::new(1);
    let client = pair.world.client(1);
    pair.set(Host::Client(1), P2, |link| link.duplication = 1.0);
    assert_eq!(send_hundred_calls(&mut pair, client).len(), 100);
}

#[test]
fn refused_call_is_never_executed() {
    // The link duplicates and reorders while the node crashes and restarts again and again.
    let mut refused = 0;
    for seed in 0..20 {
        let mut pair = Pair::new(seed);
        pair.set(P1, P2, |link| {
            link.duplication = 0.5;
            link.reordering = 0.5;
            link.loss = 0.05;
            link.reordering_max = SECOND / 2;
        });
        let world = pair.world.clone();
        drop(pair.world.spawn(Host::Harness, async move {
            for _ in 0..20 {
                world.crash(N2, Crash::PROCESS);
                world.sleep(SECOND / 10).await;
                world.restart(N2);
                world.sleep(SECOND / 10).await;
            }
        }));
        let mut calls = Vec::new();
        for number in 0..100_u32 {
            let env = pair.env();
            calls.push(pair.world.spawn(Host::Harness, async move {
                let body = Bytes::from(number.to_string());
                (number, env.transport().call(M2, "echo", body, SECOND).await)
            }));
            pair.simulation.run_for(Duration::from_millis(30)).expect("runs");
        }
        pair.simulation.run_for(SECOND * 3).expect("runs");
        let executed = pair.executed();
        for call in calls {
            let (number, answer) = pair
                .simulation
                .run_until(SECOND, call)
                .expect("done")
                .expect("no panic");
            let was_executed = executed.contains(&format!("n1 {number}"));
            assert!(!is_refused(&answer) || !was_executed, "seed {seed}: {number}");
            assert!(answer.is_err() || was_executed, "seed {seed}: {number}");
            refused += u32::from(is_refused(&answer));
        }
    }
    assert!(refused > 100, "{refused}");
}

#[test]
fn bandwidth_limit_delays_messages() {
    let mut pair = Pair::new(1);
    pair.set(P1, P2, |link| link.bytes_per_second = Some(1_000));
    let (answer, took) = pair.call(
        "echo",
        "0123456789012345678901234567890123456789012345678901234567890123456789",
    );
    assert!(answer.is_ok());
    assert!(took > Duration::from_millis(130), "{took:?}");
}

/// A slow link drops messages when too many are waiting, and is a normal one again soon after.
#[test]
fn slow_link_drops_messages_beyond_backlog_limit() {
    let mut pair = Pair::new(1);
    pair.set(P1, P2, |link| link.bytes_per_second = Some(100));
    let env = pair.env();
    let calls = async {
        let body = Bytes::from(vec![b'x'; 936]);
        let calls = (0..20).map(|_| {
            let env = env.clone();
            let body = body.clone();
            async move { env.transport().call(M2, "echo", body, SECOND).await }
        });
        futures_util::future::join_all(calls).await
    };
    let answers = pair.simulation.run_until(SECOND * 60, calls).expect("no panic");
    assert!(answers.iter().all(Result::is_err), "a thousand bytes take ten seconds");
    assert_eq!(pair.world.link_counters(P1, P2).lost, 18);
    pair.set(P1, P2, |link| link.bytes_per_second = None);
    pair.simulation.run_for(SECOND).expect("no panic");
    let (answer, took) = pair.call("echo", "soon");
    assert!(answer.is_ok() && took < SECOND / 10, "{took:?}");
}

#[test]
fn stream_keeps_order_over_lossy_link_and_closes_cleanly() {
    let mut pair = Pair::new(1);
    pair.set(P1, P2, |link| link.loss = 0.2);
    let env = pair.env();
    let talk = async {
        let mut stream = env.transport().stream(M2, "echo").await.expect("accepted");
        for number in 0..50_u32 {
            stream.send(Bytes::from(number.to_string())).await.expect("sent");
        }
        for number in 0..50_u32 {
            assert_eq!(stream.receive().await, Ok(Some(Bytes::from(number.to_string()))));
        }
        stream.send(Bytes::from("close")).await.expect("sent");
        stream.receive().await
    };
    assert_eq!(pair.simulation.run_until(SECOND * 60, talk), Ok(Ok(None)));
    assert!(pair.world.link_counters(P1, P2).lost > 0);
}

#[test]
fn stream_breaks_after_partition_drops_its_data() {
    let mut pair = Pair::new(1);
    let env = pair.env();
    let world = pair.world.clone();
    let talk = async {
        let mut stream = env.transport().stream(M2, "echo").await.expect("accepted");
        stream.send(Bytes::from("1")).await.expect("sent");
        assert_eq!(stream.receive().await, Ok(Some(Bytes::from("1"))));
        world.cut(P1, P2, Cut::Silent);
        stream.send(Bytes::from("2")).await.expect("it cannot know");
        world.sleep(SECOND).await;
        world.heal(P1, P2);
        let broken = (stream.send(Bytes::from("3")).await, stream.receive().await);
        assert_matches!(broken, (Err(CallError::TimedOut(_)), Err(CallError::TimedOut(_))));
        let mut idle = env.transport().stream(M2, "echo").await.expect("accepted");
        world.cut(P1, P2, Cut::Silent);
        world.sleep(SECOND).await;
        world.heal(P1, P2);
        idle.send(Bytes::from("4")).await.expect("nothing was stuck");
        idle.receive().await
    };
    let answer = pair.simulation.run_until(SECOND * 60, talk);
    assert_eq!(answer, Ok(Ok(Some(Bytes::from("4")))));
    assert_eq!(pair.world.link_counters(P1, P2).streams_broken, 1);
}

#[test]
fn stream_breaks_when_peer_is_lost() {
    let mut pair = Pair::new(1);
    let env = pair.env();
    let world = pair.world.clone();
    let talk = async {
        let mut stream = env.transport().stream(M2, "echo").await.expect("accepted");
        world.crash(N2, Crash::PROCESS);
        let broken = stream.receive().await;
        assert_matches!(broken, Err(CallError::TimedOut(_)));
        let refused = env.transport().stream(M2, "echo").await;
        assert!(matches!(refused, Err(CallError::Refused(_))));
        world.crash(N2, Crash::MACHINE);
        world.restart(N2);
        world.sleep(SECOND).await;
        let mut stream = env.transport().stream(M2, "echo").await.expect("accepted");
        world.crash(N2, Crash::MACHINE);
        world.restart(N2);
        stream
            .send(Bytes::from("to the life before"))
            .await
            .expect("it cannot know");
        stream.receive().await
    };
    let broken = pair.simulation.run_until(SECOND * 60, talk).expect("it ends");
    assert_matches!(broken, Err(CallError::TimedOut(_)));
}

#[test]
fn slow_reader_applies_backpressure() {
    let mut pair = Pair::new(1);
    let env = pair.env();
    let world = pair.world.clone();
    let talk = async {
        let mut stream = env.transport().stream(M2, "echo").await.expect("accepted");
        world.pause(N2);
        let flood = async {
            for _ in 0..1000 {
                stream.send(Bytes::from("x")).await.expect("sent");
            }
        };
        let waited = SimRuntime::timeout(SECOND, flood).await;
        assert!(waited.is_err(), "a thousand messages fit into nowhere");
    };
    assert_eq!(pair.simulation.run_until(SECOND * 60, talk), Ok(()));
}
