//! Sends every history with a known verdict through every path of `tribunal check`. Each path must give the verdict of the
//! file. Only `--follow` and `--export` may reject a history instead.
//!
//! `TRIBUNAL_TABLES` adds more tables like `data/histories/verdicts.tsv`, separated by colons.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Cursor;
use std::path::{Path, PathBuf};

use tribunal_check::{CheckEvent, CheckMonitor, CheckRequest, ExportFormat, HistoryCheck, HistoryInput, mapping};
use tribunal_checker::{Consistency, Options};
use tribunal_harness::verdict::outcome::{EXIT_USAGE, exit_code};

const EXIT_INCONCLUSIVE: u8 = 2;

fn samples() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/histories")
}

/// Returns the path and the rows of each table.
fn tables() -> Vec<(PathBuf, String)> {
    let read = |path: &Path| fs::read_to_string(path).expect("a table");
    let more = std::env::var_os("TRIBUNAL_TABLES");
    let paths = more
        .iter()
        .flat_map(std::env::split_paths)
        .chain([samples().join("verdicts.tsv")]);
    let mut tables: Vec<_> = paths.map(|path| (path.clone(), read(&path))).collect();

    // Porcupine's registers take longer than all other histories together. Its strings take minutes to follow.
    if std::env::var("TRIBUNAL_THOROUGH").is_ok_and(|value| value == "1") {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("checker/tests/data/porcupine/verdicts.tsv");
        let convert = |row: &str| match row.split('\t').collect::<Vec<_>>()[..] {
            [file, _, "ok"] => Some(format!("{file}\t-\t0\n")),
            [file, _, "illegal"] => Some(format!("{file}\t-\t1\n")),
            _ => None,
        };
        let rows = read(&path)
            .lines()
            .filter(|row| row.starts_with("jepsen/"))
            .filter_map(convert)
            .collect();
        tables.push((path, rows));
    }
    tables
}

/// Returns the request for the arguments of a row, and the file.
fn parse_request(directory: &Path, file: &str, arguments: &str) -> anyhow::Result<(CheckRequest, PathBuf)> {
    let mut request = CheckRequest::default();
    let mut words = arguments.split(' ').filter(|word| *word != "-");
    while let Some(flag) = words.next() {
        let mut value = || words.next().expect("a value");
        match flag {
            "--spec" => request.specification = Some(value().to_owned()),
            "--model" => request.own_model = Some(directory.join(value()).display().to_string()),
            "--consistency" => request.consistency = Some(Consistency::named(value()).expect("a model")),
            "--initial" => request.initial = Some(value().parse()?),
            "--mapping" => request.mapping = mapping::load(value())?,
            "--check-time" => _ = value(),
            other => panic!("{file}: this test does not know {other}"),
        }
    }
    Ok((request, directory.join(file)))
}

fn check(input: &HistoryInput, request: &CheckRequest, monitor: &dyn CheckMonitor) -> u8 {
    let check = HistoryCheck::new(input, request, monitor);
    check
        .decide()
        .map_or(EXIT_USAGE, |decision| exit_code(check.evaluate(&decision).0))
}

fn compact(request: &CheckRequest) -> CheckRequest {
    let mut request = request.clone();
    request.thresholds.events_held_max = 1;
    request
}

/// Without memory for a compact form, the online engine gets its turn.
fn streaming(request: &CheckRequest, operations_explained_max: u64) -> CheckRequest {
    let mut request = compact(request);
    request.thresholds.memory_bytes_max = 0;
    request.thresholds.operations_explained_max = operations_explained_max;
    request
}

/// Returns the exit code of each path that did not reject the history, beginning with the plain file.
fn codes_by_path(file: &Path, request: &CheckRequest) -> Vec<(&'static str, u8)> {
    let limits = &Options {
        time: None,
        ..Options::default()
    };
    let follow = |input: &HistoryInput, request: &CheckRequest| {
        let result = HistoryCheck::new(input, request, limits).follow(&mut |_| {});
        Some(exit_code(result.ok()?.outcome)).filter(|code| *code != EXIT_INCONCLUSIVE)
    };

    let input = &HistoryInput::locate(file).expect("a history");
    let mut codes = vec![
        ("file", check(input, request, limits)),
        ("compact", check(input, &compact(request), limits)),
        ("stream", check(input, &streaming(request, u64::MAX), limits)),
        ("stream and one key", check(input, &streaming(request, 0), limits)),
    ];
    if file.is_file() {
        let pipe = HistoryInput::from_pipe(Path::new("-"), File::open(file).expect("opens"));
        codes.push(("pipe", check(&pipe, request, limits)));
    }
    if request.own_model.is_some() {
        return codes;
    }
    codes.extend(follow(input, request).map(|code| ("follow", code)));

    // An export needs no flags.
    let plain = &CheckRequest::default();
    let exported = |format| {
        let mut bytes = Vec::new();
        HistoryCheck::new(input, request, limits)
            .export(format)
            .ok()?
            .write(None, &mut bytes)
            .ok()?;
        Some(HistoryInput::from_pipe(Path::new("-"), Cursor::new(bytes)))
    };
    codes.extend(exported(ExportFormat::Jsonl).map(|export| ("JSON export", check(&export, plain, limits))));
    if let Some(export) = exported(ExportFormat::Binary) {
        codes.push(("streamed binary export", check(&export, &streaming(plain, 0), limits)));
        codes.extend(follow(&export, plain).map(|code| ("followed export", code)));
    }
    codes
}

#[test]
fn every_path_gives_the_known_verdict() {
    tribunal_runner::use_tribunal_program(env!("CARGO_BIN_EXE_tribunal"));
    let mut wrong = Vec::new();
    let mut counts: BTreeMap<&str, [usize; 2]> = BTreeMap::new();
    for (table, text) in tables() {
        for row in text.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
            let [file, arguments, expected, ..] = row.split('\t').collect::<Vec<_>>()[..] else {
                panic!("invalid row {row:?}")
            };
            let codes = match parse_request(table.parent().expect("a directory"), file, arguments) {
                Ok((request, file)) => codes_by_path(&file, &request),
                Err(_) => vec![("file", EXIT_USAGE)],
            };

            let of_file = codes[0].1;
            if !expected.split(',').any(|code| code == of_file.to_string())
                || codes.iter().any(|(_, code)| *code != of_file)
            {
                wrong.push(format!("{file} {arguments}: expected {expected}, got {codes:?}"));
            }
            for (path, code) in codes.into_iter().filter(|(_, code)| *code <= 1) {
                counts.entry(path).or_default()[usize::from(code)] += 1;
            }
        }
    }
    println!("passes and violations: {counts:?}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    // A path that rejected everything would agree with any verdict.
    assert_eq!(counts.len(), 9, "{counts:?}");
    assert!(counts.values().flatten().all(|count| *count >= 15), "{counts:?}");
}

/// Allows no search, and records whether a violation was announced.
#[derive(Default)]
struct WithoutSteps(Cell<bool>);

impl CheckMonitor for WithoutSteps {
    fn limits(&self) -> Options {
        Options {
            steps: 0,
            ..Options::default()
        }
    }

    fn notify(&self, event: CheckEvent<'_>) {
        self.0.set(self.0.get() || matches!(event, CheckEvent::Violated(_)));
    }
}

#[test]
fn violation_in_stream_survives_inconclusive_recheck() {
    let input = HistoryInput::locate(&samples().join("duplicate-id.csv")).expect("a history");
    let request = CheckRequest::default();
    assert_eq!(check(&input, &request, &WithoutSteps::default()), EXIT_INCONCLUSIVE);

    for operations_explained_max in [0, u64::MAX] {
        let monitor = WithoutSteps::default();
        assert_eq!(
            check(&input, &streaming(&request, operations_explained_max), &monitor),
            1
        );
        assert!(monitor.0.get());
    }
}

#[test]
fn counter_bounds_do_not_replace_a_violation() {
    let input = HistoryInput::locate(&samples().join("counter-no-subset.csv")).expect("a history");
    assert_eq!(check(&input, &CheckRequest::default(), &WithoutSteps::default()), 1);
}
