//! Detects a data directory that etcd wrote.
//!
//! This store cannot read etcd's files. Starting beside them would serve an empty database with authentication off, so
//! the member exits before it changes anything in the directory.

use std::fs;
use std::io;
use std::path::Path;

use super::config::{NodeConfig, NodeError};
use crate::folder::manifest;

/// Returns an error with the migration commands if the data directory belongs to etcd.
pub(super) fn reject_etcd_directory(config: &NodeConfig) -> Result<(), NodeError> {
    let directory = &config.data_dir;
    let Some(found) = find_etcd_file(directory) else {
        return Ok(());
    };
    // Earlier releases started beside etcd's files. What they have stored since must stay available.
    if directory.join(manifest::PATH).exists() {
        tracing::warn!(
            "warning: {} also contains etcd's data ({found}), which this member does not serve",
            directory.display()
        );
        return Ok(());
    }
    Err(NodeError::DataDir {
        path: directory.clone(),
        source: io::Error::other(format!(
            "it contains etcd's data ({found}), which this store cannot open in place. Nothing was changed.\n{}",
            migration_steps(config)
        )),
    })
}

/// Returns the relative path of a file that only etcd writes. `directory` may also be etcd's `member` subdirectory or
/// its `--wal-dir`.
fn find_etcd_file(directory: &Path) -> Option<String> {
    let mut databases = ["member/snap/db", "snap/db"].into_iter();
    if let Some(database) = databases.find(|path| directory.join(path).exists()) {
        return Some(database.to_owned());
    }
    ["member/wal/", "member/snap/", "wal/", ""]
        .into_iter()
        .find_map(|parent| {
            let entries = fs::read_dir(directory.join(parent)).ok()?.flatten();
            let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
            let first = names.filter(|name| is_etcd_file(name)).min()?;
            Some(format!("{parent}{first}"))
        })
}

/// Returns true for the name of a log segment or snapshot of etcd: two hexadecimal numbers of 16 digits.
fn is_etcd_file(name: &str) -> bool {
    let is_number = |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let stem = name.strip_suffix(".wal").or_else(|| name.strip_suffix(".snap"));
    stem.and_then(|stem| stem.split_once('-'))
        .is_some_and(|(first, second)| is_number(first) && is_number(second))
}

fn migration_steps(config: &NodeConfig) -> String {
    let quoted = |text: &str| shlex::try_quote(text).unwrap_or_default().into_owned();
    let members = config.initial_cluster.iter();
    let members: Vec<String> = members
        .flat_map(|(name, urls)| urls.iter().map(move |url| format!("{name}={url}")))
        .collect();
    format!(
        "To migrate, start etcd again, stop its clients, and save one snapshot (with authentication, add --user root):\n  \
         etcdctl snapshot save etcd.db\n\
         Stop etcd, and restore that file into a new directory on every member:\n  \
         tribunal snapshot restore etcd.db --data-dir NEW_DIR --name {} --initial-advertise-peer-urls {} \
         --initial-cluster {} --initial-cluster-token {}\n\
         If clients wrote after the snapshot, add --bump-revision 1000000000 --mark-compacted, so that caches such as \
         those of Kubernetes are discarded.\n\
         Then start each member with --data-dir NEW_DIR.",
        quoted(&config.name),
        quoted(&config.advertise_peer_urls.join(",")),
        quoted(&members.join(",")),
        quoted(&config.cluster_token),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found_with(file: &str) -> Option<String> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(file);
        fs::create_dir_all(path.parent().expect("a parent")).expect("created");
        fs::write(path, "x").expect("written");
        find_etcd_file(directory.path())
    }

    #[test]
    fn detects_etcd_data_from_any_single_file() {
        for file in [
            "member/snap/db",
            "member/wal/0000000000000000-0000000000000000.wal",
            "member/snap/0000000000000002-00000000000186a1.snap",
            "snap/db",
            "wal/0000000000000003-000000000000a1f0.wal",
            "0000000000000000-0000000000000000.wal",
        ] {
            assert_eq!(found_with(file).as_deref(), Some(file));
        }
    }

    #[test]
    fn unrelated_files_are_not_detected_as_etcd_data() {
        for file in ["wal/0000000000000001.wal", "member/identity", "lost+found/x", "a-b.wal"] {
            assert_eq!(found_with(file), None, "{file}");
        }
    }
}
