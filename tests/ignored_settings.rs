//! Each command warns once about a setting without an effect, and keeps running. The rules have their own unit tests.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::process::Command;

use tempfile::{TempDir, tempdir};
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::resolve::ignored::ignored_keys;
use tribunal_history::{Manifest, Record as _};
use tribunal_runner::Registry;
use tribunal_world_process::{SystemFiles, try_own_disks};

use crate::support::{program, skip};

/// A short run that passes on any machine.
const SIMULATION: &str = "run --world simulation --seed 1 --nodes 1 --rate 20 --time-limit 1s --nemesis none";

/// Runs a command that must succeed. Returns the settings that it warns about, and its standard output.
fn run(directory: &TempDir, line: &str) -> (Vec<String>, String) {
    let mut command = Command::new(program());
    command.env("TRIBUNAL_OPTION_PASSWORD", "example-pw");
    let output = command
        .args(line.split(' '))
        .current_dir(directory)
        .output()
        .expect("it runs");
    assert!(output.status.success(), "{line}: {output:?}");

    let errors = String::from_utf8_lossy(&output.stderr);
    let warnings = errors
        .lines()
        .filter_map(|line| line.strip_prefix("warning: ")?.split_once(" has no effect: "));
    let settings = warnings.map(|(setting, _)| setting.to_owned());
    (settings.collect(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[track_caller]
fn assert_warns(directory: &TempDir, line: &str, expected: &[&str]) {
    assert_eq!(run(directory, line).0, expected, "{line}");
}

#[test]
fn run_warns_once_per_ignored_flag_and_not_on_rerun() {
    let directory = tempdir().expect("a directory");
    let line = format!("{SIMULATION} -w append --value-bytes 9 --keys 2 --repeat 2 --quiet");
    assert_warns(&directory, &line, &["--value-bytes"]);
    assert_warns(&directory, "run --from runs/run/latest", &[]);
}

#[test]
fn flags_replace_the_settings_of_a_run_directory() {
    let directory = tempdir().expect("a directory");
    assert_warns(
        &directory,
        &format!("{SIMULATION} --min-ok 1 --allow-untested faults"),
        &[],
    );
    let line = "run --from runs/run/latest --name again --min-ok 2 --allow-untested triggers";
    assert_warns(&directory, line, &[]);

    let manifest = Manifest::load(&directory.path().join("runs/again/latest/run.json")).expect("the manifest");
    assert_eq!(manifest.config["min-ok"], "2");
    assert_eq!(manifest.config["allow-untested"], "faults,triggers");
    assert_eq!(manifest.config["rate"], "20");
}

#[test]
fn simulate_and_list_warn_about_ignored_flags() {
    let directory = tempdir().expect("a directory");
    let line = "simulate --seeds 1..2 --nodes 1 --rate 20 --time-limit 1s --nemesis none --nemesis-interval 1s";
    assert_warns(&directory, line, &["--nemesis-interval"]);
    assert_warns(&directory, "list workloads --world process", &["--world"]);
}

#[test]
fn campaign_warns_about_key_unused_by_all_cases() {
    let directory = tempdir().expect("a directory");
    let file = "
        [[runs]]
        world = 'simulation'
        workload = ['append', 'register']
        value-bytes = 9
        nemesis-interval = '1s'

        [[runs]]
        workload = ['lock', 'watch']
        value-bytes = 9";
    fs::write(directory.path().join("campaign.toml"), file).expect("written");
    assert_warns(
        &directory,
        "campaign campaign.toml --list",
        &["`value-bytes` in [[runs]] table 2"],
    );
}

#[test]
fn campaign_applies_keep_data() {
    let directory = tempdir().expect("a directory");
    let file = "[[runs]]\nnodes = 1\nnemesis = 'none'\ntime-limit = '1s'\nmin-ok = 1\nkeep-data = true";
    fs::write(directory.path().join("campaign.toml"), file).expect("written");
    assert_warns(&directory, "campaign campaign.toml --out out --fail-on violation", &[]);

    let mut runs = fs::read_dir(directory.path().join("out/runs/builtin.register")).expect("the case");
    assert!(runs.any(|run| run.expect("a run").path().join("nodes/n1/data").is_dir()));
}

#[test]
fn campaign_accepts_the_keys_of_a_crash_test() {
    if let Err(reason) = try_own_disks(program().as_ref()) {
        return skip(reason);
    }

    let directory = tempdir().expect("a directory");
    let file = "[[runs]]\ncrash-test = true\nfilesystem = 'ext4'\ntorn-sectors = true";
    fs::write(directory.path().join("campaign.toml"), file).expect("written");
    assert_warns(&directory, "campaign campaign.toml --list", &[]);
}

#[test]
fn search_warns_if_no_workload_uses_a_flag() {
    let directory = tempdir().expect("a directory");
    let line = "search --list --seed 1 --nemesis pause -w lock,watch --keys 3 --value-bytes 9";
    assert_warns(&directory, line, &["--value-bytes"]);
}

#[test]
fn commands_of_a_search_have_no_ignored_flags() {
    tribunal_runner::use_tribunal_program(program());
    let directory = tempdir().expect("a directory");
    let (warnings, tests) = run(&directory, "search --list --seed 1 --nemesis pause -w lock,lease");
    assert!(warnings.is_empty() && !tests.is_empty(), "{warnings:?}");

    for line in tests.lines() {
        let (_, flags) = line.rsplit_once(" run ").expect(line);
        let config = RunConfig::parse_words(shlex::split(flags).expect(line)).expect(line);
        let test = config.test(&Registry::default()).expect(line);
        assert_eq!(config.ignored_by(&test), [], "{line}");
    }
}

#[test]
fn templates_have_no_ignored_keys() {
    for language in ["python", "go", "rust"] {
        for kind in ["--embedded", "--with=workload,check,model"] {
            assert_template_is_silent(&tempdir().expect("a directory"), &format!("--lang {language} {kind}"));
        }
    }

    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/compose")).expect("the files") {
        let entry = entry.expect("a file");
        let directory = tempdir().expect("a directory");
        fs::copy(entry.path(), directory.path().join(entry.file_name())).expect("copied");
        assert_template_is_silent(&directory, &format!("--from-compose {}", entry.file_name().display()));
    }
}

fn assert_template_is_silent(directory: &TempDir, flags: &str) {
    assert_warns(directory, &format!("init toy {flags}"), &[]);
    let text = fs::read_to_string(directory.path().join("toy/store.toml")).expect(flags);
    let options = if text.contains("{option.password}") {
        ":password=example-pw"
    } else {
        ""
    };
    let path = directory.path().join(format!("toy/store.toml{options}"));
    let file = SystemFiles::default().load(&path).expect(flags);
    assert_eq!(ignored_keys(&file), [], "{flags}");
}
