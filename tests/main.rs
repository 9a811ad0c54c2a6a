//! Tests of the whole of Tribunal: its command line, its worlds and the rules for its source. They are one binary,
//! since each binary would link the whole crate. A new file is a module here.

mod campaign;
mod ci_examples;
mod cli;
mod conformance;
mod durable;
mod foreign;
mod maelstrom;
mod own_store;
mod process_world;
mod received;
mod released;
mod requests;
mod simulation_world;
mod started_as_etcd;
mod text;
mod tidy;
mod verdicts;
