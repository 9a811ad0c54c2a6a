//! Integration tests of the bundled store. One binary, since each links the whole crate: a new file is a module here.

mod against_etcd;
mod agreement;
mod alarms;
mod cluster;
mod defects_log;
mod defects_service;
mod folder;
mod group;
mod kv_model;
mod leases;
mod limits;
mod log_suite;
mod membership;
mod requests;
mod resources;
mod restore;
mod rights;
mod scale;
mod services;
mod slow_peers;
mod snapshots;
mod support;
mod upgrade;
mod users;
mod wal;
mod workarounds;
