//! `tribunal __network [TICKET]`: owns the namespaces of a private network, or checks that a process can join one.
//! `tribunal __janitor ENGINE OWNER` removes the containers of a run when its standard input closes.

use std::path::PathBuf;

use clap::Args;
use tribunal_world_process::{compose, helper};

/// Arguments of `tribunal __network`.
#[derive(Clone, Debug, Args)]
pub(crate) struct NetworkArgs {
    /// Join the host of this ticket, and exit 0 or with the number of the error
    ticket: Option<PathBuf>,
}

pub(crate) fn run(args: &NetworkArgs) -> u8 {
    let Some(ticket) = &args.ticket else {
        tribunal_switch::serve();
        return 0;
    };
    match tribunal_switch::enter(ticket) {
        Ok(()) => 0,
        Err(error) => error.errno().and_then(|errno| errno.try_into().ok()).unwrap_or(u8::MAX),
    }
}

/// Arguments of `tribunal __janitor`.
#[derive(Clone, Debug, Args)]
pub(crate) struct JanitorArgs {
    /// Container engine
    engine: String,
    /// Label of the containers, networks and volumes
    owner: String,
}

pub(crate) fn run_janitor(args: &JanitorArgs) -> u8 {
    let Err(error) = compose::serve_janitor(&args.engine, &args.owner, &helper::path()) else {
        return 0;
    };
    say!("some containers were not removed; `tribunal doctor` tries again: {error}");
    1
}
