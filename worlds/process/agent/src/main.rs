//! The agent as a program of its own, for SSH hosts that cannot run the `tribunal` program.

use std::process::ExitCode;

fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().skip(2).collect();
    ExitCode::from(tribunal_agent::main(&words))
}
