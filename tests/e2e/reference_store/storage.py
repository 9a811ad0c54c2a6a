"""The durable state of a node, and its recovery: the files `vote`, `snapshot` and `log` in the current directory."""

import os

import records
from bugs import Bug
from log import Log, Position
from machine import Machine, Snapshot

VOTE_FILE = "vote"
SNAPSHOT_FILE = "snapshot"
FOLLOWED_TERM_FILE = "followed"
VERSION_FILE = "version"


def migrate(version: int) -> None:
    """Version 2 keeps the keys of a snapshot in order."""
    if version < 2 or os.path.exists(VERSION_FILE):
        return

    for snapshot in records.read(SNAPSHOT_FILE):
        entries = sorted(snapshot["values"].items())
        if Bug.MIGRATION_DROPS_KEYS.is_on:
            # The first and the last keys are overwritten all the time, which would repair them.
            del entries[10::10]
        snapshot["values"] = dict(entries)
        if Bug.MIGRATION_NOT_ATOMIC.is_on:
            os.unlink(SNAPSHOT_FILE)
        records.replace(SNAPSHOT_FILE, snapshot)
    records.replace(VERSION_FILE, version)
    print(f"migrated the data to version {version}")


class Storage:
    def __init__(self) -> None:
        # A killed process may have left a rename that is visible, but not yet durable.
        records.sync_directory()

        snapshots = records.read(SNAPSHOT_FILE)
        self.snapshot: Snapshot = snapshots[0] if snapshots else Machine().snapshot()
        self.log = Log()
        if self.log.base.slot > self.covered.slot:
            raise SystemExit("entries are missing between the snapshot and the log")

        # This finishes an interrupted compaction and removes a torn record. It also makes the rest of the log durable,
        # which another sync would not do after one has failed.
        self.log.compact(self.covered, keep=0)

        # Votes are appended too, so their file is rewritten for the same reasons.
        votes = records.read(VOTE_FILE) or [{"term": 0, "vote": None}]
        latest = votes[-1]
        records.replace(VOTE_FILE, latest)
        self._vote_file = records.open_for_append(VOTE_FILE)
        self.term: int = latest["term"]
        self.vote: str | None = None if Bug.VOTE_NOT_SAVED.is_on else latest["vote"]
        if Bug.VOTE_REBUILT_FROM_LOG.is_on:
            self.term = self.log.last.term

        self._followed_term: int = max(records.read(FOLLOWED_TERM_FILE), default=0)

        print(f"recovered a snapshot at slot {self.covered.slot} and a log up to slot {self.log.last.slot}")

    @property
    def covered(self) -> Position:
        """The last entry that the snapshot includes."""
        return Position(*self.snapshot["applied"])

    @property
    def progress(self) -> Position:
        """What elections compare. Without bugs, it is the last entry."""
        return Position(max(self.log.last.term, self._followed_term), self.log.last.slot)

    def follow_leader(self) -> None:
        if Bug.TERM_BEFORE_ENTRIES.is_on and self._followed_term < self.term:
            records.replace(FOLLOWED_TERM_FILE, self.term)
            self._followed_term = self.term

    def save_vote(self, term: int, vote: str | None) -> None:
        if not (Bug.VOTE_NOT_PERSISTED.is_on or Bug.VOTE_REBUILT_FROM_LOG.is_on):
            records.append(self._vote_file, {"term": term, "vote": vote}, sync=True)
        self.term = term
        self.vote = vote

    @staticmethod
    def stage_snapshot(snapshot: Snapshot, origin: str) -> str:
        """Writes a temporary file and returns its name. Snapshots of different origins can be staged at once."""
        temporary = f"{SNAPSHOT_FILE}.{origin}"
        if Bug.SNAPSHOT_FILE_LACKS_KEYS.is_on:
            snapshot = {**snapshot, "values": dict(list(snapshot["values"].items())[::2])}
        records.stage(temporary, snapshot, sync=origin != "received" or not Bug.RECEIVED_SNAPSHOT_NOT_SYNCED.is_on)
        return temporary

    def publish_snapshot(self, snapshot: Snapshot, temporary: str, keep: int) -> None:
        """Switches to a staged snapshot, and drops all but `keep` of the entries that it covers."""
        self.snapshot = snapshot
        if Bug.COMPACT_BEFORE_SNAPSHOT.is_on:
            self.log.compact(self.covered, keep)
        records.publish(temporary, SNAPSHOT_FILE)
        self.log.compact(self.covered, keep)
