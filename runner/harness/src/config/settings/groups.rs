//! The flags of `tribunal run` that other commands also have.
//!
//! A group names fields of [`RunConfig`], so each flag has one definition and one parser.

use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::Resettable;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::RunConfig;
use super::values::WorldName;

/// Defines a group, given the settings that its command implies. A flag may have a help text of its own.
macro_rules! flag_group {
    ($(#[$doc:meta])* $name:ident($implied:expr) { $($field:ident $(: $help:literal)?,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub struct $name(Box<RunConfig>);

        impl Default for $name {
            fn default() -> Self {
                Self(Box::new($implied))
            }
        }

        impl Deref for $name {
            type Target = RunConfig;

            fn deref(&self) -> &RunConfig {
                &self.0
            }
        }

        impl Args for $name {
            fn augment_args(command: Command) -> Command {
                command$(.arg(run_command_flag(stringify!($field))$(.help($help).long_help(None))?))*
            }

            fn augment_args_for_update(command: Command) -> Command {
                Self::augment_args(command)
            }
        }

        impl FromArgMatches for $name {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                let mut group = Self::default();
                group.update_from_arg_matches(matches)?;
                Ok(group)
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                $(self.0.$field = FlagValue::read(matches, stringify!($field));)*
                Ok(())
            }
        }
    };
}

flag_group! {
    /// The flags of every command that can report insufficient coverage.
    CoverageFlags(RunConfig::default()) {
        allow_untested,
    }
}

flag_group! {
    /// The settings of `tribunal crash-test`.
    CrashTestFlags(RunConfig { crash_test: true, name: "crash-test".to_owned(), ..RunConfig::default() }) {
        system: "System to test: a system file, or a name from `tribunal list systems`",
        nodes: "Number of nodes, which crash together [default: 1]",
        workload,
        defect,
        time_limit: "How long to try crash states [default: 30s, or 2m for several nodes; longer if a pass needs it]",
        concurrency: "Number of clients during a tour [default: 4 for one server, 2n for several]",
        keys,
        value_bytes,
        read_share,
        delete_share,
        op_timeout,
        liveness_bound,
        consistency,
        heartbeat_interval: "Heartbeat interval of the nodes [default: 10ms for one, 30ms for several]",
        election_timeout: "Election timeout of the nodes [default: five heartbeats]",
        snapshot_count,
        snapshot_catchup_entries,
        exclude,
        etcd_flag,
        filesystem,
        torn_sectors,
        network: "The nodes' network: `private`, `proxy` or `auto` [default: that of the system file, or auto for several nodes]",
        seed: "Seed for the requests, the tours and the order of the states [default: random]",
        fail_fast: "Stop at the first finding",
        allow_untested,
        check_time,
        check_memory,
        check_steps,
        runs_dir,
    }
}

flag_group! {
    /// The settings of each seed in a sweep of simulations.
    SimulationFlags(RunConfig { world: WorldName::Simulation, name: "simulate".to_owned(), ..RunConfig::default() }) {
        time_limit: "Simulated time under faults, per seed [default: 60s]",
        defect: "Plant a bug in the bundled store; see `tribunal list defects --world simulation`",
        nodes: "Number of nodes [default: chosen by the seed]",
        workload: "What the clients do; see `tribunal list workloads`",
        keys: "Number of keys that the workload uses [default: chosen by the seed]",
        value_bytes: "Size of the largest values [default: chosen by the seed]",
        concurrency: "Number of clients [default: 5]",
        rate: "Total operations per second [default: chosen by the seed]",
        nemesis: "Faults to inject; see `tribunal list faults --world simulation` [default: all]",
        nemesis_interval: "Mean time from the start of one fault to the next",
        partial_partitions,
        heartbeat_interval: "Heartbeat interval of the nodes [default: chosen by the seed]",
        election_timeout: "Election timeout of the nodes [default: chosen by the seed]",
    }
}

impl SimulationFlags {
    /// Returns the flags that were given, for the command line of another process.
    pub fn words(&self) -> Vec<String> {
        let given = self.flags().into_iter().filter(|(flag, _)| flag != "world");
        given
            .map(|(flag, value)| super::recorded::flag_word(&flag, &value))
            .collect()
    }

    /// Returns the planted bugs, separated by commas.
    pub fn defect(&self) -> Option<String> {
        self.flags().remove("defect")
    }
}

/// Returns a flag of `tribunal run`, without its ties to the other flags of that command.
fn run_command_flag(field: &str) -> Arg {
    static RUN: std::sync::LazyLock<Command> =
        std::sync::LazyLock::new(|| RunConfig::augment_args(Command::new("run")));

    let flag = RUN
        .get_arguments()
        .find(|arg| arg.get_id() == field)
        .expect("each field is a flag");
    let flag = flag
        .clone()
        .requires(Resettable::Reset)
        .help_heading(None)
        .display_order(Resettable::Reset);

    // The help of `tribunal run` lists the values of `--allow-untested`, which would bury a shorter command's flags.
    let takes_values = flag.get_action().takes_values();
    flag.hide_short_help(false).hide_possible_values(takes_values)
}

/// The type of a field of [`RunConfig`].
trait FlagValue {
    fn read(matches: &ArgMatches, field: &str) -> Self;
}

impl<T: Clone + Send + Sync + 'static> FlagValue for Option<T> {
    fn read(matches: &ArgMatches, field: &str) -> Self {
        matches.get_one(field).cloned()
    }
}

impl<T: Clone + Send + Sync + 'static> FlagValue for Vec<T> {
    fn read(matches: &ArgMatches, field: &str) -> Self {
        matches.get_many(field).into_iter().flatten().cloned().collect()
    }
}

impl FlagValue for bool {
    fn read(matches: &ArgMatches, field: &str) -> Self {
        matches.get_flag(field)
    }
}

/// The type of a flag that has a default value.
trait FlagWithDefault: Clone + Send + Sync + 'static {}

impl FlagWithDefault for Duration {}
impl FlagWithDefault for PathBuf {}
impl FlagWithDefault for u64 {}

impl<T: FlagWithDefault> FlagValue for T {
    fn read(matches: &ArgMatches, field: &str) -> Self {
        Option::read(matches, field).expect("it has a default")
    }
}
