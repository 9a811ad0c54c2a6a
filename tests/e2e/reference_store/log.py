"""The Raft log, in memory and in an append-only file.

Each record has some entries, and the position that they follow. It replaces whatever followed that position before.
"""

import os
from typing import NamedTuple

import records
from bugs import Bug
from protocol import Message

LOG_FILE = "log"


class Position(NamedTuple):
    """The identity of an entry. Of two logs, the one that ends at the greater position is more up to date."""

    term: int
    slot: int


START = Position(term=0, slot=0)


class Entry(NamedTuple):
    term: int
    command: Message


class Log:
    def __init__(self) -> None:
        saved = records.read(LOG_FILE)
        self._file = records.open_for_append(LOG_FILE)

        # The position before the first entry. Everything up to it has been compacted.
        self.base = Position(*saved[0]["after"]) if saved else START
        self._entries: list[Entry] = []
        for record in saved:
            after = Position(*record["after"])
            entries = [Entry(*entry) for entry in record["entries"]]
            if Bug.OVERWRITTEN_TAIL_RETURNS.is_on:
                self._entries += entries[self.last.slot - after.slot :]
            else:
                self._entries[after.slot - self.base.slot :] = entries

        # The slots of the entries that change the members.
        self._changes: list[int] = []
        self._find_changes(self.base.slot)

    def _find_changes(self, after: int) -> None:
        self._changes = [slot for slot in self._changes if self.base.slot < slot <= after]
        slots = range(after + 1, self.last.slot + 1)
        self._changes += [slot for slot in slots if self.entry(slot).command["type"] == "members"]

    @property
    def last_change(self) -> int | None:
        """The slot of the last entry that changes the members."""
        return self._changes[-1] if self._changes else None

    @property
    def last(self) -> Position:
        return self.position(self.base.slot + len(self._entries))

    def position(self, slot: int) -> Position:
        return self.base if slot == self.base.slot else Position(self.entry(slot).term, slot)

    def contains(self, position: Position) -> bool:
        return self.base.slot <= position.slot <= self.last.slot and self.position(position.slot) == position

    def entry(self, slot: int) -> Entry:
        assert slot > self.base.slot, "the entry has been compacted"
        return self._entries[slot - self.base.slot - 1]

    def entries_after(self, slot: int) -> list[Entry]:
        return self._entries[slot - self.base.slot :]

    def append(self, after: Position, entries: list[Entry], *, sync: bool = True) -> None:
        """Replaces everything after a position with these entries."""
        records.append(self._file, {"after": after, "entries": entries}, sync=sync and not Bug.NO_FSYNC.is_on)
        self._entries[after.slot - self.base.slot :] = entries
        self._find_changes(after.slot)

    def compact(self, covered: Position, keep: int) -> None:
        """Rewrites the file without the entries that a snapshot covers, except for the last `keep` of them."""
        if self.contains(covered):
            base = self.position(max(self.base.slot, covered.slot - keep))
            entries = self.entries_after(base.slot)
        else:
            # The snapshot came from a leader, and this log ends before it or conflicts with it.
            base = covered
            entries = []

        os.close(self._file)
        records.replace(LOG_FILE, {"after": base, "entries": entries})
        self._file = records.open_for_append(LOG_FILE)
        self.base = base
        self._entries = entries
        self._find_changes(base.slot)
