//! `tribunal check --model`: a model that is a program gets a full report, and never decides a verdict if it misbehaves.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{program, skip};

const TEMPLATE: &str = include_str!("../src/cli/init/python/model.py");

/// A directory with a model, and with one valid and one invalid history of a register.
struct Project(TempDir);

impl Project {
    /// Writes the template with `before_step` at the start of its step function. None without Python.
    fn new(before_step: &str) -> Option<Self> {
        let first_line = "    if function == \"read\":\n";
        assert!(TEMPLATE.contains(first_line));
        Self::with(&TEMPLATE.replace(first_line, &format!("    {before_step}\n{first_line}")))
    }

    fn with(model: &str) -> Option<Self> {
        if Command::new("python3").arg("--version").output().is_err() {
            skip("python3 is not installed");
            return None;
        }
        let project = Self(tempfile::tempdir().unwrap());
        fs::write(project.0.path().join("model.py"), model).unwrap();
        for (name, last_read) in [("valid", 30), ("invalid", 29)] {
            let operations = (1..=30).flat_map(|value| {
                let read = if value == 30 { last_read } else { value };
                [
                    ("write", json!({"key": "k", "value": value}), Value::Null),
                    ("read", json!({"key": "k"}), json!(read)),
                ]
            });
            project.write_history(name, operations);
        }
        Some(project)
    }

    fn write_history(&self, name: &str, operations: impl IntoIterator<Item = (&'static str, Value, Value)>) {
        let mut text = "{\"format\":\"tribunal-history\",\"version\":4}\n".to_owned();
        for (seq, (function, input, output)) in (0..).step_by(2).zip(operations) {
            let invoke = json!({"type": "invoke", "seq": seq, "time_ns": seq, "process": 0, "node": "n1",
                "function": function, "input": input});
            let ok = json!({"type": "ok", "seq": seq + 1, "time_ns": seq + 1, "process": 0, "output": output});
            text += &format!("{invoke}\n{ok}\n");
        }
        fs::write(self.0.path().join(format!("{name}.jsonl")), text).unwrap();
    }

    /// Runs `tribunal check`, and returns its exit code, its standard output and its standard error.
    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        let mut command = Command::new(program());
        let output = command
            .current_dir(&self.0)
            .arg("check")
            .args(arguments)
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    fn report(&self, history: &str, flags: &[&str]) -> Value {
        let history = format!("{history}.jsonl");
        let (code, stdout, stderr) = self.run(&[&["--model", "model.py", "--json", &history], flags].concat());
        let report: Value = serde_json::from_str(&stdout).unwrap_or_else(|_| panic!("{stdout}{stderr}"));
        assert_eq!(report["verdict"]["exit_code"], code);
        report
    }

    fn outcome(&self, history: &str) -> Value {
        self.report(history, &[])["verdict"]["outcome"].take()
    }

    #[track_caller]
    fn assert_harness_error(&self, history: &str, flags: &[&str], parts: &[&str]) {
        let report = self.report(history, flags);
        assert_eq!(report["verdict"]["outcome"], "harness-error", "{report}");
        assert_eq!(report["findings"], json!([]));
        let headline = report["verdict"]["headline"].as_str().unwrap();
        assert!(parts.iter().all(|part| headline.contains(part)), "{headline}");
    }
}

#[test]
fn custom_model_report_has_sensitivity_counterexample_and_diagram() {
    let Some(project) = Project::new("pass") else { return };
    let report = project.report("valid", &[]);
    assert_eq!(report["verdict"]["outcome"], "pass");
    assert!(
        report["properties"].to_string().contains("20 of 20 stale reads"),
        "{report}"
    );
    assert!(
        report["commands"][0]
            .as_str()
            .unwrap()
            .ends_with("check --model model.py valid.jsonl")
    );

    let report = project.report("invalid", &[]);
    assert_eq!(report["verdict"]["outcome"], "violation");
    let finding = &report["findings"][0];
    assert!(finding["operations"].as_array().unwrap().len() <= 6, "{finding}");
    assert_eq!(finding["blocked"][0]["why"], "the model returns 30 in state 30");
    let page = fs::read_to_string(project.0.path().join("runs/check/latest/report.html")).unwrap();
    assert!(page.contains("<svg") && page.contains("read(key: k) → 29"));
}

#[test]
fn a_model_may_have_several_outcomes() {
    let Some(project) = Project::new("if function == 'write': return [(state, None), (args['value'], None)]") else {
        return;
    };
    assert_eq!(project.outcome("invalid"), "pass");
    project.write_history("phantom", [("read", json!({"key": "k"}), json!(7))]);
    assert_eq!(project.outcome("phantom"), "violation");
}

#[test]
fn a_model_may_ask_for_the_recorded_output() {
    let tickets = r#"
import json, sys
print(json.dumps({"protocol": 1, "initial": 0, "needs_output": True}), flush=True)
for request in map(json.loads, sys.stdin):
    tickets = [max(s.get("output", 0), s["state"] + 1) for s in request["steps"]]
    print(json.dumps({"id": request["id"], "outcomes": [[[t, t]] for t in tickets]}), flush=True)
"#;
    let Some(project) = Project::with(tickets) else { return };
    for (last, expected) in [(90, "pass"), (6, "violation")] {
        project.write_history(
            "tickets",
            [5, 7, last].map(|ticket| ("take", Value::Null, json!(ticket))),
        );
        assert_eq!(project.outcome("tickets"), expected);
    }
}

#[test]
fn a_model_that_crashes_is_a_harness_error() {
    for (crash, words) in [
        ("if state == 20: raise KeyError('last words')", "KeyError: 'last words'"),
        ("if state == 20: sys.exit(0)", "exited without responding"),
    ] {
        let Some(project) = Project::new(crash) else { return };
        project.assert_harness_error("valid", &[], &[words]);
        project.assert_harness_error("invalid", &[], &[words]);
    }
}

#[test]
fn a_model_that_hangs_is_a_harness_error() {
    let hang = "import time; print('last words', file=sys.stderr, flush=True); time.sleep(600)";
    let Some(project) = Project::new(hang) else { return };
    project.assert_harness_error(
        "invalid",
        &["--check-time", "4s"],
        &["did not respond in time", "last words"],
    );
}

#[test]
fn a_model_that_floods_its_output_is_a_harness_error() {
    for (flood, words) in [
        ("sys.stdout.write('x' * 65536)", "a line of more than"),
        ("print('debugging')", "an invalid line"),
        (
            "print(json.dumps({'id': 0, 'outcomes': []}))",
            "responded to request 0 instead of 1",
        ),
        ("print(json.dumps({'id': 1, 'outcomes': []}))", "outcomes for 0 steps"),
    ] {
        let flood = format!("print('last words', file=sys.stderr, flush=True)\n    while True: {flood}");
        let Some(project) = Project::new(&flood) else { return };
        project.assert_harness_error("invalid", &[], &[words, "last words"]);
    }
}

#[test]
fn inconsistent_model_responses_are_harness_error() {
    // It is wrong only once, in a way that would reverse the verdict.
    for (history, wrong) in [("valid", 0), ("invalid", 29)] {
        let once = format!(
            "if (state, function) == (30, 'read') and HELLO.pop('protocol', None):\n        \
             print('last words', file=sys.stderr, flush=True); return [(state, {wrong})]"
        );
        let Some(project) = Project::new(&once) else { return };
        project.assert_harness_error(history, &[], &["is not deterministic", "[[30,30]]", "last words"]);
    }
}

#[test]
fn model_with_bare_outputs_does_not_accuse_a_store_that_returns_objects() {
    let write = "if function == 'write': return [(args['value'], {})]";
    let both = format!("{write}\n    return [(state, {{'value': state}})]");

    for (model, outcomes) in [
        ("pass", ["harness-error"; 2]),
        (write, ["harness-error"; 2]),
        (&both, ["pass", "violation"]),
    ] {
        let Some(project) = Project::new(model) else { return };
        for (read, outcome) in [1, 2].into_iter().zip(outcomes) {
            project.write_history(
                "objects",
                [
                    ("write", json!({"key": "k", "value": 1}), json!({})),
                    ("read", json!({"key": "k"}), json!({"value": read})),
                ],
            );
            match outcome {
                "harness-error" => project.assert_harness_error("objects", &[], &["returns bare values"]),
                _ => assert_eq!(project.outcome("objects"), outcome),
            }
        }
    }
}

#[test]
fn a_model_that_does_not_start_is_a_harness_error() {
    let Some(project) = Project::with("print('{\"protocol\": 2, \"initial\": 0}')") else {
        return;
    };
    project.assert_harness_error("valid", &[], &["uses protocol 2"]);
    fs::remove_file(project.0.path().join("model.py")).unwrap();
    project.assert_harness_error("valid", &[], &["the model `model.py`"]);
}

#[test]
fn an_operation_without_the_partition_field_is_rejected() {
    let Some(project) = Project::new("pass") else { return };
    let reads = [json!({"key": "k"}), Value::Null].map(|input| ("read", input, Value::Null));
    project.write_history("mixed", reads);
    let (code, _, stderr) = project.run(&["--model", "model.py", "mixed.jsonl"]);
    assert!(
        code == 64 && stderr.contains("mixed.jsonl:4") && stderr.contains("partition"),
        "{stderr}"
    );
}

#[test]
fn rechecking_report_directory_does_not_run_recorded_model() {
    let Some(project) = Project::new("open('started', 'w')") else {
        return;
    };
    assert_eq!(project.outcome("invalid"), "violation");
    let marker = project.0.path().join("started");
    fs::remove_file(&marker).unwrap();
    let finding = Path::new("runs/check/latest/findings/1/minimal.jsonl");
    assert!(project.0.path().join(finding).is_file());
    let (code, _, stderr) = project.run(&[finding.to_str().unwrap()]);
    assert!(code == 64 && !marker.exists(), "{stderr}");
}

#[test]
fn model_check_infers_csv_values_and_hints_at_shape_mismatch() {
    let stack = "if function == 'stash': return [((state or []) + [args['value']], None)]\n    \
                 if function == 'top': return [(state, state[-1] if state else None)]";
    let Some(project) = Project::new(stack) else { return };
    let check = |table: &str| {
        fs::write(project.0.path().join("ops.csv"), table).unwrap();
        let (code, stdout, stderr) = project.run(&["--model", "model.py", "--json", "ops.csv"]);
        (code, stdout + &stderr)
    };
    let one_column = "client,op,value,start,end\n1,stash,5,1,2\n1,stash,6,3,4\n2,stash,7,5,9\n1,top,6,6,8\n";
    let (code, text) = check(one_column);
    assert!(code == 0 && text.contains("stash = input"), "{text}");
    // The third operation overlaps the last one, which did not have to see it.
    let (code, text) = check(&one_column.replace("top,6", "top,5"));
    assert!(
        code == 1 && text.contains("the model returns 6 in state [5,6]"),
        "{text}"
    );
    assert!(!text.contains("same shape"), "{text}");
    let (code, text) = check("client,op,input,output,start,end\n1,stash,5,stored,1,2\n");
    assert!(code == 1 && text.contains("same shape"), "{text}");
}
