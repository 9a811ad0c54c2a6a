//! The table of built-in specifications, and the functions that look one up by name.
//!
//! This module imports every check, and no check imports it. To add a specification, add it to `ALL`.

use itertools::Itertools;
use tribunal_history::Event;

use crate::consistency::Consistency::{self, Invariant, Linearizable};
use crate::engines::online::{self, Follow};
use crate::etcd::{leases, locks, requests, watches};
use crate::guarantees::invariants::{self, Bank, CausalReverse, TotalQueue};
use crate::guarantees::maelstrom::{
    self, Broadcast, DurableLog, Echo, EventualConvergence, GCounter, GSet, Guarantee, Kafka, ListingGuarantee,
    PnCounter,
};
use crate::guarantees::objects::check_objects;
use crate::guarantees::transactions::{self, ObjectKind};
use crate::guarantees::{counters, sets};
use crate::spec::erased::reader;
use crate::spec::named_mutex::NamedMutex;
use crate::spec::versioned_kv::VersionedKv;
use crate::spec::{
    CasRegister, Counter, EtcdKv, FifoQueue, Kv, MultiRegister, Mutex, Recorded, ReentrantMutex, Register, Set,
    UniqueIds, UnorderedQueue,
};
use crate::synthetic::sensitivity::{self, Sensitivity};
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// A specification that histories can be checked by.
#[derive(Clone, Copy, Debug)]
pub struct Specification {
    /// Its name.
    pub name: &'static str,
    /// A one-line summary.
    pub summary: &'static str,
    /// The default model: the strongest that the specification knows. An etcd history with reads marked serializable is
    /// checked by [`Consistency::SerializableReads`] instead.
    pub consistency: Consistency,
    pub(crate) check: CheckFn,
    /// Creates the online checker, if the specification has one.
    pub(crate) follow: Option<fn() -> Box<dyn Follow>>,
    /// See [`sensitivity`](crate::synthetic::sensitivity::sensitivity).
    pub(crate) sensitivity: SensitivityFn,
    /// See [`Specification::property`].
    pub(crate) property: Option<(&'static str, &'static str)>,
}

impl Specification {
    /// Returns the id and the title of its property in reports, if the property is not named after a consistency model.
    pub fn property(&self) -> Option<(&'static str, &'static str)> {
        self.property
    }
}

/// Checks a history.
type CheckFn = fn(&[Event], &Options) -> Result<HistoryVerdict, CheckError>;

/// Injects a number of errors of each kind into a history, and reports which ones would have been detected.
type SensitivityFn = fn(&[Event], usize, &Options) -> Result<Option<Sensitivity>, CheckError>;

/// Returns a specification that is neither followed online nor measured for sensitivity.
const fn offline_specification(
    name: &'static str,
    summary: &'static str,
    consistency: Consistency,
    check: CheckFn,
) -> Specification {
    Specification {
        name,
        summary,
        consistency,
        check,
        follow: None,
        sensitivity: |_, _, _| Ok(None),
        property: None,
    }
}

const fn linearizable_specification<S: Recorded>() -> Specification {
    Specification {
        follow: Some(online::generic_checker::<S>),
        sensitivity: sensitivity::of::<S>,
        ..offline_specification(S::NAME, S::SUMMARY, Linearizable, check_as::<S>)
    }
}

const fn invariant_specification<I: invariants::Invariant>() -> Specification {
    offline_specification(I::NAME, I::SUMMARY, Invariant, invariants::check_invariant::<I>)
}

const fn guarantee_specification<G: Guarantee>() -> Specification {
    Specification {
        sensitivity: maelstrom::measure_sensitivity::<G>,
        property: Some(G::PROPERTY),
        ..offline_specification(G::NAME, G::SUMMARY, Invariant, maelstrom::check_guarantee::<G>)
    }
}

/// All specifications, by name. A constant would be compiled again, with all that it names, wherever it is used.
static ALL: &[Specification] = &[
    Specification {
        sensitivity: sensitivity::workloads::measure_bank,
        ..invariant_specification::<Bank>()
    },
    guarantee_specification::<Broadcast>(),
    Specification {
        follow: Some(online::register_checker::<CasRegister>),
        ..linearizable_specification::<CasRegister>()
    },
    invariant_specification::<CausalReverse>(),
    Specification {
        check: |events, options| counters::check_counter_history(reader::<Counter>(), events, options),
        ..linearizable_specification::<Counter>()
    },
    guarantee_specification::<Echo>(),
    Specification {
        check: crate::etcd::revisions::check,
        sensitivity: sensitivity::measure_etcd,
        ..linearizable_specification::<EtcdKv>()
    },
    Specification {
        sensitivity: requests::measure_sensitivity,
        ..offline_specification(
            requests::SPECIFICATION,
            requests::SUMMARY,
            Linearizable,
            requests::check,
        )
    },
    guarantee_specification::<EventualConvergence<maelstrom::Counter>>(),
    guarantee_specification::<EventualConvergence<maelstrom::Register>>(),
    guarantee_specification::<EventualConvergence<maelstrom::Set>>(),
    Specification {
        follow: Some(online::fifo_checker),
        ..linearizable_specification::<FifoQueue>()
    },
    guarantee_specification::<GCounter>(),
    guarantee_specification::<GSet>(),
    guarantee_specification::<Kafka>(),
    Specification {
        check: check_kv,
        ..linearizable_specification::<Kv>()
    },
    Specification {
        sensitivity: leases::measure_sensitivity,
        ..offline_specification(leases::SPECIFICATION, leases::SUMMARY, Linearizable, leases::check)
    },
    Specification {
        name: transactions::LIST_APPEND,
        summary: "transactions that append to lists and read them",
        consistency: Consistency::StrictSerializable,
        check: transactions::check_lists,
        follow: None,
        property: None,
        sensitivity: |events, each, options| {
            sensitivity::transactions::measure_transactions(ObjectKind::Lists, events, each, options)
        },
    },
    guarantee_specification::<ListingGuarantee>(),
    Specification {
        sensitivity: locks::measure_sensitivity,
        ..offline_specification(locks::SPECIFICATION, locks::SUMMARY, Invariant, locks::check)
    },
    guarantee_specification::<DurableLog>(),
    offline_specification(
        transactions::LONG_FORK,
        "transactions that write one register, or read several from one snapshot",
        Consistency::SnapshotIsolation,
        transactions::check_long_fork,
    ),
    Specification {
        check: check_multi_register,
        ..linearizable_specification::<MultiRegister>()
    },
    linearizable_specification::<Mutex>(),
    linearizable_specification::<NamedMutex>(),
    guarantee_specification::<PnCounter>(),
    linearizable_specification::<ReentrantMutex>(),
    Specification {
        follow: Some(online::register_checker::<Register>),
        ..linearizable_specification::<Register>()
    },
    Specification {
        name: transactions::RW_REGISTER,
        summary: "transactions that write registers and read them",
        consistency: Consistency::StrictSerializable,
        check: transactions::check_registers,
        follow: None,
        property: None,
        sensitivity: |events, each, options| {
            sensitivity::transactions::measure_transactions(ObjectKind::Registers, events, each, options)
        },
    },
    Specification {
        check: sets::check_set_history,
        follow: Some(online::set_checker),
        ..linearizable_specification::<Set>()
    },
    Specification {
        sensitivity: sensitivity::workloads::measure_queue,
        ..invariant_specification::<TotalQueue>()
    },
    Specification {
        sensitivity: sensitivity::workloads::measure_unique_ids,
        ..linearizable_specification::<UniqueIds>()
    },
    linearizable_specification::<UnorderedQueue>(),
    Specification {
        sensitivity: |_, _, _| Ok(None),
        ..linearizable_specification::<VersionedKv>()
    },
    Specification {
        sensitivity: watches::measure_sensitivity,
        ..offline_specification(watches::SPECIFICATION, watches::SUMMARY, Invariant, watches::check)
    },
];

/// Returns all specifications, by name.
pub fn specifications() -> &'static [Specification] {
    ALL
}

/// Checks `events` by the specification with this name.
pub fn check(specification: &str, events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    match specifications().iter().find(|known| known.name == specification) {
        Some(known) => (known.check)(events, options),
        None => Err(CheckError::NoSuchSpecification {
            name: specification.to_owned(),
            known: specifications().iter().map(|known| known.name).join(", "),
        }),
    }
}

/// Checks `events` by the specification `S`, which may be your own.
pub fn check_as<S: Recorded>(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    check_objects(reader::<S>(), events, options)
}

/// Returns the online checker for a specification; none if there is none, so that a history can only be checked at its
/// end.
pub fn follow(specification: &str) -> Option<Box<dyn Follow>> {
    let known = specifications().iter().find(|known| known.name == specification)?;
    known.follow.map(|follow| follow())
}

/// Injects up to `each` errors of each kind, as far as the options allow. None if the history does not pass or cannot
/// be decided within them, or if this is not supported for the specification.
pub fn sensitivity(
    specification: &str,
    events: &[Event],
    each: usize,
    options: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    match specifications().iter().find(|known| known.name == specification) {
        Some(known) => (known.sensitivity)(events, each, options),
        None => Ok(None),
    }
}

fn check_kv(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    match is_kv_of_registers(events) {
        true => check_as::<CasRegister>(events, options),
        false => check_as::<Kv>(events, options),
    }
}

/// Returns true if a history of `kv` has a compare-and-set, which that specification lacks.
pub(crate) fn is_kv_of_registers(events: &[Event]) -> bool {
    let has = |function| {
        events
            .iter()
            .any(|event| matches!(event, Event::Invoke(call) if call.function == function))
    };
    has("cas") && !has("append")
}

/// Most events of a `multi-register` that go to the search at once.
pub(crate) const MULTI_REGISTER_SEARCHED_MAX: usize = 200;

/// Checks a history of `multi-register`: a long one by its dependencies if they confirm it, any other by a search.
fn check_multi_register(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    let long = transactions::LongHistory::new(MultiRegister::NAME, options.consistency);
    let confirmed = long
        .filter(|_| events.len() > MULTI_REGISTER_SEARCHED_MAX)
        .and_then(|mut long| {
            events.iter().try_for_each(|event| long.event(event)).ok()?;
            long.finish(&[], options).ok()?
        });
    confirmed.map_or_else(|| check_as::<MultiRegister>(events, options), Ok)
}
