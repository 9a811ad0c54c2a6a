//! No command prints or stores the password of a URL, wherever the URL is given. `tests/e2e/sql/mod.rs` has the cases that
//! need a server.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tribunal_harness::config::RunConfig;

use crate::support;

/// No command gets as far as connecting to it.
const URL: &str = "postgres://app:hunter2@127.0.0.1:1/test";

/// Runs a command, with `url` in the place of `URL`. Checks that it fails without printing the password.
#[track_caller]
fn error_of(directory: &Path, words: &str, url: &str) -> String {
    let output = Command::new(support::program())
        .args(words.split(' ').map(|word| word.replace("URL", url)))
        .current_dir(directory)
        .output()
        .unwrap();

    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    assert!(!output.status.success() && !text.contains("hunter"), "{words}: {text}");
    text
}

#[test]
fn misplaced_url_error_omits_password() {
    let directory = TempDir::new().unwrap();
    for words in [
        "check URL",
        "check -- URL",
        "check --url URL",
        "URL",
        "report URL",
        "init URL",
        "doctor URL",
        "campaign URL",
        "run URL",
        "run url=URL",
        "run -- URL",
        "run -wURL",
        "run --nemesis=URL",
        "run --etcd-flag URL",
        "run --system postgres:url=URL",
        "node URL",
    ] {
        for url in [
            URL,
            "mysql://app:1/' hunter@127.0.0.1:1",
            "jdbc:mysql://127.0.0.1:1/a?password=hunter",
            "host=127.0.0.1 port=1 password='a hunter'",
            "app:hunter@tcp(127.0.0.1:1)/a",
            "postgres://app;hunter@127.0.0.1:1",
        ] {
            error_of(directory.path(), words, url);
        }
    }

    assert!(error_of(directory.path(), "check URL", URL).contains("tribunal run --url"));
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

#[test]
fn error_in_file_omits_password() {
    let directory = TempDir::new().unwrap();
    for (words, text) in [
        ("campaign file.toml", "[[runs]]\nurl = ['URL', 'URL']"),
        ("campaign file.toml", "[[runs]]\nsystem = 'URL'"),
        ("campaign file.toml", "[[runs]]\nsystem = ['a.toml:url=URL', 'builtin']"),
        ("campaign file.toml", "runs = 'URL'"),
        ("run --system file.toml", "client = 'URL'"),
        (
            "doctor file.toml",
            "name = 'a'\nendpoints = ['URL']\nclient.api = 'postgres'",
        ),
    ] {
        fs::write(directory.path().join("file.toml"), text.replace("URL", URL)).unwrap();
        let error = error_of(directory.path(), words, URL);
        assert!(error.contains("file.toml:"), "{error}");
    }
}

#[test]
fn debug_output_of_settings_omits_password() {
    for flag in ["url", "system", "rate"] {
        let parsed = RunConfig::parse_words([format!("--{flag}={URL}?password=hunter3")]);
        assert!(!format!("{parsed:?}").contains("hunter"), "{parsed:?}");
    }
}
