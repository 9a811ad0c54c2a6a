//! Text from elsewhere is escaped in every output: terminal, log
//! of a CI service, JSON, Markdown, HTML, XML, shell script.
//!
//! The same strings are tested in all of them: they are keys and values of a history, and parts of its file name.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use tribunal_harness::backend::process::reproduce;
use tribunal_history::{NodeId, Record as _, Report};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_reports::{fenced, json, markdown, printed, shell_word, visible};
use tribunal_workload::Call;

/// Strings with a special meaning to a terminal, a CI service, Markdown, HTML, XML or a shell.
const ODD: [&str; 12] = [
    "\u{1b}]0;title\u{7}\u{1b}[31mred\u{9b}2J",
    "a\n::error::mine\r\n::set-output name=x::y",
    "::add-mask::x",
    "##[add-mask]x ##vso[task.complete]x ###[error]x",
    "`code`\n```\n# heading\n~~~",
    "a | b || c \\| d",
    "</td></code><script>x()</script><!-- ]]> &amp;",
    "\"'\\'\" \\\" it's",
    "$(echo x) `echo x` ${HOME}; echo x & echo y > z",
    "\u{202e}txt.exe\u{2028}next\u{85}line",
    "EOF\necho x\nEOF",
    "@you [a](http://b) *c* _d_ %25 \0",
];

/// Quotes a JSON string.
fn quoted(text: &str) -> String {
    let mut quoted = "\"".to_owned();
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            c if c.is_control() => {
                let _ = write!(quoted, "\\u{:04x}", u32::from(c));
            }
            c => quoted.push(c),
        }
    }
    quoted + "\""
}

/// Returns a history with a register for each string. The string is
/// written to it, and a read returns a value that was never written.
fn history(texts: &[&str]) -> String {
    let mut lines = "{\"format\":\"tribunal-history\",\"version\":3}\n".to_owned();
    let mut seq = 0;
    for text in texts {
        let key = quoted(text);
        let value = quoted(text);
        let other = quoted(&format!("{text}?"));
        let events = [
            format!(
                "\"type\":\"invoke\",\"process\":1,\"node\":\"n1\",\"function\":\"write\",\"input\":{{\"key\":{key},\"value\":{value}}}"
            ),
            "\"type\":\"ok\",\"process\":1".to_owned(),
            format!(
                "\"type\":\"invoke\",\"process\":1,\"node\":\"n1\",\"function\":\"read\",\"input\":{{\"key\":{key}}}"
            ),
            format!("\"type\":\"ok\",\"process\":1,\"output\":{other}"),
        ];
        for event in events {
            let _ = writeln!(lines, "{{\"seq\":{seq},\"time_ns\":{},{event}}}", (seq + 1) * 1_000);
            seq += 1;
        }
    }
    lines
}

fn is_hidden(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}')
}

/// Checks that a text contains no control characters, and no commands to a CI service.
fn check_log(text: &str) {
    for line in text.lines() {
        assert!(!line.contains(is_hidden), "{line:?}");
        assert!(!line.trim_start().starts_with("::"), "{line:?}");
        assert!(
            !["##[", "##vso["].iter().any(|command| line.contains(command)),
            "{line:?}"
        );
    }
}

/// Checks that the rows of each table have the same number of cells, and
/// that the text contains no foreign elements, mentions or headings.
fn check_markdown(text: &str) {
    let mut cells = None;
    for line in text.lines() {
        assert!(!line.contains(is_hidden), "{line:?}");
        assert!(!line.contains("<script") && !line.contains("@you"), "{line:?}");
        let own = line.replace("\\\\", "").replace("\\|", "");
        match (line.starts_with('|'), cells) {
            (true, None) => cells = Some(own.matches('|').count()),
            (true, Some(cells)) => assert_eq!(own.matches('|').count(), cells, "{line:?}"),
            (false, _) => cells = None,
        }
    }
}

fn output_texts(output: &Output) -> [String; 2] {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8(bytes.clone()).expect("text"))
}

#[test]
fn every_output_escapes_untrusted_text() {
    for text in ODD {
        check_log(&printed(text));
        check_log(&json(&quoted(text)));
        check_markdown(&format!("|{}|\n|---|\n", markdown(text)));
        assert!(!visible(text).contains(is_hidden), "{text:?}");
        let block = fenced("sh", text);
        let fence = block.lines().next_back().expect("a fence");
        assert_eq!(block.lines().filter(|line| line.trim() == fence).count(), 1, "{block}");
        let word = text.replace('\0', "");
        let output = Command::new("sh")
            .args(["-c", &format!("printf %s {}", shell_word(&word))])
            .output();
        assert_eq!(output.expect("a shell").stdout, word.as_bytes(), "{word:?}");
        check_instructions(text);
    }

    // A report shows eight findings at most.
    ODD.chunks(6).for_each(check_commands);
}

/// Checks the output and the files of the commands that judge a history with these strings.
fn check_commands(texts: &[&str]) {
    let folder = tempfile::tempdir().expect("a folder");
    let name = [1, 2, 4, 7, 8].map(|index| ODD[index]).concat();
    let path = folder.path().join(&name);
    fs::write(&path, history(texts)).expect("writes");
    let words: [&[&str]; 5] = [
        &["--follow"],
        &["--follow", "--json"],
        &["--spec=nosuch"],
        &["--spec=register", "--json"],
        &["--spec=register"],
    ];
    for words in words {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
        let output = command
            .arg("check")
            .arg(&path)
            .args(words)
            .current_dir(folder.path())
            // The script below starts the tool from its own path.
            .env("TRIBUNAL_COMMAND", "tribunal")
            .output();
        let said = output_texts(&output.expect("the binary runs"));
        said.iter().for_each(|text| check_log(text));
        assert!(!said.concat().is_empty(), "{words:?}");
    }
    check_report(&folder.path().join("runs/check/latest"), texts);
}

/// Checks the report of a run, in all its formats.
fn check_report(run: &Path, texts: &[&str]) {
    let read = |name: &str| fs::read_to_string(run.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    let report = Report::load(&run.join("report.json")).expect("a report");
    let keys: Vec<&str> = report
        .findings
        .iter()
        .filter_map(|finding| finding.key.as_deref())
        .collect();
    assert!(texts.iter().all(|key| keys.contains(key)), "{keys:?}");
    check_markdown(&read("summary.md"));
    for name in ["report.html", "junit.xml", "findings/6/timeline.svg"] {
        let text = read(name);
        assert!(
            !text.contains("<script>x()") && !text.contains(|c| c != '\n' && is_hidden(c)),
            "{name}"
        );
    }
    // The script must start the tool on the run directory, and do nothing else.
    let bin = run.join("bin");
    fs::create_dir(&bin).expect("makes a folder");
    let tool = bin.join("tribunal");
    fs::write(&tool, "#!/bin/sh\nfor word; do printf '%s\\0' \"$word\"; done\n").expect("writes");
    fs::set_permissions(&tool, fs::Permissions::from_mode(0o700)).expect("changes");
    let path_variable = format!("{}:{}", bin.display(), std::env::var("PATH").expect("a PATH"));
    let output = Command::new("sh")
        .arg(run.join("findings/1/repro.sh"))
        .env("PATH", path_variable)
        .output();
    let expected = format!("rerun\0{}/findings/1/../..\0--trust\0", run.display());
    assert_eq!(output_texts(&output.expect("a shell")), [expected, String::new()]);
}

/// The text for etcd's issue tracker has the same lines, whatever strings the system under test returned.
fn check_instructions(text: &str) {
    let instructions = |text: &'static str| {
        let put = pb::PutRequest {
            key: text.into(),
            value: text.into(),
            ..pb::PutRequest::default()
        };
        let compare = pb::Compare {
            key: text.into(),
            target_union: Some(pb::compare::TargetUnion::Value(text.into())),
            ..pb::Compare::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: vec![pb::RequestOp {
                request: Some(Request::RequestPut(put)),
            }],
            ..pb::TxnRequest::default()
        };
        reproduce::members_differ(text, text, &(NodeId(1), Call::Txn(txn)), "k1")
    };
    let text = ODD.into_iter().find(|odd| *odd == text).expect("one of them");
    let plain = instructions("x");
    let odd = instructions(text);
    assert_eq!(plain.lines().count(), odd.lines().count(), "{odd}");
    let mut prose = String::new();
    let mut fence = None;
    for line in odd.lines() {
        match fence {
            Some(end) if line == end => fence = None,
            Some(_) => {}
            None if line.starts_with("```") => fence = Some(line.trim_end_matches("bash")),
            None => prose += &format!("{line}\n"),
        }
    }
    check_markdown(&prose);
    assert_eq!(odd.lines().filter(|line| *line == "EOF").count(), 1, "{odd}");
}
