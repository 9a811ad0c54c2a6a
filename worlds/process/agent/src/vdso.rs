//! Skews the clocks of a single process, without changing the system's.
//!
//! Programs read the time with code that the kernel maps into each process (vdso(7)). A write to that memory gives the
//! process its own copy, and a process that may trace another one can write to it through `/proc/PID/mem`. So the
//! functions that return the time are made to jump to ones that ask the kernel and skew its response. That works for
//! programs in any language, linked statically or not, and needs no root for child processes.
//!
//! A forked child inherits the copy; a program that is executed later gets the true clocks.
//!
//! The kernel still wakes sleepers by the true clocks: a thread that sleeps until an absolute time of a clock that is
//! ahead wakes late, as Linux allows. On a monotonic clock that is behind, it would wake early, which Linux never does,
//! so Tribunal does not slow these clocks down.
//!
//! Not covered: machines other than x86-64, and time stamps that the kernel makes.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use nix::time::ClockId;
use serde::{Deserialize, Serialize};

use crate::process::Process;

/// True if clocks can be skewed on machines like this one.
pub const IS_POSSIBLE: bool = cfg!(all(target_os = "linux", target_arch = "x86_64"));

/// The functions that are replaced, each with the offset of its replacement in [`CODE`].
const FUNCTIONS: [(&str, usize); 3] = [
    ("__vdso_clock_gettime", 0),
    ("__vdso_gettimeofday", 0x5a),
    ("__vdso_time", 0x83),
];

/// The replacements, followed in memory by their [`encode_skew_parameters`]. They return
/// `time + offset + (time - origin) * ppm / 10^6` for each clock that has an origin.
#[rustfmt::skip]
const CODE: &[u8] = &[
    0xb8, 0xe4, 0x00, 0x00, 0x00,             // clock_gettime: mov eax, SYS_clock_gettime
    0x0f, 0x05,                               // syscall
    0x85, 0xc0,                               // test eax, eax
    0x75, 0x4e,                               // jne end
    0x83, 0xff, 0x07,                         // cmp edi, 0x7
    0x77, 0x49,                               // ja end
    0x89, 0xff,                               // mov edi, edi
    0x4c, 0x8d, 0x15, 0x8b, 0x00, 0x00, 0x00, // lea r10, [parameters]
    0x4d, 0x8b, 0x44, 0xfa, 0x10,             // mov r8, [r10+rdi*8+0x10]
    0x4d, 0x85, 0xc0,                         // test r8, r8
    0x74, 0x36,                               // je end
    0x4c, 0x69, 0x0e, 0x00, 0xca, 0x9a, 0x3b, // imul r9, [rsi], 10^9
    0x4c, 0x03, 0x4e, 0x08,                   // add r9, [rsi+0x8]
    0x4c, 0x89, 0xc8,                         // mov rax, r9
    0x4c, 0x29, 0xc0,                         // sub rax, r8
    0x49, 0xf7, 0x6a, 0x08,                   // imul [r10+0x8]
    0xb9, 0x40, 0x42, 0x0f, 0x00,             // mov ecx, 10^6
    0x48, 0xf7, 0xf9,                         // idiv rcx
    0x4c, 0x01, 0xc8,                         // add rax, r9
    0x49, 0x03, 0x02,                         // add rax, [r10]
    0x48, 0x99,                               // cqo
    0xb9, 0x00, 0xca, 0x9a, 0x3b,             // mov ecx, 10^9
    0x48, 0xf7, 0xf9,                         // idiv rcx
    0x48, 0x89, 0x06,                         // mov [rsi], rax
    0x48, 0x89, 0x56, 0x08,                   // mov [rsi+0x8], rdx
    0x31, 0xc0,                               // xor eax, eax
    0xc3,                                     // end: ret
    0xb8, 0x60, 0x00, 0x00, 0x00,             // gettimeofday: mov eax, SYS_gettimeofday
    0x0f, 0x05,                               // syscall
    0x48, 0x85, 0xff,                         // test rdi, rdi
    0x74, 0xf3,                               // je end
    0x48, 0x89, 0xfe,                         // mov rsi, rdi
    0x31, 0xff,                               // xor edi, edi
    0xe8, 0x90, 0xff, 0xff, 0xff,             // call clock_gettime
    0x8b, 0x46, 0x08,                         // mov eax, [rsi+0x8]
    0x31, 0xd2,                               // xor edx, edx
    0xb9, 0xe8, 0x03, 0x00, 0x00,             // mov ecx, 1000
    0xf7, 0xf1,                               // div ecx
    0x48, 0x89, 0x46, 0x08,                   // mov [rsi+0x8], rax
    0x31, 0xc0,                               // xor eax, eax
    0xc3,                                     // ret
    0x57,                                     // time: push rdi
    0x48, 0x83, 0xec, 0x10,                   // sub rsp, 0x10
    0x48, 0x89, 0xe6,                         // mov rsi, rsp
    0x31, 0xff,                               // xor edi, edi
    0xe8, 0x6e, 0xff, 0xff, 0xff,             // call clock_gettime
    0x48, 0x8b, 0x04, 0x24,                   // mov rax, [rsp]
    0x48, 0x83, 0xc4, 0x10,                   // add rsp, 0x10
    0x5f,                                     // pop rdi
    0x48, 0x85, 0xff,                         // test rdi, rdi
    0x74, 0x03,                               // je done
    0x48, 0x89, 0x07,                         // mov [rdi], rax
    0xc3,                                     // done: ret
];

/// Length of a jump instruction. In many kernels a function of the vDSO is no longer than that.
const JUMP_BYTES: usize = 5;

/// A change to a process's clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Skew {
    /// All clocks run fast or slow, by so many parts per million.
    Drift(i32),
    /// All clocks jump forward, by so many milliseconds.
    Jump(u64),
    /// The wall clock jumps forward or back, by so many milliseconds.
    WallJump(i64),
}

/// The code and the parameters for a skew that begins now. All processes of a node get the same ones, so that their
/// clocks agree.
pub(crate) struct Patch(Vec<u8>);

impl Patch {
    pub(crate) fn new(skew: Skew) -> io::Result<Self> {
        Ok(Self([CODE, &encode_skew_parameters(skew)?].concat()))
    }
}

/// Our own vDSO, which has the symbols and the original code. An earlier fault may have overwritten both in another
/// process.
pub(crate) struct VdsoImage {
    bytes: Vec<u8>,
    /// The offset of each function, and that of its replacement in [`CODE`].
    functions: Vec<(usize, usize)>,
}

impl VdsoImage {
    pub(crate) fn read() -> io::Result<Self> {
        if !IS_POSSIBLE {
            return Err(unusable_error("clock faults need an x86-64 machine".to_owned()));
        }
        let own = vdso_range("self")?;
        let mut bytes = vec![0; (own.end - own.start) as usize];
        File::open("/proc/self/mem")?.read_exact_at(&mut bytes, own.start)?;
        let find = |(name, offset)| match find_function_offset(&bytes, name) {
            Some(at) => Ok((at as usize, offset)),
            None => Err(unusable_error(format!("the vDSO has no {name}"))),
        };
        let functions = FUNCTIONS.into_iter().map(find).collect::<io::Result<_>>()?;
        Ok(Self { bytes, functions })
    }

    /// Skews the clocks of a process that was sent SIGSTOP. Fails with `WouldBlock` if a thread is in the way.
    pub(crate) fn skew(&self, process: Process, Patch(code): &Patch) -> io::Result<()> {
        let memory = open_process_memory(process)?;
        let start = vdso_range_if_idle(process)?.start;
        if !self.matches_mapped_vdso(&memory, start)? {
            return Err(unusable_error("it is not a 64-bit program".to_owned()));
        }
        // The vDSO ends with section headers and padding, which no running program needs.
        let code_at = self.bytes.len() - code.len();
        memory.write_all_at(code, start + code_at as u64)?;
        self.functions.iter().try_for_each(|(at, offset)| {
            let distance = (code_at + offset - at - JUMP_BYTES) as u32;
            memory.write_all_at(&[&[0xe9][..], &distance.to_le_bytes()].concat(), start + *at as u64)
        })
    }

    /// Returns whether a process has skewed clocks, which it may have inherited.
    pub(crate) fn is_skewed(&self, process: Process) -> bool {
        let inspect = || -> io::Result<bool> {
            let memory = open_process_memory(process)?;
            let start = vdso_range(&process.pid.to_string())?.start;
            let mut is_changed = false;
            for &(at, _) in &self.functions {
                let mut now = [0; JUMP_BYTES];
                memory.read_exact_at(&mut now, start + at as u64)?;
                is_changed |= now != self.bytes[at..at + JUMP_BYTES];
            }
            Ok(is_changed && self.matches_mapped_vdso(&memory, start)?)
        };
        inspect().unwrap_or(false)
    }

    /// Restores the clocks, under the same conditions as [`VdsoImage::skew`].
    pub(crate) fn restore(&self, process: Process) -> io::Result<()> {
        let memory = open_process_memory(process)?;
        let start = vdso_range_if_idle(process)?.start;
        let restore = |&(at, _): &(usize, _)| memory.write_all_at(&self.bytes[at..at + JUMP_BYTES], start + at as u64);
        self.functions.iter().try_for_each(restore)
    }

    /// Returns whether the vDSO at `start` is of the same kind as ours.
    fn matches_mapped_vdso(&self, memory: &File, start: u64) -> io::Result<bool> {
        let mut header = [0; 64];
        memory.read_exact_at(&mut header, start)?;
        Ok(self.bytes.starts_with(&header))
    }
}

/// Returns the offset, the ppm, and the origins of clocks 0 to 7. Times are in nanoseconds.
fn encode_skew_parameters(skew: Skew) -> io::Result<Vec<u8>> {
    // The ids of `CLOCK_REALTIME` and its coarse variant; and of these, the monotonic clocks and `CLOCK_BOOTTIME`.
    const WALL: &[i32] = &[0, 5];
    const ALL: &[i32] = &[0, 1, 4, 5, 6, 7];
    let (offset_ms, ppm, clocks) = match skew {
        Skew::Drift(ppm) => (0, ppm.into(), ALL),
        Skew::Jump(by_ms) => (by_ms.cast_signed(), 0, ALL),
        Skew::WallJump(by_ms) => (by_ms, 0, WALL),
    };
    let mut origins = [0; 8];
    for &clock in clocks {
        origins[clock as usize] = Duration::from(ClockId::from_raw(clock).now()?).as_nanos() as i64;
    }
    let words = [offset_ms.saturating_mul(1_000_000), ppm].into_iter().chain(origins);
    Ok(words.flat_map(i64::to_le_bytes).collect())
}

fn unusable_error(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, why)
}

fn open_process_memory(process: Process) -> io::Result<File> {
    let memory = OpenOptions::new()
        .read(true)
        .write(true)
        .open(format!("/proc/{}/mem", process.pid))?;
    // Checked after opening the file: from here on, a reuse of the pid does no harm.
    if process.is_current() {
        Ok(memory)
    } else {
        Err(io::ErrorKind::NotFound.into())
    }
}

/// Returns the address range of the vDSO.
fn vdso_range(pid: &str) -> io::Result<Range<u64>> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let range = maps.lines().find(|line| line.ends_with("[vdso]")).and_then(|line| {
        let (start, end) = line.split_ascii_whitespace().next()?.split_once('-')?;
        let number = |text| u64::from_str_radix(text, 16).ok();
        Some(number(start)?..number(end)?)
    });
    range.ok_or_else(|| unusable_error("the process has no vDSO".to_owned()))
}

/// Returns the address range of the vDSO, unless a thread runs or would continue within it.
///
/// A thread that waits in the kernel, such as for a disk whose process is stopped too, stops before it returns.
fn vdso_range_if_idle(process: Process) -> io::Result<Range<u64>> {
    let vdso = vdso_range(&process.pid.to_string())?;
    for thread in fs::read_dir(format!("/proc/{}/task", process.pid))? {
        // The last field is the program counter: `NUMBER ARGUMENTS… SP PC` in a system call, `-1 SP PC` otherwise.
        let line = fs::read_to_string(thread?.path().join("syscall")).unwrap_or_default();
        let counter = line.split_ascii_whitespace().next_back();
        let counter = counter.and_then(|text| u64::from_str_radix(text.strip_prefix("0x")?, 16).ok());
        if line.starts_with("running") || counter.is_some_and(|counter| vdso.contains(&counter)) {
            return Err(io::Error::new(
                io::ErrorKind::WouldBlock,
                "a thread is reading the time",
            ));
        }
    }
    Ok(vdso)
}

/// Returns the offset of a function in a 64-bit ELF file, from its table of dynamic symbols; see elf(5).
fn find_function_offset(image: &[u8], name: &str) -> Option<u64> {
    let number = |at: u64, bytes: usize| {
        let at = usize::try_from(at).ok()?;
        let part = image.get(at..at.checked_add(bytes)?)?;
        Some(part.iter().rev().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte)))
    };
    const DYNAMIC_SYMBOLS: u64 = 11;
    let sections = number(0x28, 8)?;
    let size = number(0x3a, 2)?;
    let count = number(0x3c, 2)?;
    let section = |index: u64| sections.checked_add(index.checked_mul(size)?);
    for index in 0..count {
        let at = section(index)?;
        if number(at + 4, 4)? != DYNAMIC_SYMBOLS {
            continue;
        }
        let symbols = number(at + 0x18, 8)?;
        let length = number(at + 0x20, 8)?;
        let strings = number(at + 0x28, 4)?;
        let strings = number(section(strings)? + 0x18, 8)?;
        for symbol in (symbols..symbols.checked_add(length)?).step_by(24) {
            let called = image.get(usize::try_from(strings.checked_add(number(symbol, 4)?)?).ok()?..)?;
            if called.starts_with(name.as_bytes()) && called.get(name.len()) == Some(&0) {
                return number(symbol + 8, 8);
            }
        }
    }
    None
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::process::{Child, ChildStderr, Command, Stdio};

    use super::*;

    const SECOND: i128 = 1_000_000_000;

    /// Reads the wall clock and the monotonic clocks, in nanoseconds.
    fn read_clocks() -> [i128; 3] {
        let read = |clock: ClockId| Duration::from(clock.now().expect("a clock")).as_nanos() as i128;
        [
            ClockId::CLOCK_REALTIME,
            ClockId::CLOCK_MONOTONIC,
            ClockId::CLOCK_BOOTTIME,
        ]
        .map(read)
    }

    /// A child that prints its clocks for each line of input, and exits at the end of the input.
    struct ClockReader(Child, BufReader<ChildStderr>);

    impl ClockReader {
        fn start(command: &mut Command) -> Self {
            let command = command
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::piped());
            let mut child = command.spawn().expect("a child");
            let output = BufReader::new(child.stderr.take().expect("piped"));
            Self(child, output)
        }

        /// Asserts that each clock of the child is what `expected` makes of a true time during the question.
        #[track_caller]
        fn assert_clocks(&mut self, expected: impl Fn(usize, i128) -> [i128; 2]) {
            let before = read_clocks();
            let mut line = String::new();
            writeln!(self.0.stdin.as_ref().expect("piped")).expect("written");
            self.1.read_line(&mut line).expect("read");
            let after = read_clocks();
            for (clock, shown) in line.trim().split(' ').enumerate() {
                let range = expected(clock, before[clock])[0] - 1_000..=expected(clock, after[clock])[1] + 1_000;
                assert!(
                    range.contains(&shown.parse().expect("a time")),
                    "clock {clock}: {shown}, {range:?}"
                );
            }
        }

        /// Calls `act` once the child waits for input.
        fn when_idle<T>(&self, act: impl Fn(Process) -> io::Result<T>) -> T {
            let process = Process::with_pid(self.0.id()).expect("it runs");
            for _ in 0..30_000 {
                match act(process) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        std::thread::sleep(Duration::from_millis(1))
                    }
                    done => return done.expect("its memory is written"),
                }
            }
            panic!("it never waits");
        }
    }

    #[test]
    fn skews_and_restores_clocks_of_another_process() {
        if std::env::var_os("TRIBUNAL_CLOCK_READER").is_some() {
            return io::stdin()
                .lines()
                .for_each(|_| eprintln!("{} {} {}", read_clocks()[0], read_clocks()[1], read_clocks()[2]));
        }
        let mut this_test = Command::new(std::env::current_exe().expect("our program"));
        this_test
            .env("TRIBUNAL_CLOCK_READER", "1")
            .args(["--nocapture", "skews_and_restores_clocks_of_another_process"]);
        // Bash reads the wall clock with `gettimeofday`.
        let mut bash = Command::new("bash");
        bash.args(["-c", "while read; do echo ${EPOCHREALTIME/[.,]/}000 >&2; done"]);
        for mut reader in [&mut this_test, &mut bash].map(ClockReader::start) {
            let image = VdsoImage::read().expect("a vDSO");
            let process = Process::with_pid(reader.0.id()).expect("it runs");
            reader.assert_clocks(|_, time| [time; 2]);
            for (effect, offsets, ppm) in [
                (Skew::WallJump(-86_400_500), [-86_400 * SECOND - SECOND / 2, 0, 0], 0),
                (Skew::Jump(60_000), [60 * SECOND; 3], 0),
                (Skew::Drift(300_000), [0; 3], 300_000),
                (Skew::Drift(-300_000), [0; 3], -300_000),
            ] {
                let earliest = read_clocks();
                let patch = Patch::new(effect).expect("the clocks are read");
                reader.when_idle(|process| image.skew(process, &patch));
                let origins = [earliest, read_clocks()];
                assert!(image.is_skewed(process));
                std::thread::sleep(Duration::from_millis(100));
                reader.assert_clocks(|clock, time| {
                    let [a, b] = origins.map(|origin| time + offsets[clock] + (time - origin[clock]) * ppm / 1_000_000);
                    [a.min(b), a.max(b)]
                });
                reader.when_idle(|process| image.restore(process));
                assert!(!image.is_skewed(process));
                reader.assert_clocks(|_, time| [time; 2]);
            }
            assert!(reader.0.wait().expect("it exits").success());
        }
    }
}
