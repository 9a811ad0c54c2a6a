//! `tribunal init --embedded`: a client that opens a storage engine itself, with a toy engine to replace.

use super::{Language, NAME};

/// Returns the names and contents of the files, the system file first.
pub(super) fn template_files(language: Language, name: &str) -> Vec<(String, String)> {
    let (build, command, sources): (_, _, &[_]) = match language {
        Language::Python => (
            "",
            "python3 engine.py",
            &[("engine.py", include_str!("embedded/engine.py"))],
        ),
        Language::Go => (
            "build = \"go build -o bin/engine .\"\n",
            "bin/engine",
            &[
                ("go.mod", include_str!("go/go.mod.txt")),
                ("main.go", include_str!("embedded/main.go")),
            ],
        ),
        Language::Rust => (
            "build = \"cargo build --target-dir target\"\n",
            "target/debug/NAME",
            &[
                ("Cargo.toml", include_str!("rust/Cargo.toml.txt")),
                ("src/main.rs", include_str!("embedded/main.rs.txt")),
            ],
        ),
    };
    let system = include_str!("embedded/store.toml")
        .replace("BUILD", build)
        .replace("COMMAND", command);
    let files = [("store.toml", system.as_str())]
        .into_iter()
        .chain(sources.iter().copied());
    files
        .map(|(file, text)| (file.to_owned(), text.replace(NAME, name)))
        .collect()
}
