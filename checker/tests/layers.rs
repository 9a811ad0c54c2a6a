//! The crate's modules form layers: none imports itself through others.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The directories that group modules by their job. Each module in them is a layer of its own.
const GROUPS: [&str; 6] = ["engines", "etcd", "explanations", "guarantees", "support", "synthetic"];

/// These only give two functions of the registry their public paths; the modules do not call them.
const REEXPORTS: [&str; 2] = [
    "pub use crate::registry::follow;",
    "pub use crate::registry::sensitivity;",
];

/// Returns the top-level modules that a file names outside of comments and tests.
fn imported_modules(source: &str) -> BTreeSet<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let is_code = |line: &&str| !line.trim_start().starts_with("//") && !REEXPORTS.contains(line);
    let code = code.lines().filter(is_code).collect::<Vec<_>>().join(" ");
    let code = GROUPS.iter().fold(code, |code, group| {
        code.replace(&format!("crate::{group}::"), "crate::")
    });
    let first_name = |path: &str| {
        let is_name = |c: &char| c.is_alphanumeric() || *c == '_';
        path.trim_start().chars().take_while(is_name).collect::<String>()
    };
    let paths = code.split("crate::").skip(1);
    let paths = paths.flat_map(|path| match path.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap_or_default().split(',').collect(),
        None => vec![path],
    });
    paths.map(first_name).collect()
}

/// Returns the imports of a file, or of all files in a directory, without files of tests.
fn imported_under(path: &Path) -> BTreeSet<String> {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        entries
            .flat_map(|entry| imported_under(&entry.unwrap().path()))
            .collect()
    } else if path.file_stem().unwrap().to_string_lossy().starts_with("tests") {
        BTreeSet::new()
    } else {
        imported_modules(&fs::read_to_string(path).unwrap())
    }
}

/// Returns the modules that are part of a cycle or lie between two cycles.
fn modules_in_cycles(mut imports: Imports) -> Vec<String> {
    loop {
        let edge = |from: &String, to: &String| from != to && imports[from].contains(to);
        let is_inner = |module: &String| {
            imports.keys().any(|other| edge(module, other)) && imports.keys().any(|other| edge(other, module))
        };
        match imports.keys().find(|module| !is_inner(module)).cloned() {
            Some(outer) => imports.remove(&outer),
            None => return imports.into_keys().collect(),
        };
    }
}

#[test]
fn top_level_modules_have_no_import_cycle() {
    let mut imports = Imports::new();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for entry in GROUPS
        .iter()
        .chain(&["."])
        .flat_map(|group| fs::read_dir(source.join(group)).unwrap())
    {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_string_lossy().into_owned();
        if !GROUPS.contains(&module.as_str()) {
            imports.entry(module).or_default().extend(imported_under(&path));
        }
    }
    assert!(imports["registry"].contains("transactions") && imports["registry"].contains("watches"));
    let cycle = modules_in_cycles(imports.clone());
    assert!(
        cycle.is_empty(),
        "{cycle:?} import each other; checks import `verdict`, not `registry`"
    );

    let wrong = imported_modules("use crate::{budget, registry::check};");
    imports.get_mut("watches").unwrap().extend(wrong);
    assert_eq!(modules_in_cycles(imports), ["registry", "watches"]);
}
