//! Clocks, random streams and evidence.

use std::time::Duration;

use rand_chacha::rand_core::Rng as _;
use tribunal_env::{AsyncRuntime, Clock as _, Env, Purpose, Stream};
use tribunal_history::Evidence;

use crate::conformance::in_every_world;
use crate::conformance::real::Real;
use crate::conformance::simulated::Simulated;
use crate::conformance::world::World;

in_every_world! {
    real: crate::conformance::clock::Real, simulated: crate::conformance::clock::Simulated => [
        the_clock_never_goes_back,
        sleep_lasts_requested_duration,
        wall_clock_shows_plausible_date,
        random_streams_follow_their_labels_and_the_incarnation,
        settled_evidence_survives_process_exit,
        fault_points_are_inactive_by_default,
    ]
}

async fn sleep<E: Env>(duration: Duration) {
    E::Runtime::sleep(duration).await;
}

fn the_clock_never_goes_back<W: World>() {
    W::run(async |world| {
        let env = world.here();
        let mut last = env.clock().monotonic();
        for step in 0..200 {
            if step % 20 == 0 {
                sleep::<W::Env>(Duration::from_millis(1)).await;
            }
            let now = env.clock().monotonic();
            assert!(now >= last, "{now:?} after {last:?}");
            last = now;
        }
    });
}

fn sleep_lasts_requested_duration<W: World>() {
    W::run(async |world| {
        let env = world.here();
        for micros in [0, 1, 999, 1_000, 20_001] {
            let duration = Duration::from_micros(micros);
            let before = env.clock().monotonic();
            sleep::<W::Env>(duration).await;
            let slept = env.clock().monotonic() - before;
            assert!(slept >= duration, "{slept:?} for {duration:?}");
        }
    });
}

fn wall_clock_shows_plausible_date<W: World>() {
    W::run(async |world| {
        let env = world.here();
        let before = env.clock().wall();
        sleep::<W::Env>(Duration::from_millis(2)).await;
        // 2020 and 2120. The system's clock may be adjusted during the test, so nothing more precise is checked.
        for wall in [before, env.clock().wall()] {
            assert!((1_577_836_800..4_733_510_400).contains(&wall.as_secs()), "{wall:?}");
        }
    });
}

fn random_streams_follow_their_labels_and_the_incarnation<W: World>() {
    W::run(async |world| {
        let draw = |env: &W::Env, purpose, a| env.rng(Stream { purpose, a, b: 0 }).next_u64();
        let env = world.here();
        let first = draw(&env, Purpose::Test, 1);
        assert_eq!(first, draw(&env, Purpose::Test, 1), "asked again");
        assert_eq!(first, draw(&env.clone(), Purpose::Test, 1), "a clone is the same world");
        assert_ne!(first, draw(&env, Purpose::Test, 2));
        assert_ne!(first, draw(&env, Purpose::Workload, 1));
        drop(env);
        world.restart_here();
        assert_ne!(first, draw(&world.here(), Purpose::Test, 1), "another incarnation");
    });
}

fn settled_evidence_survives_process_exit<W: World>() {
    W::run(async |world| {
        let env = world.here();
        let said = ["first", "second", "third"].map(str::to_owned);
        let events = said.map(|error| Evidence::SyncFailed { error });
        for event in &events {
            env.record(event.clone());
        }
        env.settle().await.expect("it is written");
        env.settle().await.expect("nothing is left to write");
        drop(env);
        world.restart_here();
        assert_eq!(world.settled(), events);
    });
}

fn fault_points_are_inactive_by_default<W: World>() {
    W::run(async |world| {
        let env = world.here();
        assert!((0..1000).all(|_| !env.buggify("conformance")));
    });
}
