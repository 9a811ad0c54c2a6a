//! The tables of a run, and the SQL that reads and writes them.
//!
//! Every table has the columns `id`, `sk` and `val`. `sk` repeats `id`, so that a statement can find a row through
//! either index. In a [`Range`], it is instead the row's position. Lists are comma-separated text, because many compatible servers have no arrays.

use tribunal_maelstrom::Value;

use super::dialect::Feature;

/// A row of a table.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub table: &'a str,
    /// Needs no escaping; see [`needs_no_escaping`].
    pub key: &'a str,
    /// The column by which statements find it.
    pub column: &'static str,
    /// The position in its range to which a write moves it.
    pub position: Option<u8>,
}

/// The rows whose keys differ only in their last character, which is a digit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Range<'a> {
    table: &'a str,
    prefix: &'a str,
}

/// A change to the value of a row.
#[derive(Clone, Copy)]
pub(super) enum ValueChange {
    Set(i64),
    Add(i64),
    Append(i64),
}

impl ValueChange {
    /// Returns the change of a transaction's step, if that is a valid write.
    pub(crate) fn from_step(step: &Value) -> Option<Self> {
        match step[0].as_str()? {
            "append" => Some(Self::Append(step[2].as_i64()?)),
            "w" => Some(Self::Set(step[2].as_i64()?)),
            _ => None,
        }
    }

    /// Returns the value of a new row.
    fn initial_value_literal(self) -> String {
        match self {
            Self::Set(value) | Self::Add(value) => value.to_string(),
            Self::Append(value) => format!("'{value}'"),
        }
    }
}

/// Returns the name of a schema as an identifier. Only those of PostgreSQL come from the user.
pub(super) fn quote_identifier(name: &str) -> String {
    match name {
        "tribunal" | "public" => name.to_owned(),
        _ => format!("\"{}\"", name.replace('"', "\"\"")),
    }
}

/// Returns the name of a schema as a literal.
pub(super) fn quote_literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    match text.contains('\\') {
        true => format!("E'{}'", quoted.replace('\\', r"\\")),
        false => format!("'{quoted}'"),
    }
}

/// Returns true if a key can stand between quotes as it is.
pub(super) fn needs_no_escaping(key: &str) -> bool {
    key.len() <= 64
        && key
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte))
}

pub(super) fn create_table(table: &str, has_lists: bool) -> String {
    let kind = if has_lists { "TEXT" } else { "BIGINT" };
    format!("CREATE TABLE {table} (id VARCHAR(64) NOT NULL PRIMARY KEY, sk VARCHAR(64) NOT NULL, val {kind})")
}

pub(super) fn create_index(table: &str) -> String {
    let name = table.rsplit('.').next().unwrap_or(table);
    format!("CREATE INDEX {name}_sk ON {table} (sk)")
}

impl<'a> Row<'a> {
    /// Creates a row that is found by its primary key.
    pub(crate) fn new(table: &'a str, key: &'a str) -> Self {
        Self {
            table,
            key,
            column: "id",
            position: None,
        }
    }

    pub(crate) fn select(self, locks: bool) -> String {
        let lock = if locks { " FOR UPDATE" } else { "" };
        format!("SELECT val FROM {} WHERE {}{lock}", self.table, self.where_condition())
    }

    pub(crate) fn insert(self, change: ValueChange) -> String {
        self.insert_literal(&change.initial_value_literal())
    }

    pub(crate) fn insert_literal(self, value: &str) -> String {
        format!(
            "INSERT INTO {} (id, sk, val) VALUES ({})",
            self.table,
            self.insert_values(value)
        )
    }

    pub(crate) fn update(self, change: ValueChange) -> String {
        format!(
            "UPDATE {} SET {} WHERE {}",
            self.table,
            self.set_clause(change),
            self.where_condition()
        )
    }

    pub(crate) fn delete(self) -> String {
        format!("DELETE FROM {} WHERE {}", self.table, self.where_condition())
    }

    /// Returns a statement that inserts or updates the row, if the feature is one.
    pub(crate) fn upsert(self, feature: Feature, change: ValueChange) -> Option<String> {
        let assignment = self.set_clause(change);
        Some(match feature {
            Feature::OnConflict => format!("{} ON CONFLICT (id) DO UPDATE SET {assignment}", self.insert(change)),
            Feature::OnDuplicateKey => format!("{} ON DUPLICATE KEY UPDATE {assignment}", self.insert(change)),
            Feature::Merge => format!(
                "MERGE INTO {} USING (SELECT 1) AS one ON {} \
                 WHEN MATCHED THEN UPDATE SET {assignment} WHEN NOT MATCHED THEN INSERT (id, sk, val) VALUES ({})",
                self.table,
                self.where_condition(),
                self.insert_values(&change.initial_value_literal())
            ),
            _ => return None,
        })
    }

    fn where_condition(self) -> String {
        format!("{} = '{}'", self.column, self.key)
    }

    /// Returns the new value of `sk`, if the write moves the row.
    fn new_secondary_key(self) -> Option<String> {
        Some(format!("{}{}", Range::containing_row(self).prefix, self.position?))
    }

    fn insert_values(self, value: &str) -> String {
        format!(
            "'{}', '{}', {value}",
            self.key,
            self.new_secondary_key().as_deref().unwrap_or(self.key)
        )
    }

    fn set_clause(self, change: ValueChange) -> String {
        let table = self.table;
        let position = self
            .new_secondary_key()
            .map(|moved| format!(", sk = '{moved}'"))
            .unwrap_or_default();
        match change {
            ValueChange::Set(value) => format!("val = {value}{position}"),
            ValueChange::Add(value) => format!("val = {table}.val + {value}{position}"),
            ValueChange::Append(value) => format!("val = CONCAT({table}.val, ',{value}'){position}"),
        }
    }
}

impl<'a> Range<'a> {
    pub(crate) const POSITION_MAX: u8 = 9;

    /// Returns the range that contains a row.
    pub(crate) fn containing_row(row: Row<'a>) -> Self {
        Self {
            table: row.table,
            prefix: &row.key[..row.key.len().saturating_sub(1)],
        }
    }

    /// Returns a query for its rows. The pause comes after the start of the statement, and before its scan.
    pub(crate) fn select(self, pause_ms: Option<u64>, locks: bool) -> String {
        let pause = pause_ms.map(|time| format!(" AND EXISTS (SELECT pg_sleep(0.{time:03}) OFFSET 0)"));
        let lock = if locks { " FOR UPDATE" } else { "" };
        format!(
            "SELECT id, val FROM {} WHERE {}{}{lock}",
            self.table,
            self.where_condition(),
            pause.unwrap_or_default()
        )
    }

    pub(crate) fn insert_if_empty(self, row: Row<'_>, change: ValueChange) -> String {
        format!(
            "INSERT INTO {table} (id, sk, val) SELECT {} FROM (SELECT 1) AS one \
             WHERE NOT EXISTS (SELECT 1 FROM {table} WHERE {})",
            row.insert_values(&change.initial_value_literal()),
            self.where_condition(),
            table = self.table
        )
    }

    fn where_condition(self) -> String {
        format!("sk BETWEEN '{0}0' AND '{0}{1}'", self.prefix, Self::POSITION_MAX)
    }
}
