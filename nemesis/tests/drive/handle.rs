//! Tests the fault handle and the wait on their own, as a phase uses them.

use tribunal_nemesis::{PlacedFault, Waited, Watch};

use super::*;

/// Gives `phase` a nemesis and a watch that is over after a minute, undoes what it has left, and returns the diary.
fn run_phase(habits: Habits, phase: impl AsyncFnOnce(&mut Nemesis<World, Fake>, &Watch<'_, World>)) -> Vec<String> {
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
        let mut nemesis = Nemesis::new(world.clone(), target, diary.clone());
        let watch = Watch::new(&world, Duration::from_millis(100), || world.now().as_secs() >= 60);

        phase(&mut nemesis, &watch).await;
        nemesis.undo_all().await.expect("it is undone");
        assert_eq!(nemesis.target.active, [], "something is still in force");

        // The times and the first words say enough.
        let shorten =
            |line: &String| Vec::from_iter(line.split(" [").next().unwrap().split_whitespace().take(3)).join(" ");
        diary.lines().iter().map(shorten).collect()
    })
}

fn kill_n1() -> PlacedFault {
    PlacedFault::on(kill_leader(), &[NodeId(1)])
}

#[test]
fn inject_returns_with_proof_and_fault_is_undone_once() {
    let habits = Habits {
        proved_after: Some(Duration::from_millis(250)),
        ..Habits::default()
    };
    let lines = run_phase(habits, async |nemesis, watch| {
        let kill = nemesis.inject(kill_n1(), watch).await.expect("it is proved");
        assert!(kill.is_proved());
        nemesis.undo(&kill).await.expect("it is undone");
        nemesis.undo(&kill).await.expect("nothing to do");
    });
    assert_eq!(
        lines,
        [
            "0 0 Start",
            "0 start kill",
            "300 0 Effective",
            "300 stop kill",
            "300 0 Stop"
        ]
    );
}

#[test]
fn inject_undoes_a_fault_without_proof() {
    let habits = Habits {
        proved_after: None,
        ..Habits::default()
    };
    let lines = run_phase(habits, async |nemesis, watch| {
        let error = nemesis.inject(kill_n1(), watch).await.expect_err("no proof");
        assert_eq!(error.0, "nothing was held");
        assert_eq!(nemesis.target.active, []);
    });
    assert_eq!(lines[2..], ["20000 0 NoEffect", "20000 stop kill", "20000 0 Stop"]);
}

#[test]
fn fault_is_undone_if_its_phase_is_dropped_during_the_start() {
    let habits = Habits {
        start_takes: Duration::from_secs(5),
        ..Habits::default()
    };
    let lines = run_phase(habits, async |nemesis, watch| {
        let injected = tokio::time::timeout(Duration::from_secs(1), nemesis.inject(kill_n1(), watch));
        assert!(injected.await.is_err());
    });
    assert_eq!(lines[2..], ["1000 0 NoEffect", "1000 stop kill", "1000 0 Stop"]);
}

#[test]
fn probe_is_recorded_as_ended_before_it_is_undone() {
    let lines = run_phase(Habits::default(), async |nemesis, watch| {
        nemesis.inject(kill_n1().in_probe(), watch).await.expect("it is proved");
    });
    assert!(lines[3].ends_with(" Stop") && lines[4] == "0 stop kill", "{lines:?}");
}

#[test]
fn wait_is_met_missed_or_blind() {
    run_phase(Habits::default(), async |_, watch| {
        let mut looks = 0;
        let mut count_to = async |goal, bound| {
            let look = async || {
                looks += 1;
                if looks >= goal { Ok(looks) } else { Err(looks) }
            };
            watch.retry(Duration::from_secs(bound), look).await
        };
        assert_eq!(count_to(3, 1).await, Waited::Met(3));
        assert_eq!(count_to(99, 0).await, Waited::Missed(4));
        assert_eq!(count_to(99, 1).await, Waited::Missed(15));
        assert_eq!(count_to(u32::MAX, 3_600).await, Waited::Blind);
    });
}
