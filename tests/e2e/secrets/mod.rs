//! No secret reaches an output, or a file that a bundle packs, and no secret changes a verdict.
//!
//! A secret is drawn for each place that takes one, and every program of `store.py` prints all of them. It also prints a decoy
//! that nothing marks as secret, which shows that each text did reach the files that are searched.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

mod options;

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tempfile::TempDir;
use tribunal_history::{Outcome, Record as _, Report};

use crate::reference_store::python;
use crate::support::{program, skip};

const DECOY: &str = "Decoy4Tests";

/// The places of the secrets. Those that `store.toml` lacks come from the command line or the environment.
const PLACES: [&str; 10] = [
    "DEFAULT",
    "GIVEN",
    "RESTORED",
    "INHERITED",
    "URL",
    "ATTACHED",
    "FLAG",
    "VARIABLE",
    "SETTING",
    "ITEM",
];

/// Length of the first and the last part of a secret. Either part counts as a leak.
const PART_CHARS: usize = 7;

const COMMAND_CLIENT: &str = "command = \"STORE client {host} {client_port}\"\nfunctions.register = ['read', 'write']";

const DECLARED_CLIENT: &str = r"api = 'line'
register.read = { send = '{key}', ok = '^ok ([0-9]+)', absent = '^ok none' }
register.write = { send = '{key} {value} {option.token}', ok = '^ok' }";

const LIGHT: &str =
    "--time-limit 3s --rate 30 --concurrency 2 --keys 1 --op-timeout 5s --min-ok 1 --no-sensitivity --seed 1";

struct Project {
    dir: TempDir,
    seed: u64,
    secrets: BTreeMap<&'static str, String>,
}

impl Project {
    /// Each test has a seed of its own, which `TRIBUNAL_THOROUGH` changes.
    fn new(seed: u64, client: &str) -> Option<Self> {
        let seed = if std::env::var_os("TRIBUNAL_THOROUGH").is_some() {
            seed + 100
        } else {
            seed
        };
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let secrets = BTreeMap::from(PLACES.map(|place| (place, draw_secret(&mut rng, place))));

        let mut system = format!("{}{client}\n", include_str!("store.toml"));
        for (place, secret) in &secrets {
            system = system.replace(&format!("SECRET_{place}"), secret);
        }
        let system = system.replace("STORE", &format!("{} -BS store.py", python()?));
        let planted = Vec::from_iter([DECOY].into_iter().chain(secrets.values().map(String::as_str)));

        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in [
            ("store.toml", system.as_str()),
            ("store.py", include_str!("store.py")),
            ("planted.json", &serde_json::to_string(&planted).expect("JSON")),
        ] {
            fs::write(dir.path().join(name), text).expect("written");
        }
        Some(Self { dir, seed, secrets })
    }

    /// Runs a command, in which `SYSTEM` stands for the system with these options. Checks its output and all results, and
    /// returns the output.
    #[track_caller]
    fn run(&self, code: i32, words: &str, options: &str) -> String {
        let system = format!("store.toml:token={},{options}", self.secrets["GIVEN"]);
        let output = Command::new(program())
            .args(words.split(' ').map(|word| word.replace("SYSTEM", &system)))
            .env("TRIBUNAL_OPTION_API_KEY", &self.secrets["RESTORED"])
            .env("DEPLOY_TOKEN", &self.secrets["INHERITED"])
            .current_dir(&self.dir)
            .output()
            .expect("the binary runs");
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        assert_eq!(output.status.code(), Some(code), "{words}: {text}");

        let mut texts = vec![(PathBuf::from("the output"), text.clone())];
        collect_files(&self.dir.path().join("runs"), &mut texts);
        let mut leaks = Vec::new();
        for (path, text) in &texts {
            for (place, secret) in &self.secrets {
                let parts = [&secret[..PART_CHARS], &secret[secret.len() - PART_CHARS..]];
                let line = text.lines().find(|line| parts.iter().any(|part| line.contains(part)));
                leaks.extend(line.map(|line| format!("{}: {place} {secret}: {line:.300}", path.display())));
            }
        }
        assert!(
            leaks.is_empty(),
            "seed {}, {words}:\n{}",
            self.seed,
            leaks[..leaks.len().min(10)].join("\n")
        );
        text
    }

    fn read(&self, name: &str) -> String {
        read_text(&self.dir.path().join("runs").join(name))
    }

    #[track_caller]
    fn assert_decoy_in(&self, run: &str, names: &str) {
        for name in names.split(' ') {
            assert!(self.read(&format!("{run}/{name}")).contains(DECOY), "{name}");
        }
    }
}

/// Returns two random parts, and between them characters that each kind of escaping changes.
fn draw_secret(rng: &mut ChaCha8Rng, place: &str) -> String {
    let mut draw = |characters: &str, count| {
        let characters = Vec::from_iter(characters.chars());
        String::from_iter((0..count).map(|_| characters[rng.random_range(..characters.len())]))
    };
    let [first, last] = [(); 2].map(|()| draw("QXZ", 1) + &draw("123456789", 1) + &draw("ghjkmnqvwz", PART_CHARS - 2));
    let special = match place {
        "URL" | "ATTACHED" => "~!*",
        "INHERITED" => "'\"\\ @",
        _ => "@/ &+é$",
    };
    first + &draw(special, 3) + &last
}

fn collect_files(path: &Path, texts: &mut Vec<(PathBuf, String)>) {
    if path.is_symlink() {
        return;
    }
    if path.is_file() {
        texts.push((path.to_owned(), format!("{}\n{}", path.display(), read_text(path))));
    }
    for entry in fs::read_dir(path).into_iter().flatten() {
        collect_files(&entry.expect("an entry").path(), texts);
    }
}

fn read_text(path: &Path) -> String {
    let mut bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    if path.extension().is_some_and(|extension| extension == "gz") {
        let packed = std::mem::take(&mut bytes);
        let mut decoder = flate2::read::MultiGzDecoder::new(&packed[..]);
        decoder.read_to_end(&mut bytes).expect("gzip");
    }
    String::from_utf8_lossy_owned(bytes)
}

#[test]
fn failed_run_keeps_no_secret_of_any_program() {
    let Some(project) = Project::new(1, COMMAND_CLIENT) else {
        return;
    };
    let run =
        format!("run --system SYSTEM --nodes 2 --nemesis noisy --nemesis-interval 1s --liveness-bound 2s {LIGHT}");
    project.run(1, &run, "mode=stores");
    project.assert_decoy_in(
        "run/latest",
        "summary.md report.html report.json history.jsonl.gz status.jsonl build.log nodes/n1/log nodes/n1/log.stamped \
         nodes/n1/init.log nodes/n1/commands.log nodes/n1/clients.log nodes/n1/holds.txt nodes/n1/data/users.bin",
    );

    let summary = project.read("run/latest/summary.md");
    assert!(
        summary.contains("'root:{option.password}' --requirepass '...'") && summary.contains("admin: {option.token}"),
        "{summary}"
    );
    assert!(
        project
            .read("run/latest/nodes/n1/data/db.yaml")
            .starts_with("admin: ... ...\n")
    );
    project.run(1, "check runs/run/latest", "");
}

#[test]
fn crash_and_failed_start_keep_no_secret() {
    let Some(project) = Project::new(2, DECLARED_CLIENT) else {
        return;
    };
    let run = format!("run --system SYSTEM --nemesis noisy --nemesis-interval 1s --liveness-bound 2s {LIGHT}");
    let text = project.run(1, &run, "stop=touch {data}/crash,check=fail");
    assert!(text.contains(&format!("RuntimeError: {DECOY}")), "{text}");

    // The rule has matched a line that the stored log has only without its secrets.
    let text = project.run(1, &run, "mode=dead");
    assert!(text.contains(&format!("FATAL {DECOY}")), "{text}");
}

#[test]
fn doctor_keeps_no_secret() {
    let Some(project) = Project::new(3, DECLARED_CLIENT) else {
        return;
    };
    project.run(1, "doctor -v SYSTEM", "");
    project.assert_decoy_in("doctor/latest", "nodes/n1/log");
    assert!(project.run(4, "doctor SYSTEM", "mode=dead").contains(DECOY));
}

#[test]
fn crash_state_keeps_no_secret_and_starts_again() {
    if let Err(reason) = tribunal_world_process::try_own_disks(program().as_ref()) {
        return skip(&reason);
    }
    let Some(project) = Project::new(4, DECLARED_CLIENT) else {
        return;
    };
    project.run(1, "crash-test --system SYSTEM --time-limit 5s --jobs 1 --seed 1", "");
    project.assert_decoy_in("crash-test/latest/findings/1", "log");
    project.run(1, "rerun runs/crash-test/latest/findings/1 --trust --system SYSTEM", "");
}

#[test]
fn ordinary_password_changes_no_result() {
    let Some(python) = python() else { return };
    let system = format!(
        "options.password = 'Zq7marmalade'\nlogs.never = ['postgres 1 ready']\n\
         node = {{ count = 1, command = \"sh -c 'echo postgres 1 ready; exec {} -S server.py node {{host}} {{client_port}}' {{option.password}}\" }}\n\
         [client]\n{}",
        python.trim_matches('\''),
        DECLARED_CLIENT.replace("token", "password")
    );

    let failures = ["Zq7marmalade", "postgres", "1", "ready"].map(|password| {
        let dir = tempfile::tempdir().expect("a directory");
        let system = system.replace("Zq7marmalade", password);
        for (name, text) in [
            ("store.toml", &*system),
            ("server.py", include_str!("../ports/server.py")),
            ("go", ""),
        ] {
            fs::write(dir.path().join(name), text).expect("written");
        }
        let run = format!(
            "run --system store.toml --nemesis none --json {}",
            LIGHT.replace("3s", "1s")
        );
        let report = crate::reference_store::tribunal(dir.path(), 1, &run);
        let report = Report::from_json(&report).expect("a report");
        let failed = report.properties.into_iter().filter(|one| one.verdict == Outcome::Fail);
        Vec::from_iter(failed.map(|one| one.id))
    });
    assert_eq!(failures, [["log-never-postgres-1-ready"]; 4].map(Vec::from));
}
