//! The generated reference matches the code, and the JSON Schemas accept valid files and reject invalid ones.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::support::skip;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn tribunal(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tribunal"));
    command
        .args(arguments)
        .current_dir(directory)
        .output()
        .expect("the binary runs")
}

/// Returns the TOML files in a directory and below it.
fn toml_files(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path());
    let files = paths.flat_map(|path| match path.is_dir() {
        true if path.ends_with("target") => Vec::new(),
        true => toml_files(&path),
        false => vec![path],
    });
    let is_toml = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "toml");
    files
        .filter(|path| is_toml(path) && !path.ends_with("Cargo.toml"))
        .collect()
}

/// Validates files with an independent implementation of JSON Schema. Returns its output, or `None` if it is missing.
fn validate(schema: &Path, files: &[PathBuf]) -> Option<(bool, String)> {
    let output = Command::new("check-jsonschema")
        .arg("--schemafile")
        .arg(schema)
        .args(files)
        .output();
    let output = output.inspect_err(|_| skip("check-jsonschema is not installed")).ok()?;
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    Some((output.status.success(), text))
}

#[test]
fn generated_pages_and_schemas_are_up_to_date() {
    let output = tribunal(root(), &["__reference", "--check"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn stale_reference_page_is_reported_and_regenerated() {
    let copy = tempfile::tempdir().expect("a directory");
    let copied = Command::new("cp")
        .arg("-r")
        .arg(root().join("docs/reference/."))
        .arg(copy.path())
        .status();
    assert!(copied.expect("cp runs").success());
    let page = copy.path().join("faults.md");
    let text = fs::read_to_string(&page).expect("a page");
    fs::write(&page, format!("My introduction.\n{}", text.replace("`pause`", "`nap`"))).expect("writes");
    let stale = tribunal(copy.path(), &["__reference", ".", "--check"]);
    let error = String::from_utf8_lossy(&stale.stderr);
    assert!(!stale.status.success() && error.contains("faults.md") && error.contains("cargo run -- __reference"));
    assert!(tribunal(copy.path(), &["__reference", "."]).status.success());
    let text = fs::read_to_string(&page).expect("a page");
    assert!(
        text.starts_with("My introduction.") && text.contains("| `pause` |"),
        "{text}"
    );
}

/// A key without a description would leave a hole in the reference.
#[test]
fn every_key_is_described() {
    fn check(path: &str, schema: &serde_json::Value) {
        for (key, value) in schema["properties"].as_object().into_iter().flatten() {
            assert!(value["description"].is_string(), "add a doc comment to {path}{key}");
            for nested in [value, &value["items"], &value["additionalProperties"]] {
                check(&format!("{path}{key}."), nested);
            }
        }
    }
    check("", &tribunal_harness::config::schema::system());
    check("", &tribunal_batch::campaigns::schema());
}

#[test]
fn schema_validates_system_files() {
    let scratch = tempfile::tempdir().expect("a directory");
    for language in ["python", "go", "rust"] {
        let arguments = ["init", language, "--lang", language, "--with", "workload,model"];
        assert!(tribunal(scratch.path(), &arguments).status.success());
    }
    // This is the schema that an editor would find.
    let text = fs::read_to_string(scratch.path().join("go/store.toml")).expect("a system file");
    let name = text.lines().next().and_then(|line| line.strip_prefix("#:schema "));
    let schema = scratch.path().join("go").join(name.expect("a schema directive"));
    let printed = tribunal(root(), &["schema", "system"]).stdout;
    assert_eq!(fs::read(&schema).expect("a schema"), printed);

    let shipped = ["worlds/process/systems", "examples", "tests/e2e"].map(|directory| root().join(directory));
    let mut files: Vec<PathBuf> = shipped.iter().flat_map(|directory| toml_files(directory)).collect();
    files.extend(toml_files(scratch.path()));
    files.retain(|file| fs::read_to_string(file).is_ok_and(|text| !text.contains("[[runs]]")));
    assert!(files.len() >= 10, "{files:?}");
    let mistakes = [
        "nmae = 'x'",
        "[node]\ncount = 3",
        "[node]\ncommand = 'a'\ndisk = 'ram'",
        "[logs]\nnever = 3",
    ];
    accepts_and_rejects(&schema, &files, &mistakes);
}

#[test]
fn schema_validates_campaigns() {
    let files = toml_files(&root().join("campaigns"));
    assert!(files.len() >= 5, "{files:?}");
    let mistakes = [
        "",
        "[[runs]]\nurl = 'postgres://db'",
        "[[runs]]\nworld = ['moon']",
        "seeds = 'x'\n[[runs]]",
    ];
    accepts_and_rejects(
        &root().join("docs/reference/schemas/campaign.schema.json"),
        &files,
        &mistakes,
    );
}

fn accepts_and_rejects(schema: &Path, valid: &[PathBuf], mistakes: &[&str]) {
    let Some((is_valid, errors)) = validate(schema, valid) else {
        return;
    };
    assert!(is_valid, "{errors}");
    let scratch = tempfile::tempdir().expect("a directory");
    let files = mistakes.iter().enumerate().map(|(index, text)| {
        let file = scratch.path().join(format!("mistake-{index}.toml"));
        fs::write(&file, text).expect("writes");
        file
    });
    let (_, errors) = validate(schema, &files.collect::<Vec<_>>()).expect("it is installed");
    for (index, text) in mistakes.iter().enumerate() {
        assert!(
            errors.contains(&format!("mistake-{index}.toml::")),
            "{text:?} was accepted: {errors}"
        );
    }
}
