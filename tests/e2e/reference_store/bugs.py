"""The bugs that can be switched on. README.md describes each of them."""

from enum import Enum


class Bug(Enum):
    # Elections and replication
    VOTE_NOT_PERSISTED = "vote-not-persisted"
    VOTE_NOT_SAVED = "vote-not-saved"
    VOTE_REBUILT_FROM_LOG = "vote-rebuilt-from-log"
    VOTES_FOR_STALE_LOG = "votes-for-stale-log"
    VOTE_BY_LENGTH = "vote-by-length"
    NO_QUORUM = "no-quorum"
    QUORUM_OF_LIVE_NODES = "quorum-of-live-nodes"
    OVERWRITE_SKIPS_QUORUM = "overwrite-skips-quorum"
    CREATE_SKIPS_QUORUM = "create-skips-quorum"

    # Client requests
    LOCAL_READS = "local-reads"
    EARLY_COMPARE = "early-compare"
    FOLLOWER_READS = "follower-reads"
    LEASE_IGNORES_PAUSES = "lease-ignores-pauses"
    UNLOCKED_COMPARE = "unlocked-compare"
    FORWARD_REPEATED = "forward-repeated"
    LEASE_FROM_REPLY = "lease-from-reply"

    # Files
    NO_FSYNC = "no-fsync"
    FOLLOWER_SKIPS_SYNC = "follower-skips-sync"
    LEADER_COUNTS_UNSYNCED = "leader-counts-unsynced"
    CAS_SKIPS_SYNC = "cas-skips-sync"
    REMOVE_SKIPS_SYNC = "remove-skips-sync"
    TORN_RECORD = "torn-record"
    DELETE_THEN_RENAME = "delete-then-rename"
    RENAME_BEFORE_SYNC = "rename-before-sync"

    # Snapshots
    COMPACT_BEFORE_SNAPSHOT = "compact-before-snapshot"
    SNAPSHOT_NOT_LOADED = "snapshot-not-loaded"
    SNAPSHOT_KEEPS_DELETED = "snapshot-keeps-deleted"
    OLD_SNAPSHOT_WINS = "old-snapshot-wins"
    SNAPSHOT_FILE_LACKS_KEYS = "snapshot-file-lacks-keys"

    # Catch-up
    TERM_BEFORE_ENTRIES = "term-before-entries"
    RECEIVED_SNAPSHOT_NOT_SYNCED = "received-snapshot-not-synced"
    OVERWRITTEN_TAIL_RETURNS = "overwritten-tail-returns"

    # Operators
    SNAPSHOT_LACKS_MEMBERS = "snapshot-lacks-members"
    MATCH_NEVER_FALLS = "match-never-falls"
    MIGRATION_DROPS_KEYS = "migration-drops-keys"
    MIGRATION_NOT_ATOMIC = "migration-not-atomic"

    @property
    def is_on(self) -> bool:
        return self in _switched_on


_switched_on: set[Bug] = set()


def switch_on(names: str) -> None:
    """Takes `none`, or names joined by `+`. Exits if a name is unknown."""
    if names == "none":
        return

    known = [bug.value for bug in Bug]
    for name in names.split("+"):
        if name not in known:
            raise SystemExit(f'unknown bug "{name}"; the bugs are {", ".join(known)}')
        _switched_on.add(Bug(name))
