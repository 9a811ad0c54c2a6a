//! `tribunal init`: writes a system file, a client and a toy store, which work together and are meant to be replaced.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};

use super::exit::{Exit, usage};
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;

/// Flags of `tribunal init`.
#[derive(Clone, Debug, Args)]
pub struct InitArgs {
    /// Folder to create; its name becomes that of the system
    name: PathBuf,
    /// Programming language of the client and the toy store
    #[arg(long, value_enum)]
    lang: Language,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Language {
    /// Needs only python3
    Python,
    /// Needs go
    Go,
    /// Needs cargo, which fetches serde_json
    Rust,
}

/// Placeholder for the system's name in the files.
const NAME: &str = "NAME";

impl Language {
    /// Returns the names and contents of the files. Manifests and Rust sources have another extension here, or they
    /// would be taken for parts of this project.
    fn files(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Python => &[
                ("store.toml", include_str!("init/python/store.toml")),
                ("server.py", include_str!("init/python/server.py")),
                ("client.py", include_str!("init/python/client.py")),
            ],
            Self::Go => &[
                ("store.toml", include_str!("init/go/store.toml")),
                ("go.mod", include_str!("init/go/go.mod.txt")),
                ("server/main.go", include_str!("init/go/server/main.go")),
                ("client/main.go", include_str!("init/go/client/main.go")),
            ],
            Self::Rust => &[
                ("store.toml", include_str!("init/rust/store.toml")),
                ("Cargo.toml", include_str!("init/rust/Cargo.toml.txt")),
                ("src/bin/server.rs", include_str!("init/rust/server.rs.txt")),
                ("src/bin/client.rs", include_str!("init/rust/client.rs.txt")),
            ],
        }
    }
}

/// Runs `tribunal init`.
pub fn run(args: &InitArgs) -> Exit {
    write(&args.name, args.lang).map_err(usage)?;
    let file = args.name.join("store.toml");
    let file = shell_word(&file.display().to_string());
    for (name, _) in args.lang.files() {
        answer!("{}", args.name.join(name).display());
    }
    let program = program();
    answer!("\nNext: {program} doctor {file}\n      {program} run --system {file}");
    Ok(0)
}

fn write(folder: &Path, language: Language) -> anyhow::Result<()> {
    let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
    // It becomes the name of a package in Rust and of a module in Go.
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    if !is_plain {
        bail!("{name:?} cannot be the name of a system: expected a letter, then letters, digits, `-` and `_`");
    }
    if folder.exists() {
        bail!("{} is there already: take another name", folder.display());
    }
    for (file, text) in language.files() {
        let path = folder.join(file);
        let above = path.parent().unwrap_or(folder);
        fs::create_dir_all(above).with_context(|| format!("{} cannot be made", above.display()))?;
        fs::write(&path, text.replace(NAME, &name)).with_context(|| format!("{} cannot be written", path.display()))?;
    }
    Ok(())
}
