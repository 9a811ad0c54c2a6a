//! Tests of the checker's verdicts, counterexamples, names and sentences. They are one binary, since each binary links
//! the whole crate: a new file is a module here. Tests that try every order of many histories are in `every_order`.

mod anomaly_classes;
mod chains;
mod check;
mod definitions;
mod differential;
mod direct_checks;
mod durability;
mod eventual;
mod formats;
mod hierarchy;
mod imported_histories;
mod layers;
#[path = "support/many.rs"]
mod many;
mod minimise;
mod published_histories;
mod queues;
mod revisions;
mod scaling;
mod sensitivity;
mod serializable_reads;
#[path = "support/small.rs"]
mod small;
mod specifications;
mod strings;
mod support;
mod transactions;
mod values;
mod weak_consistency;
mod workloads;
mod zones;
