//! The examples for CI services stay within the limits of those
//! services; `tests/scripts/first/75-ci-examples` checks their schemas.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::Path;
use std::time::Duration;

/// Time to build Tribunal and upload its results on a slow machine.
const AROUND: Duration = Duration::from_mins(20);

fn example(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/guide/ci").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Returns the lines below `key:` that are indented more.
fn nested_lines<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    let indent = |line: &str| line.len() - line.trim_start().len();
    let mut lines = text.lines().skip_while(|line| line.trim() != key);
    let level = lines
        .next()
        .map(indent)
        .unwrap_or_else(|| panic!("no {key} in\n{text}"));
    lines.take_while(|line| indent(line) > level).map(str::trim).collect()
}

/// Returns the budget of the nightly shards in an example.
fn budget(text: &str) -> Duration {
    let word = text
        .split("--budget ")
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next());
    humantime::parse_duration(word.expect("a budget")).expect("a time")
}

/// A job uploads no results if the service ends it: GitLab's
/// hosted runners do so after 3 hours, those of GitHub after 6.
#[test]
fn nightly_shards_finish_before_ci_timeout() {
    let gitlab = example("gitlab.yml");
    let timeout = gitlab.split("timeout: ").nth(1).and_then(|rest| rest.lines().next());
    let timeout = humantime::parse_duration(timeout.expect("a timeout")).expect("a time");
    assert!(timeout <= Duration::from_hours(3), "{timeout:?}");
    assert!(budget(&gitlab) + AROUND <= timeout, "{:?}", budget(&gitlab));

    let github = example("github.yml");
    let minutes = nested_lines(&github, "shard:")
        .iter()
        .find_map(|line| line.strip_prefix("timeout-minutes: "))
        .and_then(|minutes| minutes.parse().ok());
    let timeout = Duration::from_mins(minutes.expect("a timeout"));
    assert!(timeout <= Duration::from_hours(6), "{timeout:?}");
    assert!(budget(&github) + AROUND <= timeout, "{:?}", budget(&github));
}

/// Changes from forks run without the project's variables, so the file itself must contain the address.
#[test]
fn ci_examples_hardcode_repository_url() {
    assert!(example("gitlab.yml").contains("TRIBUNAL_SOURCE: https://"));
    assert!(!example("github.yml").contains("vars."));
}

#[test]
fn each_pod_has_dedicated_directory_and_cores() {
    let kubernetes = example("kubernetes.yaml");
    assert!(nested_lines(&kubernetes, "spec:").contains(&"podReplacementPolicy: Failed"));
    let limits = nested_lines(&kubernetes, "limits:");
    assert!(limits.iter().any(|line| line.starts_with("cpu: ")), "{limits:?}");
    // The signal that ends a pod must reach the campaign, not a shell.
    assert!(kubernetes.contains("exec tribunal campaign"), "{kubernetes}");
}
