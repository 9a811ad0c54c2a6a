"""The state machine: a map from keys to values."""

import json
import zlib
from typing import Any, TypedDict

from bugs import Bug
from log import START, Entry, Position
from protocol import Error, Message

READS = ("read", "list")
WRITES = ("write", "cas", "create", "remove", "push")

# The peer address of each member, by name.
Members = dict[str, str]


class Snapshot(TypedDict):
    applied: tuple[int, int]
    digest: int
    values: dict[str, Any]
    members: Members | None


class Machine:
    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        self.applied = START
        # None until the members have changed.
        self.members: Members | None = None
        # A checksum of all applied entries. It shows that replicas diverged even after the keys are overwritten.
        self.digest = 0

    def apply(self, entry: Entry) -> Message:
        """Executes the next entry of the log, and returns the response to its command."""
        self.applied = Position(entry.term, self.applied.slot + 1)
        self.digest = zlib.crc32(json.dumps(entry).encode(), self.digest)

        match entry.command:
            case {"type": "write", "key": key, "value": value}:
                self.values[key] = value
            case {"type": "create", "key": key, "value": value}:
                if key in self.values:
                    return Error.KEY_EXISTS.response()
                self.values[key] = value
            case {"type": "cas", "key": key, "from": expected, "to": value}:
                if key not in self.values:
                    return Error.NO_SUCH_KEY.response()
                if self.values[key] != expected:
                    return Error.COMPARE_FAILED.response()
                self.values[key] = value
            case {"type": "remove", "key": key}:
                self.values.pop(key, None)
            case {"type": "push", "key": key, "value": value}:
                self.values[key] = [*self.values.get(key, []), value]
            case {"type": "members", "members": members}:
                self.members = members
            case {"type": "elected"}:
                pass
            case _:
                return Error.MALFORMED.response()
        return {"type": entry.command["type"] + "_ok"}

    def read(self, request: Message) -> Message:
        match request:
            case {"type": "read", "key": key}:
                if key not in self.values:
                    return Error.NO_SUCH_KEY.response()
                return {"type": "read_ok", "value": self.values[key]}
            case {"type": "list"}:
                return {"type": "list_ok", "value": list(self.values.values())}
            case _:
                return Error.MALFORMED.response()

    def snapshot(self) -> Snapshot:
        members = None if Bug.SNAPSHOT_LACKS_MEMBERS.is_on else self.members
        return {"applied": self.applied, "digest": self.digest, "values": dict(self.values), "members": members}

    def restore(self, snapshot: Snapshot) -> None:
        self.applied = Position(*snapshot["applied"])
        self.digest = snapshot["digest"]
        self.members = snapshot["members"]
        if not Bug.SNAPSHOT_KEEPS_DELETED.is_on:
            self.values.clear()
        self.values.update(snapshot["values"])

    def dump(self) -> list[str]:
        """Returns lines that are equal on all replicas that have caught up."""
        lines = [f"{key}={value}" for key, value in sorted(self.values.items())]
        return [*lines, f"slot {self.applied.slot} has digest {self.digest:08x}"]
