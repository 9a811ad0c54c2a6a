//! The questions that `tribunal check` asks about a file, and `--merge`.

use std::fs;
use std::process::Command;

/// Runs `tribunal check` in a directory with these files. Returns its exit code and all of its output.
pub(crate) fn check(files: &[(&str, &str)], arguments: &str) -> (i32, String) {
    let directory = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        fs::write(directory.path().join(name), content).expect("written");
    }

    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command
        .current_dir(&directory)
        .args(["check", "--no-sensitivity"])
        .args(arguments.split(' '));
    let output = command.output().expect("the binary runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    (output.status.code().expect("it exits"), text)
}

#[track_caller]
pub(crate) fn assert_result(files: &[(&str, &str)], arguments: &str, code: i32, phrase: &str) {
    let (actual, text) = check(files, arguments);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(actual == code && text.contains(phrase), "exit code {actual}: {text}");
}

#[test]
fn suggested_mapping_resolves_all_errors_at_once() {
    let mut many_errors = "client,op,key,value,start,end,error\n0,put,x,1,0,5,\n0,get,x,1,6,7,\n".to_owned();
    many_errors.extend((10..200).map(|time| format!("1,get,x,,{time},{time},proposal {time} dropped\n")));
    let contradiction = include_str!("data/histories/rejected-timeout.csv");
    let ignored_column = include_str!("data/histories/unknown-outcome.csv");

    for (history, answer, expected) in [
        (many_errors.as_str(), "info", 0),
        (&many_errors, "absent", 1),
        (contradiction, "info", 0),
        (contradiction, "fail", 1),
        (ignored_column, "error", 0),
        (ignored_column, "ignore", 1),
        (include_str!("data/histories/omitted-flag.jsonl"), "info", 0),
    ] {
        let (code, text) = check(&[("h", history)], "h --mapping outcomes.ErrEarlier='fail'");
        assert_eq!(code, 64, "{text}");

        let mut mappings = text
            .split("--mapping '")
            .skip(1)
            .filter_map(|rest| rest.split('\'').next());
        let mapping = mappings.find(|mapping| {
            mapping
                .replace("ErrEarlier=\"fail\"", "")
                .contains(&format!("=\"{answer}\""))
        });
        let mapping = mapping
            .unwrap_or_else(|| panic!("{answer}: {text}"))
            .replace(", ", "\n");
        assert_result(
            &[("h", history), ("m.toml", &mapping)],
            "h --mapping m.toml",
            expected,
            "match nothing: outcomes.\"ErrEarlier\"",
        );
    }
}

#[test]
fn wildcard_outcome_mapping_leaves_timeouts_indeterminate() {
    for (error, code, verdict) in [("E17", 1, "FAIL"), ("request timed out", 0, "PASS")] {
        let history =
            format!("client,op,key,value,start,end,error\n1,put,x,1,0,5,{error}\n2,get,x,1,6,7,\n2,get,x,1,8,9,\n");
        assert_result(&[("h", &history)], "h --mapping outcomes.'*'='fail'", code, verdict);
    }
}

#[test]
fn merged_files_keep_their_clients_apart() {
    let table = |row| format!("client,op,key,value,start,end\n{row}\n");
    let writer = table("1,put,x,1,0,10");
    for (reader, flags, code, phrase) in [
        (table("1,get,x,1,20,30"), "", 1, "add --merge"),
        (table("1,get,x,1,20,30"), " --merge", 0, "client 1 is 1 in b"),
        (table("1,get,x,,20,30"), " --merge", 1, "stale read"),
        (table("1,get,x,,10,30"), " --merge", 3, "no read began after a write"),
        (
            table("1,get,x,,20,30"),
            " --merge --consistency read-your-writes",
            3,
            "no client read a key after writing it",
        ),
        (
            table("1,get,x,1,30,20"),
            " --merge",
            64,
            "b:2:1: the operation ends before it starts",
        ),
        (
            table("1,get,x,1,1714557600000,1714557600005"),
            " --merge",
            64,
            "shared clock",
        ),
        (table("1,get,x,1,20,30"), " --merge a", 64, "only once"),
    ] {
        assert_result(&[("a", &writer), ("b", &reader)], &format!("a b{flags}"), code, phrase);
    }

    let untimed = "[0 :invoke :write 1]\n[0 :ok :write 1]\n";
    assert_result(
        &[("a", untimed), ("b", untimed)],
        "a b --merge",
        64,
        "a:1:1: this row has no time",
    );
}

#[test]
fn output_reports_unrecognized_and_unchecked_operations() {
    for (rows, code, phrase) in [
        (
            "1,write,1,0,1,ok\n1,read,1,2,3,ok\n1,scan,,4,5,ok",
            64,
            "h:4:1: cannot infer the specification; none has the function \"scan\"",
        ),
        (
            "1,enqueue,1,0,1,ok\n1,dequeue,,2,3,timeout\n2,drain,[],4,5,ok",
            0,
            "not checked: 1 value",
        ),
        ("\"a\nb\",write,1,0,1,ok\n2,read,1,2,3,ok", 0, "is a\\nb"),
    ] {
        assert_result(
            &[("h", &format!("client,op,value,start,end,status\n{rows}\n"))],
            "h",
            code,
            phrase,
        );
    }
}

#[test]
fn final_read_column_is_parsed_or_reported_as_ambiguous() {
    for (column, mark, code, phrase) in [
        ("final?", "1", 1, "diverged"),
        ("final?", "Yes", 1, "diverged"),
        ("final?", "last", 64, "true, false or empty"),
        ("final", "true", 64, "may mark the final reads"),
        ("is_final", "1", 64, "may mark the final reads"),
    ] {
        let history = format!(
            "client,op,value,start,end,node,{column}\n1,add,3,0,10,n1,\n2,read,0,40,50,n2,{mark}\n2,read,3,60,70,n1,{mark}\n"
        );
        assert_result(&[("h", &history)], "h --spec eventual-counter", code, phrase);
    }
}

#[test]
fn unmapped_offset_and_partition_columns_are_reported() {
    let skipped = "client,op,key,value,offset,from_offset,start,end\n1,send,o,7,0,,0,1\n1,send,o,8,1,,2,3\n\
                   2,poll,o,\"[[1,8]]\",,0,4,5\n3,poll,o,\"[[0,7],[1,8]]\",,0,4,5\n";
    assert_result(&[("h", skipped)], "h", 64, "may be the requested offset");

    let partitioned = "client,op,partition,key,value,offset,start,end\n1,send,0,o,7,0,0,1\n1,send,1,o,8,0,2,3\n\
                       2,poll,0,o,\"[[0,7]]\",0,4,5\n";
    assert_result(&[("h", partitioned)], "h", 64, "may be a part of the key");
    assert_result(
        &[("h", partitioned)],
        "h --mapping fields.partition='key',fields.key='key'",
        0,
        "PASS",
    );
}
