//! A password in an option of a system reaches the store, but no result and no terminal.

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::support::{program, skip};

const PASSWORD: &str = "hunter2";

/// The node starts only with the right password, and keeps its data in memory.
const SYSTEM: &str = r#"
options.password = 'unset'
[node]
count = 1
command = "sh -c 'test {option.password} = hunter$((1 + 1)) && exec python3 -S server.py node {host} {client_port}' {data}"
[client]
api = 'line'
register.read = { send = '{key}', ok = '^ok ([0-9]+)', absent = '^ok none' }
register.write = { send = '{key} {value} {option.password}', ok = '^ok' }
"#;

struct Project(TempDir);

impl Project {
    fn new() -> Self {
        let project = Self(TempDir::new().unwrap());
        project.write("server.py", include_str!("../ports/server.py"));
        project.write("go", "");
        project.write("store.toml", SYSTEM);
        project
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    /// Runs a command, in which `SYSTEM` stands for the flag with the password. Returns its exit code and its output.
    fn run(&self, words: &str, variable: Option<&str>) -> (i32, String) {
        let words = words.replace("SYSTEM", &format!("--system=store.toml:password={PASSWORD}"));
        let output = Command::new(program())
            .args(words.split(' '))
            .envs(variable.map(|value| ("TRIBUNAL_OPTION_PASSWORD", value)))
            .current_dir(&self.0)
            .output()
            .unwrap();

        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        assert!(!text.contains(PASSWORD), "{words}: {text}");
        assert_no_password(self.0.path());
        (output.status.code().unwrap(), text)
    }

    #[track_caller]
    fn expect(&self, code: i32, words: &str) -> String {
        let (actual, text) = self.run(words, None);
        assert_eq!(actual, code, "{words}: {text}");
        text
    }
}

fn assert_no_password(path: &Path) {
    assert!(!path.to_string_lossy().contains(PASSWORD), "{path:?}");
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            assert_no_password(&entry.unwrap().path());
        }
    } else if path.is_file() {
        assert!(
            !String::from_utf8_lossy(&fs::read(path).unwrap()).contains(PASSWORD),
            "{path:?}"
        );
    }
}

#[test]
fn campaign_runs_resumes_and_merges() {
    let project = Project::new();
    project.write(
        "c.toml",
        "seeds = 2\n[[runs]]\nnemesis = 'none'\ntime-limit = '2s'\nop-timeout = '10s'\nmin-ok = 5\nkeys = 1",
    );
    project.expect(0, "campaign c.toml SYSTEM --list");
    project.expect(0, "campaign c.toml SYSTEM --shard 1/2 --out a");
    project.expect(0, "campaign c.toml SYSTEM --shard 2/2 --out b");

    // An earlier release wrote the password into the plan.
    let plan = fs::read_to_string(project.0.path().join("a/campaign.json")).unwrap();
    let plan = plan
        .replace("password=...", "password=hunter2")
        .replace("password-___", "password-hunter2");
    project.write("a/campaign.json", &plan);
    project.expect(0, "campaign c.toml SYSTEM --shard 1/2 --out a");
    assert!(!project.0.path().join("a/previous").exists());

    assert!(project.expect(0, "merge a b --out all").contains("2 runs of 1 case"));
}

#[test]
fn saved_failure_takes_password_from_environment() {
    let project = Project::new();
    project.expect(
        1,
        "run SYSTEM --nemesis none --lie stale-read --keys 1 --time-limit 60s --fail-fast",
    );
    assert!(project.expect(64, "rerun --trust").contains("TRIBUNAL_OPTION_PASSWORD"));
    project.expect(0, "rerun SYSTEM --save saved.toml --repeat 1");

    let (code, text) = project.run("campaign saved.toml", Some(PASSWORD));
    assert_eq!(code, 1, "{text}");
}

#[test]
fn doctor_omits_password_and_excluded_kill() {
    let project = Project::new();
    assert!(
        project
            .expect(1, &format!("doctor store.toml:password={PASSWORD}"))
            .contains("an acknowledged write is missing")
    );

    project.write("store.toml", &format!("nemesis.exclude = ['kill:all']{SYSTEM}"));
    assert!(
        project
            .expect(0, &format!("doctor store.toml:password={PASSWORD}"))
            .contains("kill:all rules out a kill of n1")
    );
}

#[test]
#[ignore = "full tier: two commands with real clusters"]
fn crash_test_and_search_omit_password() {
    if let Err(reason) = tribunal_world_process::try_own_disks(program().as_ref()) {
        return skip(&reason);
    }
    let project = Project::new();
    for words in [
        "search SYSTEM --budget 10s --jobs 1",
        "crash-test SYSTEM --time-limit 5s --jobs 1",
    ] {
        let (code, text) = project.run(words, None);
        assert!(code <= 3, "{words}: {text}");
    }
}
