//! Opening of a member's directory at its start: the parts are checked against each other, and errors say how to
//! recover.

use tribunal_env::{Env, Transport as _};
use tribunal_history::evidence::Ballot;
use tribunal_history::{LogIndex, MemberId, Term};

use super::machine::to_raft_snapshot;
use crate::consensus::cluster::identity::{Identity, Peer, member_id};
use crate::consensus::settings::{NodeSettings, StartError};
use crate::defect::Defect;
use crate::folder::{DirectoryFault, Folder, OpenError, manifest};
use crate::wal::{self, LogImage, SnapshotStore, Wal, WalError, snapshot};

/// The recovered contents of a member's directory.
pub(in crate::consensus) struct OpenedStorage<E: Env> {
    pub(in crate::consensus) folder: Option<Folder<E>>,
    pub(in crate::consensus) wal: Wal<E>,
    pub(in crate::consensus) snapshots: SnapshotStore<E>,
    pub(in crate::consensus) image: LogImage,
    /// True if nothing was promised from this directory.
    pub(in crate::consensus) is_new: bool,
    /// Index after the last entry in the log or the snapshot.
    pub(in crate::consensus) next: u64,
}

impl<E: Env> OpenedStorage<E> {
    /// Opens everything in the directory and checks that nothing is missing.
    pub(in crate::consensus) async fn open(
        env: &E,
        settings: &NodeSettings,
        identity: Identity,
    ) -> Result<Self, OpenError> {
        let wal_settings = wal::Settings {
            defects: settings.defects.clone(),
            member: identity.member,
            ..settings.wal.clone()
        };
        let others = settings.peers.iter().map(|peer| peer.name.as_str());
        let others: Vec<&str> = others.filter(|name| *name != settings.name).collect();
        let trusts = settings.defects.contains(&Defect::DataDirectoryNotChecked);
        let (folder, watermark) = if trusts {
            (None, None)
        } else {
            let is_watched = settings.detects_log_loss();
            let (folder, watermark) = Folder::open(env, identity, &settings.name, &others, is_watched).await?;
            (Some(folder), watermark)
        };
        let covered_before = watermark.as_ref().map_or(0, |watermark| watermark.reached().covered);
        let (wal, mut image) = if settings.detects_log_loss() {
            Wal::open_watched(env, wal_settings, watermark).await?
        } else {
            Wal::open(env, wal_settings).await?
        };
        let snapshots = SnapshotStore::open(env).await?;
        let snapshot_end = snapshot_last_entry(&snapshots)?;
        let covered = snapshot_end.map(|(index, _)| index);
        let corrupt = |what: &str| WalError::Corrupt {
            path: wal::FOLDER.to_owned(),
            offset: 0,
            what: what.to_owned(),
        };
        if image.purged.map(|purged| purged.index) > covered {
            return Err(corrupt("its beginning was purged, and the snapshot that took its place is gone").into());
        }
        let last = image.last.map(|last| last.index).max(covered);
        let next = last.map_or(0, |last| last.0 + 1);
        if settings.detects_log_loss() && next < covered_before {
            return Err(corrupt("it ends before the newest snapshot, and that is gone").into());
        }
        let kept_at = snapshots.current().map_or(0, |kept| snapshot::batch_of(kept.name()));
        if settings.detects_log_loss() && wal.durable_batch() < kept_at {
            return Err(corrupt(
                "it ends before a moment at which the snapshot beside it was kept: it is an older copy",
            )
            .into());
        }
        let is_new = image.vote.is_none() && last.is_none();

        // A restored member has entries of a term in which it never voted. Its first election must be for a later one.
        if let (None, Some((_, term @ Term(1..)))) = (image.vote, snapshot_end) {
            image.vote = Some(Ballot {
                term,
                voted_for: MemberId(0),
                committed: false,
            });
        }
        Ok(Self {
            folder,
            wal,
            snapshots,
            image,
            is_new,
            next,
        })
    }
}

/// Returns the newest snapshot's last entry, which must be the one in its name.
fn snapshot_last_entry<E: Env>(snapshots: &SnapshotStore<E>) -> Result<Option<(LogIndex, Term)>, WalError> {
    let Some(stored) = snapshots.current() else {
        return Ok(None);
    };
    let name = stored.name().to_owned();
    let kept = to_raft_snapshot(stored).map_err(|error| WalError::io("read", "the snapshot", &error))?;
    let last = kept.meta.last_log_id;
    let last_entry = last.map_or((LogIndex(0), Term(0)), |last| {
        (LogIndex(last.index), Term(last.leader_id.term))
    });
    if snapshot::entry_of(&name) != Some(last_entry) {
        return Err(WalError::Corrupt {
            path: format!("snap/{name}"),
            offset: 0,
            what: format!("it is another snapshot, which ends with entry {}", last_entry.0),
        });
    }
    Ok(last.and(Some(last_entry)))
}

impl NodeSettings {
    /// The members of the initial cluster.
    pub(in crate::consensus) fn initial_members(&self) -> impl Iterator<Item = (MemberId, &Peer)> {
        self.peers.iter().map(|peer| (member_id(peer, &self.token), peer))
    }

    pub(in crate::consensus) fn register_initial_peers<E: Env>(&self, env: &E) {
        if self.joining.is_none() {
            for (id, peer) in self.initial_members() {
                env.transport().learn(id, &peer.peer_urls);
            }
        }
    }

    /// Returns whether the member checks its log against what is known of it from outside. It does not if a planted
    /// defect makes the log lose data.
    pub(in crate::consensus) fn detects_log_loss(&self) -> bool {
        !self.defects.iter().any(|defect| defect.hides_data_loss())
    }

    /// Returns advice for a member whose data are unusable. `own` is `None` if the directory's identity is lost.
    pub(in crate::consensus) fn unusable_data_advice(&self, own: Option<MemberId>) -> String {
        let replace = self.replacement_advice(own);
        if self.peers.len() < 2 {
            return replace;
        }
        format!(
            "{replace}. If a majority is lost for good, first start the one that has most of the data with \
             `--force-new-cluster`"
        )
    }

    fn replacement_advice(&self, own: Option<MemberId>) -> String {
        let urls = self.peers.iter().find(|peer| peer.name == self.name);
        let urls = urls.map(|peer| peer.peer_urls.join(",")).unwrap_or_default();
        if self.peers.len() < 2 {
            return "No other member has its data: put a whole copy of the folder in its place".to_owned();
        }
        let (own, list) = match own {
            Some(own) => (own.to_string(), ""),
            None => ("ID".to_owned(), "`etcdctl member list` tells its ID, "),
        };
        format!(
            "The other members have its data: remove this member and add it again ({list}`etcdctl member remove {own}`, \
             `etcdctl member add {} --peer-urls={urls}`), then start it with an empty folder and `--initial-cluster-state \
             existing`",
            self.name
        )
    }

    /// Returns advice for a member whose committed log differs from that of the others.
    pub(in crate::consensus) fn divergence_advice(&self, own: MemberId) -> String {
        format!(
            "What only this member has is still in its folder: keep a copy. {}. Unless the others were restored on \
             purpose, you can go on from its data instead: stop them, and start this one with `--force-new-cluster`",
            self.replacement_advice(Some(own))
        )
    }

    pub(in crate::consensus) fn start_error(&self, own: MemberId, error: OpenError) -> StartError {
        let remedy = match &error {
            OpenError::File(WalError::Io { .. } | WalError::Version { .. } | WalError::Stopped(_)) => None,
            OpenError::Unfit(DirectoryFault::Foreign { .. }) => {
                Some("Start it with the folder of its own (`--data-dir`)".to_owned())
            }
            OpenError::Unfit(DirectoryFault::Missing { path }) if *path == manifest::PATH => {
                Some(self.unusable_data_advice(None))
            }
            OpenError::File(WalError::Corrupt { path, .. }) if path == manifest::PATH => {
                Some(self.unusable_data_advice(None))
            }
            OpenError::File(WalError::Short { found: 0, .. }) => Some(format!(
                "Check `--wal-dir` first: if the log is in another directory, nothing is lost. Do the following only if it \
                 is gone. {}",
                self.unusable_data_advice(Some(own))
            )),
            _ => Some(self.unusable_data_advice(Some(own))),
        };
        match (error, remedy) {
            (error, Some(remedy)) => StartError::Folder {
                why: error.to_string(),
                remedy,
            },
            (OpenError::File(error), None) => StartError::Wal(error),
            (error, None) => StartError::Consensus(error.to_string()),
        }
    }
}
