//! Checks small histories like those of users for the right exit code, as listed in `data/histories/verdicts.tsv`.

use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn sample_histories_get_expected_verdicts() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/histories");
    let runs = tempfile::tempdir().expect("a folder");
    let table = fs::read_to_string(folder.join("verdicts.tsv")).expect("the table");
    let mut wrong = Vec::new();
    let rows = table.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    for row in rows {
        let fields: Vec<&str> = row.split('\t').collect();
        let [file, arguments, codes, why] = fields[..] else {
            panic!("expected file, arguments, exit codes and reason, found {row:?}");
        };
        let output = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .arg("check")
            .args(arguments.split(' ').filter(|argument| *argument != "-"))
            .arg("--runs-dir")
            .arg(runs.path())
            .arg(folder.join(file))
            .output()
            .expect("the binary runs");
        let code = output
            .status
            .code()
            .map_or_else(|| "a signal".to_owned(), |code| code.to_string());
        if !codes.split(',').any(|right| right == code) {
            let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
            wrong.push(format!("{file}: exit code {code}, not {codes}, since {why}\n{said}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
