//! The simulated world.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_history::{Evidence, MemberId, NodeId};
use tribunal_simulation::{
    Crash, DiskSettings, FindingKind, Host, Settings, SimEnv, Simulation, UnsyncedWeights, World as SimWorld,
};

use crate::conformance::other::{ON_PURPOSE, Script};
use crate::conformance::world::{DOWN, HERE, THERE, World};

/// The simulated world with a single seed; the simulator's own tests compare seeds.
pub(crate) struct Simulated {
    world: SimWorld,
    script: Script,
    /// True if the next incarnation of the other member serves streams.
    serves_streams: Arc<AtomicBool>,
}

/// Time limit in virtual time, which costs nothing.
const WITHIN: Duration = Duration::from_secs(600);

fn node(member: MemberId) -> NodeId {
    NodeId(u16::try_from(member.0).expect("a small number"))
}

impl Simulated {
    /// Starts the other member. Its later incarnations run the same program.
    fn boot_there(&self) {
        let script = self.script.clone();
        let serves_streams = Arc::clone(&self.serves_streams);
        let program = move |env: SimEnv| {
            let calls = script.clone();
            env.serve(move |_, method, body| calls.clone().answer(method.to_owned(), body));
            if serves_streams.load(Ordering::Relaxed) {
                let streams = script.clone();
                env.serve_streams(move |_, method, stream| streams.clone().converse(method.to_owned(), stream));
            }
            std::future::pending()
        };
        assert!(self.world.boot(node(THERE), program));
    }
}

impl World for Simulated {
    type Env = SimEnv;

    fn run(act: impl AsyncFnOnce(&Self)) {
        let mut simulation = Simulation::new(Settings {
            seed: 20_261_126,
            ..Settings::default()
        });
        let world = simulation.world();
        for member in [HERE, THERE, DOWN] {
            world.add_member(member, node(member));
        }
        world.boot(node(HERE), |_| std::future::pending());
        world.set_disk(
            node(HERE),
            DiskSettings {
                unsynced: UnsyncedWeights::LOST,
                ..world.disk(node(HERE))
            },
        );
        let this = Self {
            world,
            script: Script::default(),
            serves_streams: Arc::new(AtomicBool::new(true)),
        };
        this.boot_there();
        simulation
            .run_until(WITHIN, act(&this))
            .expect("the case comes to its end");
        for finding in this.world.findings().0 {
            let is_on_purpose = matches!(&finding.kind, FindingKind::Panic { message, .. } if message == ON_PURPOSE);
            assert!(is_on_purpose, "{finding}");
        }
    }

    fn here(&self) -> SimEnv {
        self.world.env(Host::Node(node(HERE))).expect("it lives")
    }

    fn restart_here(&self) {
        assert!(self.world.crash(node(HERE), Crash::MACHINE));
        assert!(self.world.restart(node(HERE)));
    }

    fn kill_there(&self) {
        assert!(self.world.crash(node(THERE), Crash::PROCESS));
    }

    async fn start_there(&self, serves_streams: bool) {
        self.serves_streams.store(serves_streams, Ordering::Relaxed);
        assert!(self.world.restart(node(THERE)));
    }

    fn script(&self) -> &Script {
        &self.script
    }

    fn settled(&self) -> Vec<Evidence> {
        let recorded = self.world.take_evidence();
        recorded.into_iter().map(|recorded| recorded.stamped.evidence).collect()
    }
}
