//! `tribunal __network [TICKET]`: owns the namespaces of a private network, or checks that a process can join one.

use std::path::PathBuf;

use clap::Args;

/// Arguments of `tribunal __network`.
#[derive(Clone, Debug, Args)]
pub struct NetworkArgs {
    /// Join the host of this ticket, and exit 0 or with the number of the error
    ticket: Option<PathBuf>,
}

pub fn run(args: &NetworkArgs) -> u8 {
    let Some(ticket) = &args.ticket else {
        tribunal_switch::serve();
        return 0;
    };
    match tribunal_switch::enter(ticket) {
        Ok(()) => 0,
        Err(error) => error.errno().and_then(|errno| errno.try_into().ok()).unwrap_or(u8::MAX),
    }
}
