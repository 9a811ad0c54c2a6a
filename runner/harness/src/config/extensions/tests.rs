use std::fs;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Outcome, PropertyClass, Value};
use tribunal_workload::definition::{GeneratorContext, Protocol};
use tribunal_workload::{ClientIndex, Completion, RegisterSettings, Reply};

use super::*;

const HEAD: &str = "[node]\ncommand = \"server\"\n[client]\ncommand = \"client\"\n";

const STREAM: &str = r#"[workload.stream]
reads = ["read"]
setup = [{ type = "create", args = { name = "s" } }]
final = [{ type = "read" }]
operations = [
  { type = "fence" },
  { type = "append", weight = 8, args = { token = { last = "fence.token" }, record = { unique = true } } },
  { type = "read", args = { from = { range = [-1, 1] }, mode = { choice = ["a", "b"] } } },
]
[check.fencing]
command = "python3 check.py"
workloads = ["stream"]
[logs]
never = ["panic(ked)?"]
at_least_once = ["^ready$"]
"#;

fn parse(tables: &str) -> Result<Extensions, String> {
    let path = Path::new("store.toml");
    let text = format!("{HEAD}{tables}");
    let file = SystemFile::parse(path, Path::new("/toy/store.toml"), &text).map_err(|error| error.to_string())?;
    Extensions::new(&file, &Registry::default()).map_err(|error| error.to_string())
}

#[test]
fn declared_workload_honors_weights_and_argument_dependencies() {
    let mut registry = Registry::default();
    parse(STREAM).expect("valid").register(&mut registry);
    let context = GeneratorContext::new(
        Protocol::Messages,
        ClientIndex { index: 0, count: 1 },
        RegisterSettings::default(),
    );
    let mut generator = registry
        .workloads()
        .get("stream")
        .expect("registered")
        .generator(&context);
    assert_eq!(generator.setup()[0].input, Value::map([("name", "s".into())]));
    assert_eq!(generator.read(&generator.keys()[0]).function, "read");

    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let before: Vec<_> = (0..100).map(|_| generator.next(rng)).collect();
    assert!(before.iter().all(|op| op.function != "append"));
    let bounds = before.iter().filter_map(|op| op.input.get("from")?.as_int());
    assert_eq!(bounds.collect::<BTreeSet<_>>(), [-1, 0, 1].into());

    let fence = before.iter().find(|op| op.function == "fence").expect("a fence");
    let output = Value::map([("token", 7.into())]);
    generator.observe(
        fence,
        &Completion::Ok(Reply {
            output,
            ..Reply::default()
        }),
    );
    let appends: Vec<_> = (0..1_000)
        .map(|_| generator.next(rng))
        .filter(|op| op.function == "append")
        .collect();
    assert!((750..850).contains(&appends.len()), "{}", appends.len());
    assert_eq!(
        appends[1].input,
        Value::map([("record", 2.into()), ("token", 7.into())])
    );
}

#[test]
fn config_errors_have_line_and_column() {
    for (from, to, expected) in [
        (
            "unique = true",
            "uniqe = true",
            ":11:86: expected a constant, { unique = true }",
        ),
        ("[-1, 1]", "[1, -1]", ":12:36: expected a constant"),
        ("weight = 8", "weight = 0", ":11:31: expected a weight from 1"),
        (
            "weight = 8",
            "wieght = 8",
            ":11:22: unknown key \"wieght\"; did you mean \"weight\"?",
        ),
        ("fence.token", "fnece.token", ":11:3: `last` names the type \"fnece\""),
        ("record =", "msg_id =", "the protocol uses the field `msg_id`"),
        (
            "name = \"s\"",
            "name = { unique = true }",
            ":7:10: `name` must be a constant",
        ),
        (
            "workload.stream",
            "workload.set",
            ":5:11: a built-in workload has this name",
        ),
        (
            "reads =",
            "command = \"a\"\nreads =",
            "expected either `operations`, or a `command`",
        ),
        ("[\"stream\"]", "[\"straem\"]", ":16:14: unknown workload \"straem\""),
        ("python3 check.py", "", ":15:11: expected a command"),
        ("check.fencing", "check.\"a/b\"", "expected a name of letters"),
        ("(ked)?", "(ked", ":18:10: invalid regular expression"),
        ("[logs]", "[log]", "unknown key \"log\""),
    ] {
        assert!(STREAM.contains(from), "{from}");
        let error = parse(&STREAM.replacen(from, to, 1)).err().expect(to);
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[test]
fn damaged_files_never_cause_a_panic() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    let rejected = (0..500).filter(|_| {
        let mut text = STREAM.to_owned();
        let at = rng.random_range(0..text.len() - 3);
        let pieces = ["", "\"", "{", "]", "-9999999999", "é", "\n", ".", "1.5", "true"];
        text.replace_range(
            at..at + rng.random_range(0..3),
            pieces[rng.random_range(0..pieces.len())],
        );
        parse(&text).is_err_and(|error| error.starts_with("store.toml:"))
    });
    assert!(rejected.count() > 200);
}

/// Returns the outcome, class and detail of each property for a node with these files.
fn inspect(tables: &str, files: &[(&str, &str)]) -> Vec<(Outcome, PropertyClass, String)> {
    let run = tempfile::tempdir().expect("a directory");
    let node = run.path().join("nodes/n1");
    fs::create_dir_all(&node).expect("created");
    for (name, text) in files {
        fs::write(node.join(name), text).expect("written");
    }
    let extensions = parse(tables).expect("valid");
    let output = extensions.read_node_output(run.path());
    let results = extensions.assess_node_output(&output).into_iter();
    results
        .map(|result| (result.outcome(), result.property.class(), result.property.detail()))
        .collect()
}

#[test]
fn forbidden_log_line_fails_safety_and_missing_one_fails_coverage() {
    let good = inspect(STREAM, &[("log", "starting\r\nready\r\n")]);
    assert!(good.iter().all(|(outcome, ..)| *outcome == Outcome::Pass), "{good:?}");
    assert_eq!(inspect(STREAM, &[("log", "")])[0].0, Outcome::Vacuous);

    let bad = inspect(STREAM, &[("log", "not ready\nthread panicked \u{1b}[31m\n")]);
    let sentence = r#"n1 logged "thread panicked \u{1b}[31m" (nodes/n1/log, line 2)"#;
    assert_eq!(bad[0], (Outcome::Fail, PropertyClass::Safety, sentence.to_owned()));
    assert_eq!((bad[1].0, bad[1].1), (Outcome::Fail, PropertyClass::Coverage));
}

#[test]
fn assertions_become_properties_and_coverage() {
    use Outcome::{Fail, Pass, Vacuous};
    use PropertyClass::{Coverage, Safety};
    let event = |kind: &str, must_hit: bool, (hit, condition): (bool, bool), message: &str| {
        let location = serde_json::json!({"file": "/src/raft.go", "begin_line": 7});
        let event = serde_json::json!({"assert_type": kind, "must_hit": must_hit, "hit": hit, "condition": condition,
            "message": message, "id": message, "location": location, "details": {"term": 3}});
        format!("{}\n", serde_json::json!({ "antithesis_assert": event }))
    };
    let declared = (false, false);
    let held = (true, true);
    let failed = (true, false);
    let required = "[assertions]\nrequire = [\"m\"]";
    for (kind, must_hit, events, tables, expected) in [
        ("always", true, &[declared, held][..], "", (Pass, Safety)),
        ("always", true, &[held, failed], "", (Fail, Safety)),
        ("always", true, &[declared], "", (Vacuous, Coverage)),
        ("sometimes", true, &[failed, held], required, (Pass, Coverage)),
        ("sometimes", true, &[failed], "", (Vacuous, Coverage)),
        ("sometimes", true, &[failed], required, (Fail, Coverage)),
        ("sometimes", true, &[], required, (Fail, Coverage)),
        ("reachability", true, &[held], "", (Pass, Coverage)),
        ("reachability", true, &[declared], "", (Vacuous, Coverage)),
        ("reachability", false, &[declared], "", (Pass, Safety)),
        ("reachability", false, &[failed], "", (Fail, Safety)),
    ] {
        let lines: String = events.iter().map(|state| event(kind, must_hit, *state, "m")).collect();
        let notice = event(
            "always",
            true,
            failed,
            "Go application under test compiled with CGO enabled",
        );
        let other = format!("{{\"antithesis_sdk\": {{}}}}\n{notice}{{\"antithesis_assert\": {{\"hi");
        let found = inspect(
            tables,
            &[("assertions-0.jsonl", &other), ("assertions-1.jsonl", &lines)],
        );
        assert_eq!(
            (found.len(), (found[0].0, found[0].1)),
            (1, expected),
            "{kind} {events:?}: {found:?}"
        );
    }
    let found = inspect(
        "",
        &[("assertions-0.jsonl", &event("always", true, failed, "terms grow"))],
    );
    assert_eq!(
        found[0].2,
        r#"n1 violated the assertion "terms grow" at raft.go:7, with {"term":3}"#
    );
}
