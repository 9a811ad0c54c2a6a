//! Engines and online checkers are compared with trying every order of many small histories.

#[path = "../support/numbered.rs"]
mod numbered;
#[path = "../support/small.rs"]
mod small;
#[path = "../support/worlds.rs"]
mod worlds;

mod engines;
mod online;
mod online_all;
mod online_order;
mod requests;
mod services;
mod watches;
