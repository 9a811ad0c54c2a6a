//! The tables of a run, and the SQL that reads and writes them.
//!
//! Every table has the columns `id`, `sk` and `val`. `sk` repeats `id`, so that a statement can find a row through
//! either index. Lists are comma-separated text, because many compatible servers have no arrays.

use super::dialect::Feature;

/// A row of a table.
#[derive(Clone, Copy)]
pub(super) struct Row<'a> {
    pub table: &'a str,
    /// Needs no escaping; see [`is_plain`].
    pub key: &'a str,
    /// The column by which statements find it.
    pub column: &'static str,
}

/// A change to the value of a row.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Set(i64),
    Add(i64),
    Append(i64),
}

/// Returns true if a key can stand between quotes as it is.
pub(super) fn is_plain(key: &str) -> bool {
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

impl Row<'_> {
    pub fn select(self, locks: bool) -> String {
        let Self { table, key, column } = self;
        let lock = if locks { " FOR UPDATE" } else { "" };
        format!("SELECT val FROM {table} WHERE {column} = '{key}'{lock}")
    }

    pub fn insert(self, change: Change) -> String {
        format!("INSERT INTO {} {}", self.table, self.values(change))
    }

    pub fn update(self, change: Change) -> String {
        let Self { table, key, column } = self;
        format!(
            "UPDATE {table} SET {} WHERE {column} = '{key}'",
            self.assignment(change)
        )
    }

    /// Returns a statement that inserts or updates the row, if the feature is one.
    pub fn upsert(self, feature: Feature, change: Change) -> Option<String> {
        let (Self { table, key, column }, assignment) = (self, self.assignment(change));
        Some(match feature {
            Feature::OnConflict => format!("{} ON CONFLICT (id) DO UPDATE SET {assignment}", self.insert(change)),
            Feature::OnDuplicateKey => format!("{} ON DUPLICATE KEY UPDATE {assignment}", self.insert(change)),
            Feature::Merge => format!(
                "MERGE INTO {table} USING (SELECT 1) AS one ON {column} = '{key}' \
                 WHEN MATCHED THEN UPDATE SET {assignment} WHEN NOT MATCHED THEN INSERT {}",
                self.values(change)
            ),
            _ => return None,
        })
    }

    fn values(self, change: Change) -> String {
        let key = self.key;
        match change {
            Change::Set(value) | Change::Add(value) => format!("(id, sk, val) VALUES ('{key}', '{key}', {value})"),
            Change::Append(value) => format!("(id, sk, val) VALUES ('{key}', '{key}', '{value}')"),
        }
    }

    fn assignment(self, change: Change) -> String {
        let table = self.table;
        match change {
            Change::Set(value) => format!("val = {value}"),
            Change::Add(value) => format!("val = {table}.val + {value}"),
            Change::Append(value) => format!("val = CONCAT({table}.val, ',{value}')"),
        }
    }
}
