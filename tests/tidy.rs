//! Checks the structure of the workspace: dependencies between crates, length of files, use of real time and threads.
//!
//! `docs/internals/architecture.md` describes these rules.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The crates of the workspace that each crate may depend on, as drawn in `docs/internals/architecture.md`.
const ARROWS: [(&str, &[&str]); 29] = [
    ("testing", &[]),
    (
        "batch",
        &[
            "checker",
            "clients",
            "crash",
            "harness",
            "history",
            "nemesis",
            "reports",
            "runner",
            "store",
            "workload",
            "world-process",
            "world-simulation",
        ],
    ),
    (
        "runner",
        &[
            "checker",
            "clients",
            "crash",
            "env",
            "exploration",
            "harness",
            "history",
            "maelstrom",
            "nemesis",
            "proto",
            "reports",
            "simulation",
            "store",
            "workload",
            "world",
            "world-process",
            "world-simulation",
        ],
    ),
    ("check", &["checker", "harness", "history", "reports", "workload"]),
    (
        "crash",
        &[
            "checker",
            "clients",
            "harness",
            "history",
            "nemesis",
            "reports",
            "secrets",
            "workload",
            "world-process",
        ],
    ),
    (
        "harness",
        &[
            "checker",
            "clients",
            "env",
            "history",
            "maelstrom",
            "nemesis",
            "proto",
            "reports",
            "secrets",
            "simulation",
            "store",
            "workload",
            "world",
            "world-maelstrom",
            "world-process",
            "world-simulation",
        ],
    ),
    ("agent", &["disk", "switch"]),
    ("clients", &["maelstrom", "secrets"]),
    ("secrets", &[]),
    ("disk", &[]),
    ("switch", &[]),
    ("history", &["macros"]),
    ("macros", &[]),
    ("image", &[]),
    ("maelstrom", &["secrets"]),
    ("proto", &[]),
    ("env", &["history"]),
    ("store", &["env", "proto", "history"]),
    ("simulation", &["env", "history"]),
    ("workload", &["env", "maelstrom", "proto", "history"]),
    ("nemesis", &["env", "history"]),
    ("drawing", &["history"]),
    ("checker", &["drawing", "history"]),
    ("reports", &["drawing", "history"]),
    ("exploration", &["history"]),
    ("world", &["env", "history", "nemesis", "proto", "workload"]),
    (
        "world-maelstrom",
        &[
            "env",
            "history",
            "maelstrom",
            "nemesis",
            "reports",
            "workload",
            "world",
            "world-process",
        ],
    ),
    (
        "world-process",
        &[
            "agent",
            "clients",
            "disk",
            "env",
            "history",
            "image",
            "maelstrom",
            "nemesis",
            "proto",
            "secrets",
            "switch",
            "workload",
            "world",
        ],
    ),
    (
        "world-simulation",
        &[
            "checker",
            "env",
            "history",
            "nemesis",
            "proto",
            "simulation",
            "store",
            "workload",
            "world",
        ],
    ),
];

/// The only files that may allow themselves to use real time, threads and sleep.
const REAL_WORLD: &[&str] = &[
    "worlds/process/agent/src/",
    "worlds/process/disk/src/",
    "worlds/process/switch/src/",
    "clients/src/",
    "store/src/real/",
    "worlds/process/src/",
    "worlds/maelstrom/src/",
    "src/cli/",
    "runner/src/bench.rs",
    "batch/src/batch/executor/mod.rs",
    "batch/src/campaigns/command.rs",
    "crash/src/",
    "runner/src/doctor/",
    "runner/src/explore/",
    "runner/harness/src/backend/files.rs",
    "runner/harness/src/config/extensions/",
    "runner/src/quorum/",
    "batch/src/search/",
    "batch/src/shrink/processes.rs",
    "batch/src/shrink/tries.rs",
    "batch/src/shrink/walk.rs",
    "batch/src/sweep/",
    "runner/harness/src/execution/tour/",
    "runner/harness/src/execution/triggers/live_tour.rs",
    "runner/harness/src/support/job_limit.rs",
    "runner/harness/src/support/threads.rs",
    "runner/harness/src/config/model/process.rs",
    "runner/harness/src/support/user_program.rs",
    "checker/src/support/budget.rs",
    "benches/",
    "tests/",
    "examples/",
];

const FILE_LINES_MAX: usize = 800;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn manifest(folder: &str) -> toml::Table {
    let path = root().join(folder).join("Cargo.toml");
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse()
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the workspace crates in the given table of a manifest.
fn dependencies(manifest: &toml::Table, table: &str) -> BTreeSet<String> {
    let names = manifest
        .get(table)
        .and_then(toml::Value::as_table)
        .map(|table| table.keys().cloned().collect::<Vec<_>>());
    names
        .unwrap_or_default()
        .iter()
        .filter_map(|name| name.strip_prefix("tribunal-"))
        .map(str::to_owned)
        .collect()
}

/// Returns every source file of the project, relative to its root.
fn sources() -> Vec<PathBuf> {
    fn walk(folder: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
            let path = entry.expect("a folder's entry").path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let is_ours = !["target", "runs", "generated"].contains(&name.as_str()) && !name.starts_with('.');
            if path.is_dir() && is_ours {
                walk(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path.strip_prefix(root()).expect("below the root").to_owned());
            }
        }
    }
    let mut found = Vec::new();
    walk(root(), &mut found);
    assert!(found.len() > 30, "only {} files found: the walk is wrong", found.len());
    found
}

/// Returns the manifest of each workspace member, by its package name without `tribunal-`.
fn members() -> BTreeMap<String, toml::Table> {
    let workspace = manifest("");
    let directories = workspace["workspace"]["members"].as_array().expect("members");
    let named = |directory: &toml::Value| {
        let manifest = manifest(directory.as_str().expect("a path"));
        let name = manifest["package"]["name"].as_str().expect("a name");
        (name.trim_start_matches("tribunal-").to_owned(), manifest)
    };
    directories.iter().map(named).collect()
}

#[test]
fn crate_dependencies_match_architecture() {
    let members = members();
    let drawn: BTreeMap<&str, &[&str]> = ARROWS.into_iter().collect();
    assert_eq!(
        members.keys().collect::<Vec<_>>(),
        drawn.keys().collect::<Vec<_>>(),
        "a crate is missing in the drawing"
    );
    for (name, allowed) in drawn {
        for table in ["dependencies", "dev-dependencies", "build-dependencies"] {
            for dependency in dependencies(&members[name], table) {
                assert!(
                    allowed.contains(&dependency.as_str()),
                    "{name} knows {dependency} ({table}); the drawing has no such arrow"
                );
            }
        }
    }
}

#[test]
fn every_crate_inherits_workspace_lints() {
    for (name, manifest) in members() {
        let inherits = manifest
            .get("lints")
            .and_then(|lints| lints.get("workspace"))
            .and_then(toml::Value::as_bool);
        assert_eq!(
            inherits,
            Some(true),
            "{name}/Cargo.toml has no `[lints] workspace = true`"
        );
    }
}

#[test]
fn no_file_is_too_long() {
    for path in sources() {
        let lines = fs::read_to_string(root().join(&path))
            .expect("a source file")
            .lines()
            .count();
        assert!(
            lines <= FILE_LINES_MAX,
            "{} has {lines} lines: split it",
            path.display()
        );
    }
}

#[test]
fn only_real_world_code_uses_system_clock_and_threads() {
    let is_in = |name: &str, part: &str| name.starts_with(part) || name.contains(&format!("/{part}"));
    let mut exempt = Vec::new();
    for path in sources() {
        let text = fs::read_to_string(root().join(&path)).expect("a source file");
        // rustfmt puts the name of the lint on a line of its own if the attribute is long.
        let mut code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
        if code.any(|line| line.contains("clippy::disallowed_methods")) {
            exempt.push(path.to_string_lossy().into_owned());
        }
    }
    for name in &exempt {
        assert!(
            REAL_WORLD.iter().any(|part| is_in(name, part)),
            "{name} exempts itself from the ban on ambient time and threads"
        );
    }
    for part in REAL_WORLD {
        assert!(
            exempt.iter().any(|name| is_in(name, part)),
            "nothing in {part} needs an exemption: remove it from REAL_WORLD"
        );
    }
}

/// Returns a line with the name, version and features of each package that `cargo tree` lists with these arguments.
fn features(arguments: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format={p} {f}"])
        .args(arguments)
        .current_dir(root())
        // This setting of unstable Cargo would hide every difference.
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .output()
        .expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).replace(" (*)", "");
    text.lines().map(str::to_owned).collect()
}

/// If a dev-dependency enables another feature of a crate, `cargo test` compiles it again, and everything above it.
#[test]
fn dev_dependencies_enable_no_extra_features() {
    let build = features(&["--edges=normal,build"]);
    let test = features(&["--edges=normal,build,dev", "--workspace"]);
    assert!(build.len() > 100, "only {} packages were listed", build.len());
    let rebuilt: Vec<_> = build.difference(&test).collect();
    assert!(
        rebuilt.is_empty(),
        "tests enable more features of these packages; enable them in the root package too: {rebuilt:#?}"
    );
}

/// Cargo unifies features, so such a feature would silence the logs of every program that depends on Tribunal.
#[test]
fn no_crate_limits_the_log_level_at_compile_time() {
    let packages = features(&["--edges=normal,build,dev", "--workspace", "--all-features"]);
    assert!(packages.iter().any(|package| package.starts_with("tracing v")));
    let limited: Vec<_> = packages.iter().filter(|line| line.contains("max_level_")).collect();
    assert!(limited.is_empty(), "{limited:#?}");
}

/// Text from elsewhere is escaped in one function, which everything printed must pass. The only exceptions are data:
/// exported histories, and the results that a process returns to its parent.
#[test]
fn cli_prints_only_through_output_module() {
    let may_print = [
        "src/cli/console/output.rs",
        "src/cli/check/export.rs",
        "src/cli/simulate/worker.rs",
    ];
    for path in sources().into_iter().filter(|path| path.starts_with("src")) {
        let text = fs::read_to_string(root().join(&path)).expect("a source file");
        let prints = ["io::stdout()", "io::stderr().lock()", "println(", "println!("];
        let found = prints.iter().find(|word| text.contains(*word));
        let is_free = may_print.iter().any(|free| path == Path::new(free));
        assert!(
            is_free || found.is_none(),
            "{}: {found:?} is for src/cli/console/output.rs",
            path.display()
        );
    }
}

/// Returns the product code in some directories: each file's path, and its lines without comments.
pub(crate) fn product_code(directories: &[&str]) -> Vec<(String, Vec<String>)> {
    let is_product =
        |path: &PathBuf| directories.iter().any(|directory| path.starts_with(directory)) && !path.ends_with("tests.rs");
    let read = |path: PathBuf| {
        let text = fs::read_to_string(root().join(&path)).expect("a source file");
        let code = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        (path.display().to_string(), code.map(str::to_owned).collect())
    };
    sources().into_iter().filter(is_product).map(read).collect()
}

/// The sources of the harness, and of the commands that build on it.
const RUNNER_SOURCES: [&str; 5] = [
    "runner/harness/src",
    "runner/src",
    "batch/src",
    "check/src",
    "crash/src",
];

fn is_in_runner(path: &Path) -> bool {
    RUNNER_SOURCES.iter().any(|source| path.starts_with(source))
}

/// Returns the product code of the harness, the commands and the command line.
fn runner_code() -> Vec<(String, Vec<String>)> {
    product_code(&[&RUNNER_SOURCES[..], &["src"]].concat())
}

/// Returns true if a line of code asks which backend, system or kind of host a run has.
fn tests_the_backend(line: &str) -> bool {
    let kinds = "Backend::Process Backend::Simulation Backend::Maelstrom System::Builtin System::Etcd System::File \
                 WorldName:: Nodes::Running .backend() .file() .is_running() .compose Survey:: HostCapabilities::";
    kinds.split_whitespace().any(|word| line.contains(word))
}

#[test]
fn only_backend_code_branches_on_backend() {
    // These commands start a cluster without a run, or list what each world has.
    let without_a_run = [
        "runner/src/doctor/",
        "runner/src/quorum/",
        "src/cli/init",
        "src/cli/info/list.rs",
    ];
    // A system file is parsed before any run exists.
    // A group of flags names the world that its command implies.
    let exempt = [
        "runner/harness/src/config/settings/groups.rs",
        "runner/harness/src/backend/",
        "runner/harness/src/config/extensions/mod.rs",
    ];
    for (path, lines) in runner_code() {
        if !exempt.iter().chain(&without_a_run).any(|part| path.starts_with(part)) {
            let found = lines.iter().find(|line| tests_the_backend(line));
            assert_eq!(found, None, "{path}: describe the difference in `Capabilities` instead");
        }
    }
    assert!(tests_the_backend("if matches!(test.backend, Backend::Maelstrom(_)) {"));
    assert!(tests_the_backend("let is_described = system.file().is_some();"));
    assert!(!tests_the_backend("if spec.system.leadership == Leadership::Unknown {"));
}

/// Returns true if a line creates a pass, and does not just compare something with one.
fn creates_a_pass(line: &str) -> bool {
    let builds_a_row = [
        "verdict::safety",
        "verdict::coverage",
        "verdict::property",
        " safety(",
        " coverage(",
    ];
    let is_created = |(before, after): (&str, &str)| {
        let before = before.trim_end_matches("Run");
        let is_compared = before.ends_with("== ") || before.ends_with("!= ") || before.contains("matches!(");
        !is_compared && !after.contains("=>") && !after.starts_with(" |")
    };
    line.split_once("Outcome::Pass").is_some_and(is_created)
        || builds_a_row
            .iter()
            .any(|call| format!(" {line}").contains(call) && !line.contains("fn "))
}

#[test]
fn only_the_verdict_layer_creates_a_pass() {
    // The streaming check is an engine of the checker. Its result goes through the verdict layer like theirs.
    let exempt = ["runner/harness/src/verdict/", "runner/harness/src/checks/streamed.rs"];
    for (path, lines) in runner_code() {
        if !exempt.iter().any(|part| path.starts_with(part)) {
            let mut product = lines.iter().take_while(|line| !line.ends_with("mod tests {"));
            assert_eq!(
                product.find(|line| creates_a_pass(line)),
                None,
                "{path}: use an `Assessment`, or `outcome`"
            );
        }
    }
    assert!(creates_a_pass("None => (Outcome::Pass, same),") && creates_a_pass("let outcome = RunOutcome::Pass;"));
    assert!(!creates_a_pass("RunOutcome::Pass => 0,") && !creates_a_pass("if verdict == Outcome::Pass {"));
}

/// Returns true if some code looks into a sentence of a stored record. Those are strings, unlike a `Text` or a `Note`.
fn reads_a_sentence(code: &str) -> bool {
    let texts = ".detail .sentence .headline .label";
    let methods = "contains( starts_with( ends_with( split rsplit strip_ find( rfind( replace lines( matches( trim_start_matches( parse";
    let mut places = texts.split(' ').flat_map(|text| code.split(text).skip(1));
    places.any(|rest| {
        let method = rest.strip_prefix('.').unwrap_or_default();
        methods.split(' ').any(|name| method.starts_with(name)) || rest.starts_with(" == ")
    })
}

/// Rewording must change no verdict, ID or exit code. The compiler keeps the module that renders private to the output layer.
#[test]
fn layers_that_decide_read_no_sentence() {
    let may_read = ["runner/harness/src/output/render/", "batch/src/batch/stored/"];

    for (path, lines) in runner_code() {
        let product = lines.iter().take_while(|line| !line.ends_with("mod tests {"));
        let code = String::from_iter(product.map(String::as_str));
        if is_in_runner(path.as_ref()) && !may_read.iter().any(|part| path.starts_with(part)) {
            assert!(!reads_a_sentence(&code), "{path}: keep that fact in a type instead");
        }
        if !path.starts_with(may_read[0]) && !path.ends_with("verdict/note.rs") {
            assert!(
                !code.contains(".as_text_to_render()"),
                "{path}: only the output layer reads a note"
            );
        }
    }

    let output = fs::read_to_string(root().join("runner/harness/src/output/mod.rs")).expect("a source file");
    assert!(output.contains("\nmod render;"));
    assert!(reads_a_sentence("crash.detail.split(SEPARATOR)") && reads_a_sentence("one.detail == ENDED"));
    assert!(!reads_a_sentence("finding.sentence.clone()"));
}

#[test]
fn only_one_module_knows_how_faults_are_stored() {
    let is_product = |path: &PathBuf| is_in_runner(path) || path.starts_with("nemesis/src/drive");
    for path in sources().into_iter().filter(is_product) {
        let text = fs::read_to_string(root().join(&path)).expect("a source file");
        let found = ["Recorded {", "INNER_STEPS"].map(|word| text.contains(&format!("::{word}")));
        assert_eq!(found, [false; 2], "{}: use `Injected` and `FaultRole`", path.display());
    }
}

#[test]
fn every_built_in_property_has_positive_and_negative_tests() {
    let read = |path: &Path| fs::read_to_string(root().join(path)).expect("a source file");
    let runner = sources().into_iter().filter(|path| is_in_runner(path));
    let code: String = runner.map(|path| read(&path).replace([' ', '\n'], "")).collect();

    let list = read(Path::new("runner/harness/src/verdict/built_in.rs"));
    let rows = list
        .lines()
        .skip_while(|line| *line != "built_in! {")
        .take_while(|line| *line != "}");
    let names: Vec<&str> = rows.filter_map(|row| Some(row.trim().split_once(": ")?.0)).collect();
    assert!(names.len() > 30, "{names:?}");
    for name in names {
        let call = format!("BuiltInProperty::{name}.assert_expected_outcomes(");
        assert!(code.contains(&call), "no test calls {call}...)");
    }
}

#[test]
fn only_resolve_module_mutates_run_spec() {
    // A test shares its `RunSpec` through an `Arc`, so a change needs a copy or one of these calls.
    let changes = ["mut RunSpec", "mut spec", "Arc::make_mut", "Arc::get_mut"];
    for (path, lines) in runner_code() {
        let is_change = |line: &&String| changes.iter().any(|word| line.replace("specif", "").contains(word));
        let found = lines.iter().find(is_change);
        assert!(
            found.is_none() || path.starts_with("runner/harness/src/config/resolve/"),
            "{path}: {found:?}"
        );
    }
}

/// If the tests of a crate are one binary, a file that is not a module of it would never run.
#[test]
fn every_test_file_is_run() {
    for path in sources() {
        let path = match path.parent() {
            Some(module) if path.ends_with("mod.rs") && !module.ends_with("support") => module.with_extension("rs"),
            _ => path,
        };
        let is_test_file = path
            .parent()
            .is_some_and(|folder| folder.ends_with("tests") || folder.ends_with("tests/e2e"));
        let main = path.with_file_name("main.rs");
        if !is_test_file || path == main || !root().join(&main).exists() {
            continue;
        }
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let modules = fs::read_to_string(root().join(&main)).expect("a source file");
        assert!(
            modules.lines().any(|line| line == format!("mod {name};")),
            "{} is no module of {}",
            path.display(),
            main.display()
        );
    }
}

#[test]
fn sources_have_no_todo_macros_or_ignored_tests() {
    let banned = [
        ["to", "do!("].concat(),
        ["unimple", "mented!("].concat(),
        ["#[ign", "ore"].concat(),
    ];
    for path in sources() {
        let mut text = fs::read_to_string(root().join(&path)).expect("a source file");
        // `.ci/run --full` runs the ignored tests of this directory, and no others.
        if path.starts_with("tests/e2e") {
            text = text.replace(&["#[ign", "ore = \"full tier: "].concat(), "");
        }
        for word in &banned {
            assert!(!text.contains(word.as_str()), "{}: {word}", path.display());
        }
    }
}

#[test]
fn documented_history_example_is_valid() {
    let text = fs::read_to_string(root().join("docs/reference/formats/history.md"))
        .expect("docs/reference/formats/history.md");
    let example = text
        .split("```jsonl\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next())
        .expect("an example in a jsonl block");
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("history.jsonl");
    fs::write(&path, example).expect("writes");
    let events = tribunal_history::jsonl::read(&path).unwrap_or_else(|error| panic!("the example: {error}"));
    assert!(events.len() >= 9, "ten lines with the header");
    let operations = tribunal_history::operation::pair(&events).unwrap_or_else(|error| panic!("the example: {error}"));
    assert!(operations.len() >= 3, "some operations");
}
