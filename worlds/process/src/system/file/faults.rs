//! The tables `[fault.NAME]`.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::Spanned;
use tribunal_history::FaultKind;

use super::FaultCommands;
use super::command::{Words, command};
use super::error::{Mistake, unknown};

/// A fault that your own commands inject. Each command runs once for each affected node.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FaultTable {
    /// The command that starts the fault.
    pub start: Spanned<Words>,
    /// The command that ends the fault.
    pub stop: Spanned<Words>,
    /// A command that exits 0 once the fault is in effect. Without it, the success of `start` is the proof.
    pub check: Option<Spanned<Words>>,
}

/// Checks the names and the commands of the faults.
pub(super) fn check(
    tables: BTreeMap<Spanned<String>, FaultTable>,
) -> Result<BTreeMap<FaultKind, FaultCommands>, Mistake> {
    let mut faults = BTreeMap::new();
    for (name, table) in tables {
        let Some(kind) = FaultKind::ALL.into_iter().find(|kind| kind.name() == name.get_ref()) else {
            let known = FaultKind::ALL.iter().map(|kind| kind.name());
            return Err((name.span(), unknown("fault", name.get_ref(), known)));
        };
        let commands = FaultCommands {
            start: command(table.start)?,
            stop: command(table.stop)?,
            check: table.check.map(command).transpose()?,
        };
        faults.insert(kind, commands);
    }
    Ok(faults)
}
