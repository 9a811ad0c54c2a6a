//! The statements that a client sent for each operation, such as the SQL of a transaction.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::Path;

use tribunal_history::file::within;
use tribunal_history::{Finding, Seq};

/// The file in the run directory, with one line of JSON for each operation: `[invocation, [statement, ...]]`.
pub const FILE: &str = "statements.jsonl";

/// A longer line ends the reading.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of operations of one finding whose statements are shown.
const OPERATIONS_MAX: usize = 20;

/// The statements of one operation.
#[derive(Clone, Debug)]
pub struct Statements {
    /// The number of the operation's invocation in the history.
    pub invoked: Seq,
    /// The statements in order, with their results as comments.
    pub statements: Vec<String>,
}

impl Statements {
    /// Appends them to the file.
    ///
    /// # Errors
    /// Returns the error of the writer.
    pub fn write(&self, writer: &mut impl io::Write) -> io::Result<()> {
        serde_json::to_writer(&mut *writer, &(self.invoked, &self.statements))?;
        writer.write_all(b"\n")
    }
}

/// Returns the statements of a finding's operations as a script, or `None` if the run recorded none.
pub(crate) fn script_for_finding(dir: &Path, finding: &Finding) -> Option<String> {
    let operations = &finding.operations[..finding.operations.len().min(OPERATIONS_MAX)];
    let mut file = BufReader::new(File::open(within(dir, FILE).ok()??).ok()?);
    let mut found = BTreeMap::new();
    let mut line = String::new();
    let prefixes: Vec<String> = operations.iter().map(|one| format!("[{},", one.invoked.0)).collect();
    while found.len() < operations.len() && file.by_ref().take(LINE_BYTES_MAX).read_line(&mut line).ok()? > 0 {
        if prefixes.iter().any(|prefix| line.starts_with(prefix)) {
            found.extend(serde_json::from_str::<(Seq, Vec<String>)>(&line));
        }
        line.clear();
    }
    let blocks = operations.iter().filter_map(|operation| {
        let header = format!("-- {}{}", operation.label, operation.node.on());
        let statements = found
            .get(&operation.invoked)?
            .iter()
            .map(|statement| crate::stored::terminated_statement(statement));
        let lines = [header].into_iter().chain(statements);
        Some(
            lines
                .map(|line| crate::words::visible(&line) + "\n")
                .collect::<String>(),
        )
    });
    Some(blocks.collect::<Vec<_>>().join("\n")).filter(|script| !script.is_empty())
}
