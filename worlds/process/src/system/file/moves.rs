//! The moves of a walk in files: `moves` in a sequence, and `walk.json` in a run directory.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_history::{FaultKind, Record};
use tribunal_nemesis::walk::Load;
use tribunal_nemesis::walk::plan::{Connect, Interruption, Moment, Move, Operation, Until};
use tribunal_nemesis::walk::situation::SituationError;

/// The limits of a move's times, in failovers, and of its burst. They are far above what a walk chooses.
const FAILOVERS_MAX: f64 = 100.0;
const BURST_MAX: u32 = 1_000;

/// One move of a walk. It names nodes by their roles, and its times are multiples of the store's failover time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveTable {
    /// The nodes to connect: `all`, `none`, the `same` ones, or a majority that shares with the last one a follower
    /// (`without-leader`), the leader (`with-leader`), or the same node as before (`same-shared-node`).
    connect: Connection,
    /// How the other nodes are cut off: `isolate`, `link-hold` or `pause`. Default: `isolate`.
    #[serde(default, skip_serializing_if = "is_default")]
    cut: Cut,
    /// With `link-hold`, they can still send. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    one_way: bool,
    /// With `link-hold`, the replies to them stop first, and arrive after the failover. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    staggered: bool,
    /// They are also paused. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    pause: bool,
    /// The shared node restarts between the two majorities. With `interrupt`, a restart causes the activity. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    restart: bool,
    /// A fault on the links of the shared node: `link-delay`, `link-reorder` or `link-loss`. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    links: Option<Impairment>,
    /// A fault at the moment when the leader is cut off: `clock-drift`, `clock-jump`, `wall-clock-jump`, `sync-error`, `write-error`
    /// or `disk-full`. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    fault: Option<Claimed>,
    /// What an operator does: `join`, `leave`, `replace`, `hand-over` the leadership, or `wipe` a disk. Default: nothing.
    #[serde(default, skip_serializing_if = "is_default")]
    operator: Option<Operator>,
    /// A situation, such as `snapshot:kill:node`. Its fault lasts for `linger`, and the next move needs its node. Default: none.
    #[serde(default, skip_serializing_if = "is_default")]
    interrupt: Option<String>,
    /// The fault comes `during` the activity, just `after` it, or `before` it is requested. Default: `during`.
    #[serde(default, skip_serializing_if = "is_default")]
    moment: Timing,
    /// The number of kinds of file operation that pass before the fault. A burst of traffic counts as two. Default: 0.
    #[serde(default, skip_serializing_if = "is_default")]
    steps: u32,
    /// The links step the node, even if its disk could. Default: false.
    #[serde(default, skip_serializing_if = "is_default")]
    step_links: bool,
    /// How long the leader's links fail briefly, each on its own. Default: 0.
    #[serde(default, skip_serializing_if = "is_default")]
    flicker: f64,
    /// The number of writes for a leader that the move cuts off. Default: 0.
    #[serde(default, skip_serializing_if = "is_default")]
    burst: u32,
    /// The requests: `mixed`, only `reads`, a few writes (`probes`), or `quiet`. Default: `mixed`.
    #[serde(default, skip_serializing_if = "is_default")]
    load: Requests,
    /// What the move waits for: a `write`, an `election`, or `nothing`. Default: `write`.
    #[serde(default, skip_serializing_if = "is_default")]
    until: Awaited,
    /// How long it lasts after that. Default: 0.
    #[serde(default, skip_serializing_if = "is_default")]
    linger: f64,
    /// How long the leader then gets many writes. Default: 0.
    #[serde(default, skip_serializing_if = "is_default")]
    rush: f64,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Declares the words of a key, with the walk's value for each. The first is the default.
macro_rules! words {
    ($name:ident for $value:ty: $first:ident = $first_value:path $(, $other:ident = $other_value:path)*) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
        #[serde(rename_all = "kebab-case")]
        #[schemars(inline)]
        #[allow(clippy::enum_variant_names, reason = "the variants are the words in the file")]
        enum $name {
            #[default]
            $first,
            $($other),*
        }

        impl $name {
            fn value(self) -> $value {
                match self {
                    Self::$first => $first_value,
                    $(Self::$other => $other_value),*
                }
            }

            fn of(value: $value) -> Self {
                match value {
                    $($other_value => Self::$other,)*
                    _ => Self::$first,
                }
            }
        }
    };
}

words!(Connection for Connect: WithoutLeader = Connect::WithoutLeader, WithLeader = Connect::WithLeader,
    SameSharedNode = Connect::SameSharedNode, Same = Connect::Same, All = Connect::All, None = Connect::None);
words!(Cut for FaultKind: Isolate = FaultKind::Isolate, LinkHold = FaultKind::LinkHold, Pause = FaultKind::Pause);
words!(Impairment for FaultKind: LinkDelay = FaultKind::LinkDelay, LinkReorder = FaultKind::LinkReorder,
    LinkLoss = FaultKind::LinkLoss);
words!(Claimed for FaultKind: ClockDrift = FaultKind::ClockDrift, ClockJump = FaultKind::ClockJump,
    WallClockJump = FaultKind::WallJump, SyncError = FaultKind::SyncError, WriteError = FaultKind::WriteError,
    DiskFull = FaultKind::DiskFull);
words!(Operator for Operation: Replace = Operation::Replace, Join = Operation::Join, Leave = Operation::Leave,
    HandOver = Operation::HandOver, Wipe = Operation::Wipe);
words!(Requests for Load: Mixed = Load::Mixed, Reads = Load::Reads, Probes = Load::Probes, Quiet = Load::Quiet);
words!(Timing for Moment: During = Moment::During, After = Moment::After, Before = Moment::Before);
words!(Awaited for Until: Write = Until::Write, Election = Until::Election, Nothing = Until::Time);

/// A mistake in a move.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// A number is out of range.
    #[error(
        "`flicker`, `linger` and `rush` must be from 0 to {FAILOVERS_MAX}, and `burst` and `steps` at most {BURST_MAX}"
    )]
    Range,
    /// A key would have no effect.
    #[error("`moment`, `steps` and `step_links` need `interrupt`")]
    NoSituation,
    /// `interrupt` names no situation.
    #[error("`interrupt`: {0}")]
    Situation(#[from] SituationError),
}

impl MoveTable {
    /// Describes a move, with its times rounded.
    pub fn new(one: &Move) -> Self {
        let rounded = |failovers: f64| (failovers * 100.0).round() / 100.0;
        let aimed = one.interruption;
        Self {
            connect: Connection::of(one.connect),
            cut: Cut::of(one.cut),
            one_way: one.is_one_way,
            staggered: one.is_staggered,
            pause: one.pauses,
            fault: one.claimed.map(Claimed::of),
            operator: one.operation.map(Operator::of),
            flicker: rounded(one.flicker),
            interrupt: aimed.map(|aimed| aimed.situation.to_string()),
            moment: aimed.map(|aimed| Timing::of(aimed.moment)).unwrap_or_default(),
            steps: aimed.map_or(0, |aimed| aimed.steps),
            step_links: aimed.is_some_and(|aimed| aimed.steps_links),
            restart: aimed.map_or(one.restarts, |aimed| aimed.restarts),
            links: one.impairment.map(Impairment::of),
            burst: one.burst,
            load: Requests::of(one.load),
            until: Awaited::of(one.until),
            linger: rounded(one.linger),
            rush: rounded(one.rush),
        }
    }

    /// Returns the move, if it is valid.
    pub fn to_move(&self) -> Result<Move, MoveError> {
        let is_time = |failovers: &f64| (0.0..=FAILOVERS_MAX).contains(failovers);
        if ![self.flicker, self.linger, self.rush].iter().all(is_time) || self.burst.max(self.steps) > BURST_MAX {
            return Err(MoveError::Range);
        }

        if self.interrupt.is_none() && (self.moment != Timing::During || self.steps > 0 || self.step_links) {
            return Err(MoveError::NoSituation);
        }

        let mut one = Move::new(self.connect.value());
        one.cut = self.cut.value();
        one.is_one_way = self.one_way;
        one.is_staggered = self.staggered;
        one.pauses = self.pause;
        one.claimed = self.fault.map(Claimed::value);
        one.operation = self.operator.map(Operator::value);
        one.flicker = self.flicker;
        one.restarts = self.restart && self.interrupt.is_none();
        let situation = self.interrupt.as_deref().map(str::parse).transpose()?;
        one.interruption = situation.map(|situation| Interruption {
            situation,
            moment: self.moment.value(),
            steps: self.steps,
            steps_links: self.step_links,
            restarts: self.restart,
        });
        one.impairment = self.links.map(Impairment::value);
        one.burst = self.burst;
        one.load = self.load.value();
        one.until = self.until.value();
        one.linger = self.linger;
        one.rush = self.rush;
        Ok(one)
    }

    /// Returns the move as an inline table of TOML.
    pub fn to_toml(&self) -> String {
        let mut text = String::new();
        let written = self.serialize(toml::ser::ValueSerializer::new(&mut text));
        written.expect("TOML can express every field");
        text
    }
}

/// The moves that a failing run has made.
#[derive(Debug, Serialize, Deserialize)]
pub struct MadeMoves {
    /// The moves, in order.
    pub moves: Vec<MadeMove>,
}

/// A move that a run has made.
#[derive(Debug, Serialize, Deserialize)]
pub struct MadeMove {
    /// Its start in the history.
    pub time_ns: u64,
    /// The move.
    #[serde(rename = "move")]
    pub table: MoveTable,
}

impl MadeMoves {
    /// The name of the file in a run directory.
    pub const FILE: &str = "walk.json";

    /// Describes moves, each with the time of its start.
    pub fn new(moves: &[(u64, Move)]) -> Self {
        let moves = moves.iter().map(|(time_ns, one)| MadeMove {
            time_ns: *time_ns,
            table: MoveTable::new(one),
        });
        Self { moves: moves.collect() }
    }
}

impl Record for MadeMoves {
    const FORMAT: &'static str = "tribunal-walk";
    const VERSION: u32 = 2;
    const VERSION_MIN: u32 = 1;
}
