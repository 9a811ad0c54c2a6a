//! Transactions: each anomaly in a hand-written history, examples from the literature, and brute force.

mod against_brute_force;
mod anomalies;
mod elle;
mod history;
mod phantoms;
mod sessions;
mod visibility;
mod weak_definitions;
