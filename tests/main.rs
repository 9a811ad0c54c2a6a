//! Tests of the whole of Tribunal: its command line, its worlds and the rules for its source. They are one binary,
//! since each binary would link the whole crate. A new file is a module here. Tests that take more than a few
//! seconds belong in `tests/e2e/`.

mod check_paths;
mod ci_examples;
mod cli;
mod conformance;
mod durable;
mod evidence;
mod findings;
mod foreign;
mod ignored_settings;
mod layers;
mod manual;
mod mappings;
mod model;
mod process_world;
mod reference;
mod secrets;
mod smoke;
mod started_as_etcd;
mod support;
mod tables;
mod terminal;
mod text;
mod tidy;
mod verdicts;
