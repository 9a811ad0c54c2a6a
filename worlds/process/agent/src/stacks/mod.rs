//! Reads the stacks of a node's processes, without changing what they do.
//!
//! | Runtime | Source |
//! |---|---|
//! | Go | The process's memory. SIGQUIT would end the program, and many servers catch it or have no `/debug/pprof`. |
//! | Java | The JVM's attach socket. A plain SIGQUIT would print into the node's log, where rules and triggers match. |
//! | Python 3.14 and later | The standard library's remote unwinder, in another process of the same interpreter. |
//! | any other | The state of each thread in the kernel. |
//!
//! A runtime that cannot be read counts as "any other". The result is text in the runtime's usual format, so that it has
//! the same readers as the output of a user's command.

mod go;
mod java;
mod python;

use std::fmt::Write as _;
use std::time::{Duration, Instant};
use std::{fs, thread};

use serde::{Deserialize, Serialize};

use crate::process::Process;

/// Time that a runtime gets to return its stacks.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum size of the stacks of one process, in bytes.
const DUMP_BYTES_MAX: u64 = 2 << 20;

/// Number of a node's processes that are read. A database may have one for each connection.
const PROCESSES_MAX: usize = 16;

/// What the processes of a node were doing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Activity {
    /// Their stacks.
    pub stacks: String,
    /// Their stacks a moment before, which show the threads that do not move.
    pub earlier_stacks: String,
    /// The CPU time that they used in between, in percent of one CPU.
    pub cpu_percent: u32,
    /// The time for which their threads waited for a CPU, in the same unit.
    pub cpu_wait_percent: u32,
}

impl Activity {
    /// Reads the stacks of these processes twice, and measures their CPU use in between. With an `interval` of zero, it
    /// only reads them once.
    pub fn observe(processes: &[Process], interval: Duration) -> Self {
        let read = || String::from_iter(processes.iter().take(PROCESSES_MAX).map(describe_process));
        let first = read();
        if interval.is_zero() {
            return Self {
                stacks: first,
                ..Self::default()
            };
        }

        let began = Instant::now();
        let before = cpu_times(processes);
        thread::sleep(interval);
        let after = cpu_times(processes);
        let elapsed = began.elapsed();

        let percent =
            |index: usize| (after[index].saturating_sub(before[index]).div_duration_f64(elapsed) * 100.0) as u32;
        Self {
            stacks: read(),
            earlier_stacks: first,
            cpu_percent: percent(0),
            cpu_wait_percent: percent(1),
        }
    }
}

/// Returns the time for which the processes have run, and that for which they have waited for a CPU.
fn cpu_times(processes: &[Process]) -> [Duration; 2] {
    let ran = processes.iter().filter_map(|process| process.processor_time().ok());
    let waited = processes.iter().flat_map(Process::cpu_waits).map(|(_, waited)| waited);
    [ran.sum(), waited.sum()]
}

fn describe_process(process: &Process) -> String {
    let directory = format!("/proc/{}", process.pid);
    let maps = read_text(&format!("{directory}/maps"));
    let stacks = java::stacks(*process, &maps)
        .or_else(|| python::stacks(*process))
        .or_else(|| go::stacks(*process, &maps))
        .unwrap_or_else(|| kernel_states(&directory));
    let name = read_text(&format!("{directory}/comm"));
    format!("Process {}: {}\n\n{}\n\n", process.pid, name.trim(), stacks.trim_end())
}

fn kernel_states(directory: &str) -> String {
    let mut text = String::new();
    for thread in fs::read_dir(format!("{directory}/task"))
        .into_iter()
        .flatten()
        .flatten()
    {
        let read = |name: &str| read_text(&format!("{}/{name}", thread.path().display()));
        let stat = read("stat");
        let state = match stat.rsplit_once(") ").and_then(|(_, fields)| fields.chars().next()) {
            Some('R') => "running",
            Some('S') => "sleeping",
            Some('D') => "uninterruptible",
            Some('T' | 't') => "stopped",
            _ => continue,
        };

        // The kernel names no function for a running thread, or without the permission to trace.
        let function = Some(read("wchan")).filter(|function| function.len() > 1);
        let _ = writeln!(
            text,
            "Thread {} [{state}]: \"{}\"\n  kernel: {}\n",
            thread.file_name().display(),
            read("comm").trim(),
            function.as_deref().unwrap_or(state)
        );
    }
    text
}

/// Returns a file of `/proc`, or nothing if its process is gone or belongs to another user.
fn read_text(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_program_has_the_kernel_states_of_its_threads() {
        let own = Process::with_pid(std::process::id()).expect("we run");
        let activity = Activity::observe(&[own], Duration::from_millis(1));

        for stacks in [&activity.earlier_stacks, &activity.stacks] {
            assert!(stacks.starts_with(&format!("Process {}: ", own.pid)), "{stacks}");
            assert!(
                stacks.contains("[running]") && stacks.contains("\n  kernel: "),
                "{stacks}"
            );
        }
    }
}
