//! Versioned formats: each file names its format and version, and readers reject unknown ones.
//!
//! A record is a JSON object whose first two members are `format` and `version`. A new field with meaning raises the
//! version. Files are replaced as a whole: written to a temporary file, synced, then renamed, so that no reader sees
//! half of one.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::file;
pub use crate::file::replace;

/// Largest record accepted, in bytes; those of the longest campaigns have some tens of megabytes.
const BYTES_MAX: u64 = 256 << 20;

/// A type with a versioned format.
pub trait Record: Serialize + DeserializeOwned {
    /// Name of the format, in the member `format`.
    const FORMAT: &'static str;
    /// The version that this program writes.
    const VERSION: u32;
    /// The oldest version that this program reads: earlier than [`Record::VERSION`] only if everything written with it
    /// still has the same meaning.
    const VERSION_MIN: u32 = Self::VERSION;

    /// Returns the record as a JSON object, indented, with a newline at its end.
    fn to_json(&self) -> String {
        let mut text = serde_json::to_string_pretty(&self.to_value())
            .unwrap_or_else(|error| panic!("{} serializes: {error}", Self::FORMAT));
        text.push('\n');
        text
    }

    /// Returns the record as a JSON object on one line, without a newline.
    fn to_json_line(&self) -> String {
        self.to_value().to_string()
    }

    /// Returns the record as a JSON value with its format and version.
    fn to_value(&self) -> serde_json::Value {
        let body = serde_json::to_value(self).unwrap_or_else(|error| panic!("{} serializes: {error}", Self::FORMAT));
        let serde_json::Value::Object(body) = body else {
            panic!("{} is a JSON object", Self::FORMAT)
        };
        let mut whole = serde_json::Map::with_capacity(body.len() + 2);
        whole.insert("format".to_owned(), Self::FORMAT.into());
        whole.insert("version".to_owned(), Self::VERSION.into());
        whole.extend(body);
        serde_json::Value::Object(whole)
    }

    /// Reads a record written by [`Record::to_json`].
    fn from_json(text: &str) -> Result<Self, RecordError> {
        let mut value: serde_json::Value = serde_json::from_str(text).map_err(|source| RecordError::Malformed {
            format: Self::FORMAT,
            source,
        })?;
        let object = value.as_object_mut().ok_or(RecordError::NotThis {
            expected: Self::FORMAT,
            found: "something that is not a JSON object".to_owned(),
        })?;
        match object.remove("format") {
            Some(serde_json::Value::String(found)) if found == Self::FORMAT => {}
            found => {
                let found = found.map_or_else(
                    || "an object without a \"format\" field".to_owned(),
                    |value| value.to_string(),
                );
                return Err(RecordError::NotThis {
                    expected: Self::FORMAT,
                    found,
                });
            }
        }
        match object.remove("version").and_then(|version| version.as_u64()) {
            Some(found) if (u64::from(Self::VERSION_MIN)..=u64::from(Self::VERSION)).contains(&found) => {}
            found => {
                let found = found.map_or_else(|| "none".to_owned(), |version| version.to_string());
                return Err(RecordError::Version {
                    format: Self::FORMAT,
                    expected: Self::VERSION,
                    found,
                });
            }
        }
        serde_json::from_value(value).map_err(|source| RecordError::Malformed {
            format: Self::FORMAT,
            source,
        })
    }

    /// Replaces the file at `path` with this record.
    fn save(&self, path: &Path) -> io::Result<()> {
        replace(path, self.to_json().as_bytes())
    }

    /// Reads a record from the file at `path`.
    fn load(path: &Path) -> Result<Self, RecordError> {
        let text = read_with_size_limit(path).map_err(|source| RecordError::Read {
            path: path.to_owned(),
            source,
        })?;
        Self::from_json(&text).map_err(|source| RecordError::InFile {
            path: path.to_owned(),
            source: Box::new(source),
        })
    }

    /// Reads a record from the file `name` in a run directory or a campaign directory, which may come from elsewhere: see
    /// [`file::within`].
    fn load_within(dir: &Path, name: impl AsRef<Path>) -> Result<Self, RecordError> {
        let path = dir.join(&name);
        match file::within(dir, name) {
            Ok(Some(path)) => Self::load(&path),
            Ok(None) => Err(RecordError::Read {
                path,
                source: io::ErrorKind::NotFound.into(),
            }),
            Err(source) => Err(RecordError::Read { path, source }),
        }
    }
}

fn read_with_size_limit(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    if File::open(path)?.take(BYTES_MAX + 1).read_to_string(&mut text)? as u64 > BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MB", BYTES_MAX >> 20)));
    }
    Ok(text)
}

/// An error from reading a record.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The file cannot be read.
    #[error("cannot read {path}", path = path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The content of the file is invalid.
    #[error("{path} is invalid", path = path.display())]
    InFile {
        /// The file.
        path: PathBuf,
        /// The error.
        source: Box<RecordError>,
    },
    /// The content has another format.
    #[error("expected {expected}, found {found}")]
    NotThis {
        /// The expected format.
        expected: &'static str,
        /// The actual content.
        found: String,
    },
    /// The record has an unsupported version.
    #[error("{format} has version {found}; this program reads version {expected}")]
    Version {
        /// The format.
        format: &'static str,
        /// The supported version.
        expected: u32,
        /// The version of the record.
        found: String,
    },
    /// The members are not those of the format.
    #[error("malformed {format}: {source}")]
    Malformed {
        /// The format.
        format: &'static str,
        /// The parser's error, with line and column.
        source: serde_json::Error,
    },
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::fault::Schedule;

    #[test]
    fn record_round_trips() {
        let schedule = Schedule {
            seed: 7,
            ..Schedule::default()
        };
        assert_eq!(Schedule::from_json(&schedule.to_json()).expect("reads back"), schedule);
    }

    #[test]
    fn rejects_unsupported_version() {
        let of_version = |version: &str| {
            let text = Schedule::default().to_json();
            Schedule::from_json(&text.replace("\"version\": 4", &format!("\"version\": {version}")))
        };
        let error = of_version("5").expect_err("unknown version").to_string();
        assert_eq!(error, "tribunal-schedule has version 5; this program reads version 4");
        let error = of_version("1").expect_err("an older version").to_string();
        assert_eq!(error, "tribunal-schedule has version 1; this program reads version 4");
        for version in ["2", "3"] {
            assert!(of_version(version).is_ok(), "it means the same");
        }
    }

    #[test]
    fn reads_compatible_older_version() {
        use crate::jsonl::Header;
        for version in 1..=Header::VERSION {
            let text = format!("{{\"format\":\"tribunal-history\",\"version\":{version}}}");
            assert!(Header::from_json(&text).is_ok(), "version {version}");
        }
        let text = format!(
            "{{\"format\":\"tribunal-history\",\"version\":{}}}",
            Header::VERSION + 1
        );
        assert!(Header::from_json(&text).is_err());
    }

    #[test]
    fn rejects_wrong_format() {
        let error = Schedule::from_json("{\"format\":\"x\",\"version\":1}")
            .expect_err("other format")
            .to_string();
        assert_eq!(error, "expected tribunal-schedule, found \"x\"");
    }

    #[test]
    fn save_replaces_whole_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("schedule.json");
        let schedule = Schedule {
            seed: 3,
            ..Schedule::default()
        };
        schedule.save(&path).expect("writes");
        assert_eq!(Schedule::load(&path).expect("reads"), schedule);
        assert_eq!(
            fs::read_dir(folder.path()).expect("lists").count(),
            1,
            "nothing is left beside it"
        );
    }
}
