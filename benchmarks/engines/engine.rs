//! The workload `set` on an embedded engine: `engine DATA`. A Cargo feature selects the engine.

use std::io::{BufRead as _, Write as _};

use serde_json::{json, Value};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Some values are large, so that the files grow and shrink during a short run.
fn value_of(element: u64) -> Vec<u8> {
    vec![element as u8; [20, 700, 9_000, 150_000][(element % 23 / 7) as usize]]
}

fn checked(key: &[u8], value: &[u8]) -> Result<u64> {
    let element = u64::from_be_bytes(key.try_into()?);
    if value != value_of(element) {
        return Err(format!("the value of {element} is corrupt").into());
    }
    Ok(element)
}

#[cfg(feature = "redb")]
mod engine {
    use redb::{ReadableDatabase as _, ReadableTable as _};

    use super::*;

    const TABLE: redb::TableDefinition<&[u8], &[u8]> = redb::TableDefinition::new("set");

    pub struct Engine(redb::Database);

    impl Engine {
        pub fn open(data: &str) -> Result<Self> {
            Ok(Self(redb::Database::create(format!("{data}/db"))?))
        }

        pub fn add(&self, key: &[u8], value: &[u8]) -> Result<()> {
            let transaction = self.0.begin_write()?;
            transaction.open_table(TABLE)?.insert(key, value)?;
            Ok(transaction.commit()?)
        }

        pub fn read(&self) -> Result<Vec<u64>> {
            let table = match self.0.begin_read()?.open_table(TABLE) {
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(Vec::new()),
                table => table?,
            };
            let entries = table.iter()?;
            entries.map(|entry| entry.map(|(key, value)| checked(key.value(), value.value()))?).collect()
        }
    }
}

#[cfg(feature = "fjall2")]
mod engine {
    use super::*;

    pub struct Engine(fjall::Keyspace, fjall::PartitionHandle);

    impl Engine {
        pub fn open(data: &str) -> Result<Self> {
            let keyspace = fjall::Config::new(data).open()?;
            let partition = keyspace.open_partition("set", Default::default())?;
            Ok(Self(keyspace, partition))
        }

        pub fn add(&self, key: &[u8], value: &[u8]) -> Result<()> {
            self.1.insert(key, value)?;
            Ok(self.0.persist(fjall::PersistMode::SyncAll)?)
        }

        pub fn read(&self) -> Result<Vec<u64>> {
            self.1.iter().map(|entry| entry.map(|(key, value)| checked(&key, &value))?).collect()
        }
    }
}

#[cfg(feature = "fjall3")]
mod engine {
    use super::*;

    pub struct Engine(fjall::Database, fjall::Keyspace);

    impl Engine {
        pub fn open(data: &str) -> Result<Self> {
            let database = fjall::Database::builder(data).open()?;
            let keyspace = database.keyspace("set", Default::default)?;
            Ok(Self(database, keyspace))
        }

        pub fn add(&self, key: &[u8], value: &[u8]) -> Result<()> {
            self.1.insert(key, value)?;
            Ok(self.0.persist(fjall::PersistMode::SyncAll)?)
        }

        pub fn read(&self) -> Result<Vec<u64>> {
            let entries = self.1.iter().map(|entry| entry.into_inner());
            entries.map(|entry| entry.map(|(key, value)| checked(&key, &value))?).collect()
        }
    }
}

#[cfg(feature = "sled")]
mod engine {
    use super::*;

    pub struct Engine(sled::Db);

    impl Engine {
        pub fn open(data: &str) -> Result<Self> {
            Ok(Self(sled::open(data)?))
        }

        pub fn add(&self, key: &[u8], value: &[u8]) -> Result<()> {
            self.0.insert(key, value)?;
            Ok(self.0.flush().map(drop)?)
        }

        pub fn read(&self) -> Result<Vec<u64>> {
            self.0.iter().map(|entry| entry.map(|(key, value)| checked(&key, &value))?).collect()
        }
    }
}

fn main() -> Result<()> {
    let engine = engine::Engine::open(&std::env::args().nth(1).ok_or("usage: engine DATA")?)?;
    for line in std::io::stdin().lock().lines() {
        let request: Value = serde_json::from_str(&line?)?;
        let mut body = match (request["body"]["type"].as_str(), request["body"]["element"].as_u64()) {
            (Some("add"), Some(element)) => {
                engine.add(&element.to_be_bytes(), &value_of(element))?;
                json!({"type": "add_ok"})
            }
            (Some("read"), _) => json!({"type": "read_ok", "value": engine.read()?}),
            _ => json!({"type": "init_ok"}),
        };
        body["in_reply_to"] = request["body"]["msg_id"].clone();
        let response = json!({"src": request["dest"], "dest": request["src"], "body": body});
        writeln!(std::io::stdout(), "{response}")?;
    }
    Ok(())
}
