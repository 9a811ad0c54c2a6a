//! The SQL clients. `service` prepares a server, `session` runs transactions, and `statements` writes their SQL.
//!
//! Libraries encode the messages and perform the logins. The connections are our own, because a test must know whether a
//! statement was sent, and general drivers hide results such as a `COMMIT` that rolled back.

mod address;
mod admin;
mod dialect;
#[cfg(feature = "mysql")]
pub(crate) mod mysql;
mod overlap;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod quota;
mod service;
mod session;
mod settings;
mod statements;
mod tables;
#[cfg(all(test, feature = "postgres", feature = "mysql"))]
mod tests;
mod topology;
mod wire;

const WORKLOADS: &[(&str, &[&str])] = &[
    ("append", &["txn"]),
    ("rw-register", &["txn"]),
    ("register", &["read", "write", "cas"]),
    ("set", &["add", "read"]),
    ("bank", &["transfer", "read"]),
    ("listing", &["add", "remove", "list"]),
];

/// Anomalies need transactions that overlap, so the default load is higher than for other systems.
const RATE: f64 = 1_000.0;
const KEYS: u32 = 10;
const CLIENTS: u32 = 10;
