//! Engines and online checkers are compared with trying every order of many small histories.

#[path = "../support/numbered.rs"]
mod numbered;
#[path = "../support/small.rs"]
mod small;
#[path = "../support/worlds.rs"]
mod worlds;

mod engines;
mod etcd_requests;
mod locks_and_leases;
mod online;
mod online_deletes;
mod online_specifications;
mod watches;
