//! Loads the argument of `--mapping`.

use std::path::Path;

use anyhow::{Context as _, bail};
use tribunal_history::encoding::read_text;
use tribunal_history::import::Mapping;

/// Largest mapping file, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Loads the argument of `--mapping`: the path of a TOML file, or entries such as `functions.2="delete"`.
pub fn load(argument: &str) -> anyhow::Result<Mapping> {
    let document: toml::Table = if argument.contains('=') && !Path::new(argument).exists() {
        let example = "expected a file, or TOML entries such as 'fields.sku=\"key\", functions.2=\"delete\"'";
        let inline: toml::Value = format!("{{{argument}}}").parse().ok().context(example)?;
        inline.try_into()?
    } else {
        read_text(Path::new(argument), FILE_BYTES_MAX)
            .context("cannot read the file")?
            .parse()?
    };
    let mut mapping = Mapping::default();
    for (table, entries) in &document {
        let entries = entries.as_table();
        let entries = entries.with_context(|| format!("{table:?} must be in a table, such as [fields]"))?;
        add_entries(&mut mapping, table, "", entries)?;
    }
    Ok(mapping)
}

fn add_entries(mapping: &mut Mapping, table: &str, prefix: &str, entries: &toml::Table) -> anyhow::Result<()> {
    for (name, meaning) in entries {
        let name = format!("{prefix}{name}");
        match meaning {
            toml::Value::String(meaning) => mapping.set(table, &name, meaning)?,
            // Without quotes, TOML takes `Input.Op` for a key in a nested table.
            toml::Value::Table(inner) => add_entries(mapping, table, &format!("{name}."), inner)?,
            other => bail!("{name:?}: expected a string, found {other}"),
        }
    }
    Ok(())
}
