//! Presents each script in `tests/scripts/first` and `tests/scripts/full` as a test, so that cargo-nextest can schedule it.
//!
//! The scripts of the full tier are ignored tests. A script with the line `# lane: compute` starts no cluster in real
//! time, and its name says so for `.config/nextest.toml`.

use std::path::Path;
use std::process::{Command, ExitCode};
use std::{env, fs, io};

use libtest_mimic::{Arguments, Failed, Trial};

fn main() -> io::Result<ExitCode> {
    let mut trials = Vec::new();
    for (directory, is_full_tier) in [("tests/scripts/first", false), ("tests/scripts/full", true)] {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            let is_compute = fs::read_to_string(&path)?.contains("\n# lane: compute\n");
            let lane = if is_compute { "compute" } else { "real_time" };

            let name = format!("{lane}::{}", entry.file_name().display());
            trials.push(Trial::test(name, move || run(&path)).with_ignored_flag(is_full_tier));
        }
    }
    trials.sort_by(|a, b| a.name().cmp(b.name()));
    Ok(libtest_mimic::run(&Arguments::from_args(), trials).exit_code())
}

fn run(script: &Path) -> Result<(), Failed> {
    let program = env::var_os("TRIBUNAL_BIN").unwrap_or_else(|| env!("CARGO_BIN_EXE_tribunal").into());
    let mut bash = Command::new("bash");
    bash.arg(script).env("TRIBUNAL_BIN", program);

    // With Cargo's variables, Tribunal would print its commands as `cargo run --`.
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text == "CARGO" || text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            bash.env_remove(&name);
        }
    }

    let status = bash.status()?;
    if !status.success() {
        return Err(format!("{} failed ({status})", script.display()).into());
    }
    Ok(())
}
