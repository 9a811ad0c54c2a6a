//! Transactions: each anomaly in a hand-written history, examples from the literature, and brute force.

mod against_brute_force;
mod elle;
mod history;
mod named;
mod phantoms;
mod sessions;
mod visibility;
mod weak_definitions;
