//! Systems that come with Tribunal: each has a system file and its scripts, to be used by name or copied.

use std::fs;
use std::path::{Path, PathBuf};

use super::versions::{NO_HOME, Versions};
use crate::error::WorldError;

/// A system that comes with Tribunal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shipped {
    /// The name in `--system`.
    pub name: &'static str,
    /// A description with its requirements, in one line.
    pub about: &'static str,
    /// The text of the system file.
    text: &'static str,
    /// The other files, with their texts.
    files: &'static [(&'static str, &'static str)],
}

const NATS: &[(&str, &str)] = &[
    ("stream.sh", include_str!("../../systems/nats/stream.sh")),
    ("client.py", include_str!("../../systems/nats/client.py")),
];

const REDIS: &[(&str, &str)] = &[
    ("node.sh", include_str!("../../systems/redis/node.sh")),
    ("client.py", include_str!("../../systems/redis/client.py")),
];

const ZOOKEEPER: &[(&str, &str)] = &[
    ("state.sh", include_str!("../../systems/zookeeper/state.sh")),
    ("client.py", include_str!("../../systems/zookeeper/client.py")),
];

/// All systems that come with Tribunal.
pub const SHIPPED: [Shipped; 7] = [
    Shipped {
        name: "kine",
        about: "etcd's API over SQLite; needs kine in PATH, or Go and a C compiler to build it",
        text: include_str!("../../systems/kine/kine.toml"),
        files: &[("build.sh", include_str!("../../systems/kine/build.sh"))],
    },
    Shipped {
        name: "nats",
        about: "NATS JetStream, a stream with three replicas; needs nats-server, bash and python3",
        text: include_str!("../../systems/nats/nats.toml"),
        files: NATS,
    },
    Shipped {
        name: "nats-synced",
        about: "the same, and each message is synced before it is acknowledged",
        text: include_str!("../../systems/nats/nats-synced.toml"),
        files: NATS,
    },
    Shipped {
        name: "redis",
        about: "Redis with Sentinel; needs redis-server, redis-sentinel, redis-cli and python3",
        text: include_str!("../../systems/redis/redis.toml"),
        files: REDIS,
    },
    Shipped {
        name: "redis-wait",
        about: "the same, and each write waits for a replica",
        text: include_str!("../../systems/redis/redis-wait.toml"),
        files: REDIS,
    },
    Shipped {
        name: "zookeeper",
        about: "ZooKeeper, with a `sync` before each read; needs Debian's zookeeper, bash, and python3 with kazoo",
        text: include_str!("../../systems/zookeeper/zookeeper.toml"),
        files: ZOOKEEPER,
    },
    Shipped {
        name: "zookeeper-local",
        about: "the same without `sync`, so that reads may be stale",
        text: include_str!("../../systems/zookeeper/zookeeper-local.toml"),
        files: ZOOKEEPER,
    },
];

impl Shipped {
    /// Returns the system of this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        SHIPPED.iter().find(|shipped| shipped.name == name)
    }

    /// Writes the files into the user's cache, and returns the path of the system file.
    ///
    /// # Errors
    /// Returns an error if they cannot be written.
    pub fn unpack(&self) -> Result<PathBuf, WorldError> {
        let versions = Versions::of_user();
        let folder = versions.folder().ok_or_else(|| WorldError::ProgramUnusable {
            program: self.name.into(),
            reason: NO_HOME.to_owned(),
        })?;
        let folder = folder.join("systems").join(self.name);
        fs::create_dir_all(&folder).map_err(WorldError::file("make", &folder))?;
        let file = folder.join(format!("{}.toml", self.name));
        write(&file, self.text)?;
        for (name, text) in self.files {
            write(&folder.join(name), text)?;
        }
        Ok(file)
    }
}

/// Writes a file atomically, unless it is already up to date: another run may be reading it.
fn write(path: &Path, text: &str) -> Result<(), WorldError> {
    if fs::read_to_string(path).is_ok_and(|there| there == text) {
        return Ok(());
    }
    let beside = path.with_extension(format!("{}.new", std::process::id()));
    fs::write(&beside, text)
        .and_then(|()| fs::rename(&beside, path))
        .map_err(WorldError::file("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::SystemFile;

    #[test]
    fn each_has_a_file_without_mistakes() {
        for shipped in SHIPPED {
            let path = Path::new(shipped.name);
            let file = SystemFile::parse(path, Path::new("/x/store.toml"), shipped.text);
            file.unwrap_or_else(|error| panic!("{error}"));
        }
    }
}
