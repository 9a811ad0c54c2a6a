//! Measures the time and the memory of verdicts: `cargo bench -p tribunal-checker [-- FILTER]`.
//!
//! Histories are generated from seeds; Porcupine's own are in `tests/data/`. Parsing is not counted, but partitioning
//! by key and verifying the certificate are: a verdict that was not verified does not count. The table has the shortest
//! wall-clock time of five runs, their average CPU time, which is the relevant one on a shared machine, and the
//! memory that the run needs in addition to the history. The times depend on the machine; nothing is asserted.
#![expect(clippy::disallowed_methods, reason = "a benchmark needs the clock")]

#[path = "../tests/support/worlds.rs"]
mod worlds;

use std::hint::black_box;
use std::path::Path;
use std::time::{Duration, Instant};

use tribunal_checker::budget::Budget;
use tribunal_checker::entries;
use tribunal_checker::generate::{
    Shape, Wrong, different_values, events_with_revisions, five_values, hundred_keys, list_transactions, revisions,
    stream, ten_lists,
};
use tribunal_checker::linearizability::revision_order::{self, Verdict};
use tribunal_checker::linearizability::rounds::{Decision, Decisions, decide};
use tribunal_checker::linearizability::{Entry, by_key};
use tribunal_checker::online::{Follow as _, Zones, follow, read_ahead};
use tribunal_checker::spec::{CasRegister, Kv, Recorded, Register, Spec};
use tribunal_checker::{Options, check};
use tribunal_history::Event;
use tribunal_history::binary::{BinaryError, Compression, Reader, Writer};
use tribunal_history::import::read_any;
use tribunal_history::operation::pair;

/// The allocator of the program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    // The first argument that is not an option, since cargo adds options.
    let filter = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let wanted = |name: &str| filter.as_ref().is_none_or(|filter| name.contains(filter.as_str()));
    println!(
        "{:<60} {:>9} {:>9} {:>11} {:>11} {:>10}  verdict",
        "history", "operations", "steps", "shortest", "processor", "memory"
    );
    if wanted("porcupine") {
        bench_porcupine_histories();
    }
    if wanted("online") {
        bench_online_from_disk();
        bench_online_in_memory();
    }
    for operations in [10_000, 100_000, 1_000_000] {
        for wrong in [Wrong::Nothing, Wrong::Stale, Wrong::Lost] {
            let name = format!("transactions over lists, {operations}, 20 clients, 1 % info, {wrong:?}");
            let shape = Shape {
                operations,
                clients: 20,
                info: 1,
                wrong,
                seed: 9,
            };
            if wanted(&name) {
                bench_full_check(&name, operations, "list-append", &list_transactions(&shape));
            }
            let name = format!("events of etcd-kv, {operations}, 20 clients, 1 % info, {wrong:?}");
            if wanted(&name) {
                let events = events_with_revisions(&revisions(&shape));
                bench_full_check(&name, operations, "etcd-kv", &events);
            }
            let name = format!("events of 100 registers, {operations}, 20 clients, 1 % info, {wrong:?}");
            if wanted(&name) {
                let mut events = Vec::new();
                let made = stream(&shape, 100, |event| {
                    events.push(event.clone());
                    Ok::<_, !>(())
                });
                made.unwrap_or_else(|never| match never {});
                bench_full_check(&name, operations, "register", &events);
            }
        }
    }
    for operations in [10_000, 100_000, 1_000_000] {
        for (kind, names) in [("kv", 100), ("set", 100), ("fifo-queue", 0), ("mutex", 1)] {
            let name = format!("events of {kind}, {operations}, 20 clients, 1 % info");
            if wanted(&name) {
                bench_full_check(&name, operations, kind, &generate_events(kind, names, operations));
            }
        }
    }
    for (clients, info, operations) in benchmark_shapes() {
        for wrong in [Wrong::Nothing, Wrong::Stale, Wrong::Lost] {
            let shape = Shape {
                operations,
                clients,
                info,
                wrong,
                seed: 9,
            };
            let name = |kind: &str| {
                let planted = match wrong {
                    Wrong::Nothing => "",
                    Wrong::Stale => ", stale read",
                    Wrong::Lost => ", lost writes",
                };
                let power = (operations as f64).log10();
                format!("{kind} 1e{power} {clients} clients {info} % info{planted}")
            };
            let different = name("register, different values");
            if wanted(&different) {
                bench_history(&different, &different_values(&shape));
            }
            let five = name("register, five values");
            if operations <= 10_000 && wanted(&five) {
                bench_history(&five, &five_values(&shape));
            }
            let keys = name("kv, 100 keys");
            if wanted(&keys) {
                bench_history(&keys, &hundred_keys(&shape));
            }
            let numbered = name("etcd-kv, 100 keys with revisions");
            if wanted(&numbered) {
                bench_revision_check(&numbered, &shape);
            }
            let lists = name("kv, 10 lists");
            if operations <= 10_000 && wanted(&lists) {
                bench_history(&lists, &ten_lists(&shape));
            }
        }
    }
}

fn benchmark_shapes() -> impl Iterator<Item = (usize, u32, usize)> {
    [1_000, 10_000, 100_000, 1_000_000].into_iter().flat_map(|operations| {
        [5, 20, 100]
            .into_iter()
            .flat_map(move |clients| [0, 1, 5].into_iter().map(move |info| (clients, info, operations)))
    })
}

/// Wall-clock limit for one verdict: ten seconds of CPU time on a shared machine.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Time after which no further run is started.
const AGAIN_MAX: Duration = Duration::from_secs(3);

/// Returns the verdict on all objects, including certificates.
fn decide_all_objects<S: Spec>(history: &[Entry<S>]) -> (&'static str, u64, String) {
    let mut budget = Budget::new(u64::MAX, Some(TIME_MAX), 8 << 30);
    let Decisions { decisions, engines } = decide(&by_key(history), &mut budget);
    let mut verdict = "valid";
    for decision in &decisions {
        match decision {
            // The certificate was verified by the engine.
            Decision::Linearizable(_) => {}
            Decision::Refuted(error) => panic!("a certificate that does not hold: {error}"),
            Decision::NotLinearizable => verdict = "invalid",
            Decision::Unknown { .. } if verdict == "valid" => verdict = "unknown",
            Decision::Unknown { .. } => {}
        }
    }
    let engines = engines.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    (verdict, budget.steps_used(), engines)
}

fn bench_history<S: Spec>(name: &str, history: &[Entry<S>]) {
    let before = memory_kib("VmRSS:");
    reset_peak_memory();
    let (verdict, times) = time_repeatedly(|| decide_all_objects(black_box(history)));
    let memory = memory_kib("VmHWM:").zip(before).map_or_else(
        || "?".to_owned(),
        |(peak, before)| format!("{} KiB", peak.saturating_sub(before)),
    );
    let (verdict, steps, engines) = verdict;
    println!(
        "{name:<60} {:>9} {steps:>9} {:>11} {:>11} {memory:>10}  {verdict} by {engines}",
        history.len(),
        format_millis(times.shortest),
        format_millis(times.processor)
    );
}

/// The duration of a measured call.
struct CallDurations {
    shortest: Duration,
    /// The average CPU time, or wall-clock time if the system does not provide it.
    processor: Duration,
}

/// Runs `once` five times, or as often as fits into a few seconds.
fn time_repeatedly<T>(mut once: impl FnMut() -> T) -> (T, CallDurations) {
    let begun = Instant::now();
    let busy = thread_cpu_time();
    let mut shortest = Duration::MAX;
    let mut runs = 0;
    loop {
        let once_begun = Instant::now();
        let result = black_box(once());
        shortest = shortest.min(once_begun.elapsed());
        runs += 1;
        if runs < 5 && begun.elapsed() < AGAIN_MAX {
            continue;
        }
        let processor = match thread_cpu_time().zip(busy) {
            Some((now, before)) => now - before,
            None => begun.elapsed(),
        };
        let processor = processor / runs;
        return (result, CallDurations { shortest, processor });
    }
}

/// Returns the CPU time of this thread, if the system provides it, in ticks of some milliseconds.
fn thread_cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    stat.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

/// Returns the CPU time of all threads, including those that have ended, in ticks of 10 ms.
fn process_cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name may contain anything. After it come the state and ten numbers.
    let mut numbers = stat.rsplit(')').next()?.split_whitespace().skip(11);
    let mut ticks = || numbers.next()?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks()? + ticks()?)))
}

fn format_millis(time: Duration) -> String {
    format!("{:.3} ms", time.as_secs_f64() * 1e3)
}

/// Checks all keys of one store by the revisions in its responses.
fn bench_revision_check(name: &str, shape: &Shape) {
    let history = revisions(shape);
    let entries: Vec<_> = history.iter().collect();
    let before = memory_kib("VmRSS:");
    reset_peak_memory();
    let (verdict, times) = time_repeatedly(|| match revision_order::decide(&entries, true, u64::MAX) {
        // The certificate was verified by the engine.
        Verdict::Linearizable(_) => "valid",
        Verdict::Conflict(_) => "invalid",
        _ => "unknown",
    });
    let memory = memory_kib("VmHWM:").zip(before).map_or_else(
        || "?".to_owned(),
        |(peak, before)| format!("{} KiB", peak.saturating_sub(before)),
    );
    println!(
        "{name:<60} {:>9} {:>9} {:>11} {:>11} {memory:>10}  {verdict} by revisions",
        entries.len(),
        "",
        format_millis(times.shortest),
        format_millis(times.processor)
    );
}

/// Measures everything from the events to the verdict and its explanation.
fn bench_full_check(name: &str, operations: usize, specification: &str, events: &[Event]) {
    let options = Options {
        owns_store: true,
        ..Options::default()
    };
    let before = memory_kib("VmRSS:");
    reset_peak_memory();
    let (result, times) = time_repeatedly(|| check(specification, black_box(events), &options).expect("well formed"));
    let verdict = match result.findings.first() {
        Some(finding) => format!("invalid: {}", finding.class),
        None => "valid".to_owned(),
    };
    let memory = memory_kib("VmHWM:").zip(before).map_or_else(
        || "?".to_owned(),
        |(peak, before)| format!("{} KiB", peak.saturating_sub(before)),
    );
    println!(
        "{name:<60} {operations:>9} {:>9} {:>11} {:>11} {memory:>10}  {verdict} by {}",
        "",
        format_millis(times.shortest),
        format_millis(times.processor),
        result.engine
    );
}

/// Checks each file separately, and prints the sum of the best of five runs, like the reference figures.
fn bench_porcupine_histories() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/porcupine");
    for (kind, extension) in [("jepsen", "log"), ("kv", "txt")] {
        let mut files: Vec<_> = std::fs::read_dir(folder.join(kind))
            .expect("the committed histories")
            .map(|file| file.expect("a file").path())
            .filter(|path| path.extension().is_some_and(|found| found == extension))
            .collect();
        files.sort();
        let times: Vec<Duration> = files
            .iter()
            .map(|file| match kind {
                "jepsen" => best_of_five_check_time::<CasRegister>(file),
                _ => best_of_five_check_time::<Kv>(file),
            })
            .collect();
        let sum: Duration = times.iter().sum();
        let worst = times.iter().max().copied().unwrap_or_default();
        println!(
            "porcupine {kind}: {} files, sum {:.3} ms, worst {:.3} ms",
            files.len(),
            sum.as_secs_f64() * 1e3,
            worst.as_secs_f64() * 1e3
        );
    }
}

fn best_of_five_check_time<S: Recorded>(file: &Path) -> Duration {
    let events = read_any(file).expect("a committed history").events;
    let operations = pair(&events).expect("importers pair");
    let entries = entries::<S>(&operations).expect("operations of the specification").done;
    let once = || {
        let begun = Instant::now();
        black_box(decide_all_objects(black_box(&entries)));
        begun.elapsed()
    };
    (0..5).map(|_| once()).min().unwrap_or_default()
}

/// Follows a binary history on disk from the first to the last byte: a million operations, or the number in
/// `TRIBUNAL_ONLINE`. The memory is that of the whole process.
fn bench_online_from_disk() {
    let operations = std::env::var("TRIBUNAL_ONLINE").map_or(1_000_000, |number| number.parse().expect("a number"));
    let path = std::env::temp_dir().join(format!("tribunal-online-{}.bin", std::process::id()));
    for (keys, clients, info, wrong) in [
        (1, 20, 0, Wrong::Nothing),
        (1, 20, 1, Wrong::Nothing),
        (100, 20, 1, Wrong::Nothing),
        (1, 20, 1, Wrong::Stale),
    ] {
        let shape = Shape {
            operations,
            clients,
            info,
            wrong,
            seed: 9,
        };
        let file = std::io::BufWriter::new(std::fs::File::create(&path).expect("a temporary file"));
        let mut writer = Writer::new(file, Compression::None).expect("a file that can be written");
        let written = stream(&shape, keys, |event| writer.write(event));
        written
            .and_then(|()| writer.finish().map(drop))
            .expect("a file that can be written");
        let size = std::fs::metadata(&path).map_or(0, |data| data.len());
        reset_peak_memory();
        let begun = Instant::now();
        let busy = process_cpu_time();
        let mut reader = Reader::open(&path).expect("the file just written");
        let mut zones = Zones::<Register>::default();
        let mut found = None;
        let read = read_ahead(&mut reader, |event| {
            if let Some(violation) = zones.look(event).expect("a history of registers") {
                found.get_or_insert(violation);
            }
            Ok::<_, BinaryError>(())
        });
        read.expect("the file just written");
        let time = begun.elapsed();
        let processor = process_cpu_time().zip(busy).map_or(time, |(now, before)| now - before);
        let verdict = match (found, zones.followed().given_up) {
            (Some(violation), _) => format!("invalid at event {}", violation.seq),
            (None, 0) => "valid".to_owned(),
            (None, _) => "not decided".to_owned(),
        };
        println!(
            "online {operations} operations, {keys} keys, {clients} clients, {info} % info, {} MB on disk: {:.3} s, \
             {:.3} s of them the processor's, {} KiB in all, {} values remembered at most: {verdict}",
            size / 1_000_000,
            time.as_secs_f64(),
            processor.as_secs_f64(),
            memory_kib("VmHWM:").unwrap_or(0),
            zones.followed().remembered_max
        );
    }
    let _ = std::fs::remove_file(&path);
}

/// Follows events of every other kind in memory: a tenth as many.
fn bench_online_in_memory() {
    let operations =
        std::env::var("TRIBUNAL_ONLINE").map_or(1_000_000, |number| number.parse().expect("a number")) / 10;
    for (kind, names) in [
        ("kv", 100),
        ("set", 100),
        ("mutex", 1),
        ("fifo-queue", 0),
        ("unique-ids", 1),
        ("etcd-kv", 100),
    ] {
        let events = generate_events(kind, names, operations);
        let mut follow = follow(kind).expect("every kind is followed");
        let begun = Instant::now();
        for event in &events {
            assert_eq!(follow.event(event), Ok(None));
        }
        assert_eq!(follow.finish(), []);
        let time = begun.elapsed();
        let followed = follow.followed();
        println!(
            "online {kind}, {operations} operations, 20 clients, 1 % info: {:.3} s, {} remembered at most, {} given up",
            time.as_secs_f64(),
            followed.remembered_max,
            followed.given_up
        );
    }
}

/// Generates the history of 20 clients on objects of this kind, with 1 % indeterminate operations.
fn generate_events(kind: &'static str, names: u64, operations: usize) -> Vec<Event> {
    let run = worlds::Run {
        kind,
        operations,
        clients: 20,
        names,
        indeterminate: 10,
        lies: 0,
        seed: 9,
    };
    let mut events = Vec::new();
    run.events(|event| events.push(event));
    events
}

/// Returns a figure of this process in KiB, if the system provides it.
fn memory_kib(name: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find(|line| line.starts_with(name))?;
    line.split_whitespace().nth(1)?.parse().ok()
}

/// Resets the peak memory, if the system allows it.
fn reset_peak_memory() {
    let _ = std::fs::write("/proc/self/clear_refs", "5");
}
