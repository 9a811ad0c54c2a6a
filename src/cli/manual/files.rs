//! Loads the TOML examples of the manual. The keys of an example say which kind of file it is from.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};
use toml::{Table, Value};
use tribunal_batch::campaigns::cases::{cases, combinations, split_command};
use tribunal_batch::campaigns::file::CampaignFile;
use tribunal_check::mapping;
use tribunal_harness::config::RunConfig;
use tribunal_runner::doctor::validate_system;

use super::{ExampleError, Snippet, assert_error_reported, assert_manual_passes, repository_root};

/// The nodes with which a fragment of a system file may be completed: its own, or those of each kind of host.
const NODES: [&str; 4] = [
    "",
    "node.command = 'server'",
    "node.command = 'server'\nhosts = ['a', 'b', 'c']",
    "compose = 'compose.yaml'\nport = 7000",
];

/// The client of a fragment that has none.
const CLIENT: &str = "client = { command = 'client', functions.register = ['read', 'write'] }";

/// The files to which the examples refer.
const FILES: [(&str, &str); 3] = [
    ("compose.yaml", "services: {primary: {}, replica: {}, sentinel: {}}"),
    ("server.py", ""),
    ("bin/server", ""),
];

fn check_toml_examples(snippets: &[Snippet]) -> Vec<Result<(), ExampleError>> {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in FILES {
        let path = directory.path().join(name);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, text).expect("written");
    }

    let path = directory.path().join("example.toml");
    let mut workloads = Table::new();
    snippets
        .iter()
        .filter(|snippet| snippet.language.as_deref() == Some("toml"))
        .map(|example| load_example(example, &path, &mut workloads))
        .collect()
}

/// Loads one example at `path`. It may refer to the `workloads` of earlier examples on its page, and adds its own.
fn load_example(example: &Snippet, path: &Path, workloads: &mut Table) -> Result<(), ExampleError> {
    let at_start = |error: anyhow::Error| ExampleError {
        line: example.line,
        message: format!("{error:#}"),
    };
    let table: Table = example.text.parse().context("invalid TOML").map_err(at_start)?;
    let has_any = |keys: &[&str]| keys.iter().any(|key| table.contains_key(*key));

    if let Some(Value::Table(dependencies)) = table.get("dev-dependencies") {
        check_dependencies(dependencies).map_err(at_start)
    } else if has_any(&["runs", "accepted", "budget", "seeds", "jobs"]) {
        let runs = if has_any(&["runs"]) { "" } else { "[[runs]]" };
        load_campaign(format!("{}\n{runs}", example.text)).map_err(at_start)
    } else if has_any(&["fields", "functions", "outcomes", "values"]) {
        fs::write(path, &example.text).expect("written");
        mapping::load(&path.to_string_lossy()).map(drop).map_err(at_start)
    } else {
        let own_workloads = table.get("workload").and_then(Value::as_table);
        workloads.extend(own_workloads.cloned().unwrap_or_default());
        load_system(example, &table, path, workloads)
    }
}

/// Loads a system file, or a fragment that is valid with one of the [`NODES`].
fn load_system(example: &Snippet, table: &Table, path: &Path, workloads: &Table) -> Result<(), ExampleError> {
    let mut mistakes = Vec::new();
    for nodes in NODES {
        let mut missing: Table = format!("{nodes}\n{CLIENT}").parse().expect("TOML");
        missing.insert("workload".to_owned(), workloads.clone().into());
        missing.retain(|key, _| !table.contains_key(key));

        let mut prefix = String::new();
        prefix.extend(missing.iter().map(|(key, value)| format!("{key} = {value}\n")));
        // A sequence file has the keys of this table.
        if table.contains_key("steps") {
            prefix.push_str("[sequence.example]\n");
        }

        fs::write(path, format!("{prefix}{}", example.text)).expect("written");
        match validate_system(path) {
            Ok(()) => return Ok(()),
            Err(error) => mistakes.push((error.line.checked_sub(prefix.lines().count() + 1), error.message)),
        }
    }

    // Prefer a mistake in the example's own lines to one that the completion caused.
    let best = mistakes.into_iter().min_by_key(|(offset, _)| offset.is_none());
    let (offset, message) = best.expect("an attempt");
    Err(ExampleError {
        line: example.line + offset.unwrap_or(0),
        message,
    })
}

/// Parses a campaign and the flags of each case. Its systems need not exist.
fn load_campaign(text: String) -> anyhow::Result<()> {
    let file = CampaignFile::parse(Path::new("example"), text)?;
    for case in cases(&file, &combinations(&file)?)? {
        match split_command(&case.flags) {
            ("run", _) => drop(RunConfig::parse_words(case.flags)?),
            (command, flags) => super::commands::parse(&format!("{command} {}", itertools::join(flags, " ")), false)?,
        }
    }
    Ok(())
}

/// Checks that each of Tribunal's crates in a Cargo manifest has the path of that crate in a clone.
fn check_dependencies(dependencies: &Table) -> anyhow::Result<()> {
    for (name, dependency) in dependencies.iter().filter(|(name, _)| name.starts_with("tribunal")) {
        let path = dependency.get("path").and_then(Value::as_str);
        let path = path.and_then(|path| path.strip_prefix("../tribunal/"));
        let path = path.with_context(|| format!("{name} needs a path in ../tribunal"))?;

        let manifest: Table = fs::read_to_string(repository_root().join(path).join("Cargo.toml"))?.parse()?;
        ensure!(
            manifest["package"]["name"].as_str() == Some(name),
            "{path} is not {name}"
        );
    }
    Ok(())
}

#[test]
fn every_toml_example_loads() {
    assert_manual_passes(check_toml_examples, 30);
}

#[test]
fn invalid_toml_example_is_reported_with_line_number() {
    for (example, line, word) in [
        ("[node]\ncommand = 'x'\ncuont = 3", 4, "cuont"),
        ("name = 'x'\nready = 'probe {clinet}'", 3, "clinet"),
        ("[ssh]\nuplaod = []", 3, "uplaod"),
        ("[search]\nvary = ['size']", 3, "size"),
        ("[check.a]\ncommand = 'x'\nworkloads = ['stream']", 4, "stream"),
        ("rest = '1s'\nsteps = [{ fault = 'kill', fro = '1s' }]", 3, "fro"),
        ("[[runs]]\nnodez = 3", 2, "nodez"),
        ("[[runs]]\ntime-limit = ['1s', 'soon']", 2, "soon"),
        ("[[accepted]]\nfailrue = 'x'", 2, "failrue"),
        ("[fields]\nsku = 'kye'", 2, "kye"),
        (
            "[dev-dependencies]\ntribunal-runner.path = '../tribunal/checker'",
            2,
            "is not",
        ),
        ("name = ", 2, "invalid TOML"),
    ] {
        assert_error_reported(check_toml_examples, &format!("```toml\n{example}\n```"), line, word);
    }
}
