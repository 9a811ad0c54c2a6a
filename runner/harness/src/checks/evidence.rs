//! Checks runs on processes with the evidence that the nodes recorded.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use tribunal_checker::raft::{Changes, DurableLog, Files, IncarnationEvents, Proof, prove};
use tribunal_history::evidence::{self, Decoded, SnapshotOrigin};
use tribunal_history::text::plural;
use tribunal_history::{Evidence, Finding, Incarnation, NodeId};

use crate::support::grouped;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// Id of the property that acknowledged writes were durable on a majority.
pub(crate) const ACKNOWLEDGED: &str = BuiltInProperty::QuorumDurability.id();

pub(crate) fn check_acknowledged_writes(dir: &Path) -> (Assessed, Option<Finding>) {
    let (assessment, finding) = match read_folder(&dir.join("evidence")) {
        Err(why) => (Assessment::undecided(format!("not checked: {why}")), None),
        Ok(RunEvidence { lives, .. }) => {
            let (proof, finding) = prove(ACKNOWLEDGED, &lives, &read_disk_logs(&dir.join("nodes")));
            (assess_durability_proof(&proof), finding)
        }
    };
    (BuiltInProperty::QuorumDurability.property(assessment), finding)
}

fn assess_durability_proof(proof: &Proof) -> Assessment {
    let Proof {
        acknowledged,
        proved,
        on_disks,
        against,
    } = proof;
    if *acknowledged == 0 {
        return Assessment::untested("no write was acknowledged");
    }
    // What a node did wrong comes first, then how many writes are affected.
    let mut parts = against.clone();

    // A rejected compare-and-set also goes through the log, so these are more than the writes that other checks count.
    let all = plural(*acknowledged, "logged request");
    parts.push(match acknowledged - proved {
        0 => format!("{all}, each durable on a majority when it was acknowledged"),
        missing => format!("{} of {all} had no proof of a sync on a majority", grouped(missing)),
    });
    match on_disks.map(|held| proved - held) {
        Some(0) if proved == acknowledged => parts.push("all are still on a majority of the disks".to_owned()),
        None | Some(0) => {}
        Some(missing) => parts.push(format!("{} no longer on a majority of the disks", grouped(missing))),
    }
    let detail = parts.join("; ");
    let is_proved = against.is_empty() && proved == acknowledged && on_disks.is_none_or(|held| held == *acknowledged);
    if is_proved {
        Assessment::from_observation_count(*proved, detail)
    } else {
        Assessment::violated(detail)
    }
}

/// The evidence of a run on processes.
#[derive(Clone, Debug, Default)]
pub struct RunEvidence {
    /// The evidence of each incarnation of each node, in order.
    pub lives: Vec<IncarnationEvents>,
    /// Files that end in the middle of an event, after a crash or because they were truncated.
    pub cut: Vec<String>,
}

/// Reads the evidence in a directory.
///
/// # Errors
/// If a file is missing, damaged or of another run; the message is for people.
pub fn read_folder(folder: &Path) -> Result<RunEvidence, String> {
    let unreadable = |error| format!("cannot read {}: {error}", folder.display());
    let mut by_node: BTreeMap<(NodeId, Incarnation), IncarnationEvents> = BTreeMap::new();
    let mut cut = Vec::new();
    for file in fs::read_dir(folder).map_err(unreadable)? {
        let path = file.map_err(unreadable)?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let named = name.strip_suffix(".bin").and_then(|name| {
            let (node, incarnation) = name.rsplit_once('-')?;
            Some((node.parse().ok()?, Incarnation(incarnation.parse().ok()?)))
        });
        let (node, incarnation) = named.ok_or_else(|| format!("{name} is not an evidence file"))?;
        let events = File::open(&path)
            .map_err(evidence::DecodeError::from)
            .and_then(evidence::decode_to_end);
        let Decoded { events, is_cut } = events.map_err(|error| format!("{name}: {error}"))?;
        let is_other = |event: &Evidence| matches!(event, Evidence::Boot { node: other, .. } if *other != node);
        if events.iter().any(|stamped| is_other(&stamped.evidence)) {
            return Err(format!("{name} belongs to another node"));
        }
        if is_cut {
            cut.push(name);
        }
        by_node.insert(
            (node, incarnation),
            IncarnationEvents {
                node,
                incarnation,
                events,
            },
        );
    }
    let mut before: Option<&IncarnationEvents> = None;
    for log in by_node.values() {
        let last = before.filter(|last| last.node == log.node);
        let expected = last.map_or(0, |last| last.incarnation.0 + 1);
        if log.incarnation.0 != expected {
            return Err(format!("{}-{expected}.bin is missing", log.node));
        }
        let ended = last
            .and_then(|last| last.events.last())
            .map_or(0, |event| event.time_ns);
        let begun = log.events.first().map_or(u64::MAX, |event| event.time_ns);
        // The clock continues between incarnations, to within 20 ms.
        if begun.saturating_add(20_000_000) < ended {
            return Err(format!(
                "{}-{}.bin starts before the previous incarnation ended, so it belongs to another run",
                log.node, log.incarnation
            ));
        }
        before = Some(log);
    }
    if by_node.is_empty() {
        return Err("no node recorded any evidence".to_owned());
    }
    cut.sort();
    Ok(RunEvidence {
        // A node that was killed while it started has no events.
        lives: by_node.into_values().filter(|log| !log.events.is_empty()).collect(),
        cut,
    })
}

/// Reads the logs on the disks that the nodes left.
fn read_disk_logs(nodes: &Path) -> BTreeMap<NodeId, DurableLog> {
    let folders = fs::read_dir(nodes).into_iter().flatten().flatten();
    let logs = folders.filter_map(|folder| {
        let node = folder.file_name().to_str()?.parse().ok()?;
        let data = folder.path().join("data");
        let mut log = DurableLog::default();
        data.join("wal").is_dir().then(|| log.refresh(&DataDirectory(data)))?;
        Some((node, log))
    });
    logs.collect()
}

/// The data directory of a node that has ended.
struct DataDirectory(PathBuf);

impl Files for DataDirectory {
    fn changes(&self) -> Changes {
        Changes::default()
    }

    fn paths(&self, start: &str) -> Vec<String> {
        let Some((folder, _)) = start.rsplit_once('/') else {
            return Vec::new();
        };
        let files = fs::read_dir(self.0.join(folder)).into_iter().flatten().flatten();
        let mut paths: Vec<String> = files
            .map(|file| format!("{folder}/{}", file.file_name().to_string_lossy()))
            .filter(|path| path.starts_with(start))
            .collect();
        paths.sort();
        paths
    }

    fn read_on(&self, path: &str, offset: u64) -> impl AsRef<[u8]> {
        let bytes = read_file_range(&self.0.join(path), offset, u64::MAX);
        if bytes.iter().all(|byte| *byte == 0) {
            Vec::new()
        } else {
            bytes
        }
    }

    fn read_at(&self, path: &str, offset: u64, length: usize) -> impl AsRef<[u8]> {
        read_file_range(&self.0.join(path), offset, length as u64)
    }
}

/// Reads a part of a file. Returns nothing if it cannot be read, which the caller takes for the end of the log.
fn read_file_range(path: &Path, offset: u64, length: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|mut file| {
        file.seek(SeekFrom::Start(offset))?;
        file.take(length).read_to_end(&mut bytes)
    });
    read.map(|_| bytes).unwrap_or_default()
}

/// Counts of the snapshots and purges of all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Snapshots {
    /// Snapshots that nodes made of their own state.
    pub made: u64,
    /// Snapshots that members received from a leader, because the entries that they lacked were purged.
    pub received: u64,
    /// Number of times that the beginning of a log was purged.
    pub purges: u64,
}

impl Snapshots {
    /// Counts the events in the evidence of a run directory. Files that cannot be read are skipped.
    pub fn count(dir: &Path) -> Self {
        let mut counted = Self::default();
        let files = fs::read_dir(dir.join("evidence")).into_iter().flatten().flatten();
        for file in files {
            let events = File::open(file.path())
                .ok()
                .and_then(|file| evidence::decode(file).ok());
            for stamped in events.unwrap_or_default() {
                counted.add(&stamped.evidence);
            }
        }
        counted
    }

    fn add(&mut self, event: &Evidence) {
        match event {
            Evidence::Snapshot { origin, .. } if *origin == SnapshotOrigin::Built => self.made += 1,
            Evidence::Snapshot { origin, .. } if *origin == SnapshotOrigin::Received => self.received += 1,
            Evidence::Purge { .. } => self.purges += 1,
            _ => {}
        }
    }

    /// Returns the property that members were brought up to date by a snapshot; vacuous if none had to be.
    pub(crate) fn assess(self) -> Assessed {
        let Self { made, received, purges } = self;
        let detail = format!(
            "{} received, {} taken, {}",
            plural(received, "snapshot"),
            grouped(made),
            plural(purges, "log purge")
        );
        BuiltInProperty::Snapshots.property(Assessment::from_observation_count(received, detail))
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Property;
    use tribunal_history::evidence::{Stamped, encode};
    use tribunal_history::{LogIndex, Outcome, Term};

    use super::*;

    fn acknowledged(dir: &Path) -> Property {
        check_acknowledged_writes(dir).0.into()
    }

    /// Creates a run directory with an evidence file for each name, in which the node boots at the given time.
    fn run(files: &[(&str, u16, u64)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a folder");
        fs::create_dir(dir.path().join("evidence")).expect("made");
        for (name, node, time_ns) in files {
            let mut bytes = evidence::MAGIC.to_vec();
            let boot = Evidence::Boot {
                node: NodeId(*node),
                member: tribunal_history::MemberId(u64::from(*node)),
                vote: None,
                last: None,
                purged: None,
            };
            let stamped = Stamped {
                time_ns: *time_ns,
                evidence: boot,
            };
            encode(&stamped, &mut bytes);
            fs::write(dir.path().join("evidence").join(name), bytes).expect("written");
        }
        dir
    }

    #[test]
    fn evidence_failure_reports_what_is_missing() {
        let proof = |proved, on_disks| Proof {
            acknowledged: 1_856,
            proved,
            on_disks: Some(on_disks),
            against: Vec::new(),
        };
        let Property { verdict, detail, .. } = BuiltInProperty::QuorumDurability
            .property(assess_durability_proof(&proof(633, 633)))
            .into();
        assert_eq!(verdict, Outcome::Fail);
        assert!(
            detail.starts_with("1,223 of 1,856 logged requests had no proof"),
            "{detail}"
        );
        let Property { verdict, detail, .. } = BuiltInProperty::QuorumDurability
            .property(assess_durability_proof(&proof(1_856, 1_855)))
            .into();
        assert_eq!(verdict, Outcome::Fail);
        assert!(detail.contains("; 1 no longer on a majority"), "{detail}");
        let Property { verdict, detail, .. } = BuiltInProperty::QuorumDurability
            .property(assess_durability_proof(&proof(1_856, 1_856)))
            .into();
        assert_eq!(verdict, Outcome::Pass);
        assert!(detail.starts_with("1,856 logged requests, each durable"), "{detail}");
    }

    #[test]
    fn incomplete_or_mismatched_evidence_is_inconclusive() {
        let detail = |files: &[(&str, u16, u64)]| {
            let property = acknowledged(run(files).path());
            assert_eq!(property.verdict, Outcome::Unknown, "{}", property.detail);
            property.detail
        };
        assert_eq!(
            detail(&[("n1-0.bin", 1, 1), ("n1-2.bin", 1, 2)]),
            "not checked: n1-1.bin is missing"
        );
        assert_eq!(
            detail(&[("n1-0.bin", 2, 1)]),
            "not checked: n1-0.bin belongs to another node"
        );
        assert!(detail(&[("n1-0.bin", 1, 1 << 40), ("n1-1.bin", 1, 1)]).contains("to another run"));
        assert!(detail(&[("notes.txt", 1, 1)]).contains("notes.txt is not an evidence file"));
        assert!(detail(&[]).contains("no node recorded any evidence"));
        let healthy = run(&[("n1-0.bin", 1, 1), ("n1-1.bin", 1, 2)]);
        assert_eq!(acknowledged(healthy.path()).verdict, Outcome::Vacuous);
        let killed_at_once = healthy.path().join("evidence/n1-2.bin");
        fs::write(killed_at_once, evidence::MAGIC).expect("written");
        assert_eq!(
            read_folder(&healthy.path().join("evidence")).expect("read").lives.len(),
            2
        );
        fs::write(healthy.path().join("evidence/n1-1.bin"), "no evidence").expect("written");
        assert!(
            acknowledged(healthy.path())
                .detail
                .contains("n1-1.bin: not a supported evidence file")
        );
    }

    #[test]
    fn counts_readable_evidence_of_all_incarnations() {
        let dir = tempfile::tempdir().expect("a folder");
        let folder = dir.path().join("evidence");
        assert_eq!(Snapshots::count(dir.path()), Snapshots::default());
        fs::create_dir(&folder).expect("made");
        let position = evidence::Position {
            index: LogIndex(7),
            term: Term(1),
            chain: evidence::Chain(0),
        };
        for name in ["n1-0.bin", "n1-1.bin"] {
            let mut bytes = evidence::MAGIC.to_vec();
            let stamped = Stamped {
                time_ns: 1,
                evidence: Evidence::Purge { upto: position },
            };
            encode(&stamped, &mut bytes);
            fs::write(folder.join(name), bytes).expect("written");
        }
        fs::write(folder.join("n2-0.bin"), "no evidence").expect("written");
        let counted = Snapshots::count(dir.path());
        assert_eq!((counted.purges, counted.assess().verdict()), (2, Outcome::Vacuous));
    }

    #[test]
    fn quorum_durability_needs_an_acknowledged_write() {
        BuiltInProperty::QuorumDurability.assert_expected_outcomes([(2, 2), (2, 1), (0, 0)].map(
            |(acknowledged, proved)| {
                BuiltInProperty::QuorumDurability.property(assess_durability_proof(&Proof {
                    acknowledged,
                    proved,
                    on_disks: None,
                    against: Vec::new(),
                }))
            },
        ));
    }
}
