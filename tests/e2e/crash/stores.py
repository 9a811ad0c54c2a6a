"""Embedded stores of a set, each with one classic crash bug: stores.py DATA STORE on|off.

BUG marks every difference between the buggy and the corrected version."""

import json
import mmap
import os
import struct
import sys
import time
import zlib
from contextlib import suppress

BUG = sys.argv[3] == "on"
RECORD = struct.Struct("<qq")


def sync(path: str) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def contents(path: str) -> bytes:
    if not os.path.exists(path):
        return b""
    with open(path, "rb") as file:
        return file.read()


def put(path: str, offset: int, data: bytes, flags: int = 0) -> None:
    """Writes to a file without a sync. A new file's name is synced."""
    is_new = not os.path.exists(path)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | flags)
    if is_new and path != "new":
        sync(".")
    os.pwrite(descriptor, data, offset)
    os.close(descriptor)


def replace(path: str, data: bytes, syncs_file: bool = True, syncs_directory: bool = True) -> None:
    put("new", 0, data, os.O_TRUNC)
    if syncs_file:
        sync("new")
    os.rename("new", path)
    if syncs_directory:
        sync(".")


def record(element: int, size: int = 16) -> bytes:
    return RECORD.pack(element, zlib.crc32(b"%d" % element)).rjust(size, b".")


def records(data: bytes, size: int = 16) -> list[int]:
    """Returns the elements before the first record that is not intact."""
    elements = []
    for end in range(size, len(data) + 1, size):
        element = RECORD.unpack_from(data, end - 16)[0]
        if data[end - size : end] != record(element, size):
            break
        elements.append(element)
    return elements


class Store:
    """A correct log, which the other stores change."""

    size = 16

    def __init__(self) -> None:
        self.elements = self.recover()

    def recover(self) -> list[int]:
        return records(contents("log"), self.size)

    def add(self, element: int) -> None:
        put("log", self.size * len(self.elements), record(element, self.size))
        sync("log")


class Snapshot(Store):
    """Keeps all elements in one file."""

    def recover(self) -> list[int]:
        return list(json.loads(contents("snapshot") or b"[]"))

    def encode(self, element: int) -> bytes:
        return json.dumps([element, *self.elements], indent=self.size - 16).encode()


class RenameWithoutSync(Snapshot):
    def add(self, element: int) -> None:
        replace("snapshot", self.encode(element), syncs_file=not BUG)


class DirAfterRename(Snapshot):
    def add(self, element: int) -> None:
        replace("snapshot", self.encode(element), syncs_directory=not BUG)


class TruncateSmall(Snapshot):
    flags = os.O_TRUNC

    def add(self, element: int) -> None:
        if not BUG:
            return replace("snapshot", self.encode(element))
        put("snapshot", 0, self.encode(element), self.flags)
        sync("snapshot")


class TruncateLarge(TruncateSmall):
    size = 216


class TornOverwrite(TruncateSmall):
    flags = 0


class DirAfterCreate(Store):
    def add(self, element: int) -> None:
        os.close(os.open("log", os.O_CREAT))
        if not BUG:
            sync(".")
        super().add(element)


class AppendGarbage(Store):
    """Trusts every record of full length."""

    def recover(self) -> list[int]:
        data = contents("log")
        return [element for element, _ in RECORD.iter_unpack(data[: len(data) // 16 * 16])] if BUG else records(data)


class CommitInHeader(Store):
    """Has the number of records in its first sector, and syncs once for both."""

    def recover(self) -> list[int]:
        data = contents("db")
        count = sum(records(data[:16]))
        return [RECORD.unpack_from(data, 512 + 16 * index)[0] for index in range(count)]

    def add(self, element: int) -> None:
        put("db", 512 + 16 * len(self.elements), record(element))
        if not BUG:
            sync("db")
        put("db", 0, record(len(self.elements) + 1))
        sync("db")


class CommitBeforeData(CommitInHeader):
    def add(self, element: int) -> None:
        if BUG:
            put("db", 0, record(len(self.elements) + 1))
            sync("db")
        put("db", 512 + 16 * len(self.elements), record(element))
        sync("db")
        put("db", 0, record(len(self.elements) + 1))
        sync("db")


class CommitInLog(Store):
    """Appends a page of data and a page with a commit record, and syncs once for both."""

    def recover(self) -> list[int]:
        data = contents("log")
        commits = (at for at in range(4096, len(data), 8192) if data.startswith(b"commit", at))
        return [RECORD.unpack_from(data, at - 16)[0] for at in commits]

    def add(self, element: int) -> None:
        put("log", 8192 * len(self.elements), record(element, 4096))
        if not BUG:
            sync("log")
        put("log", 8192 * len(self.elements) + 4096, b"commit")
        sync("log")


class LogDeletedEarly(Store):
    """Moves its log into a snapshot after every 40 elements."""

    is_buggy_in_recovery = False

    def recover(self) -> list[int]:
        self.elements = sorted({*records(contents("snapshot")), *records(contents("log"))})
        self.checkpoint(BUG and self.is_buggy_in_recovery)
        return self.elements

    def checkpoint(self, deletes_first: bool) -> None:
        if not deletes_first:
            replace("snapshot", b"".join(map(record, self.elements)))
        if os.path.exists("log"):
            os.unlink("log")
            sync(".")
        if deletes_first:
            replace("snapshot", b"".join(map(record, self.elements)))
        self.logged = 0

    def add(self, element: int) -> None:
        if self.logged == 40:
            self.checkpoint(BUG and not self.is_buggy_in_recovery)
        put("log", 16 * self.logged, record(element))
        sync("log")
        self.logged += 1


class RecoveryNotRepeatable(LogDeletedEarly):
    is_buggy_in_recovery = True


class RecoveryWithoutSync(Store):
    """Serves what a kill has left in the kernel's cache; see `main`."""


class MmapWithoutSync(Store):
    def recover(self) -> list[int]:
        put("db", 1 << 16, b"end")
        sync("db")
        self.memory = mmap.mmap(os.open("db", os.O_RDWR), 1 << 16)
        return records(self.memory[:])

    def add(self, element: int) -> None:
        self.memory[16 * len(self.elements) : 16 * len(self.elements) + 16] = record(element)
        if not BUG:
            self.memory.flush()


class SyncRetry(Store):
    """Repeats a sync that has failed. The corrected version also repeats the write."""

    size = 4096

    def add(self, element: int) -> None:
        try:
            super().add(element)
        except OSError:
            sync("log") if BUG else super().add(element)


class IgnoredSyncError(Store):
    """The next record rewrites the dropped page, so only a crash right after the acknowledgment shows the loss."""

    def add(self, element: int) -> None:
        with suppress(OSError if BUG else KeyError):
            super().add(element)


class DsyncHeader(Store):
    """Expects a synchronous write of its header to protect the whole file."""

    def recover(self) -> list[int]:
        return records(contents("db")[8192:])

    def add(self, element: int) -> None:
        put("db", 8192 + 16 * len(self.elements), record(element))
        put("db", 0, record(len(self.elements) + 1), os.O_DSYNC)
        if not BUG:
            sync("db")


class RandomNames(Snapshot):
    """Has no bug, but a new file name for each write."""

    def add(self, element: int) -> None:
        path = "snapshot." + bytes(ord("g") + byte % 20 for byte in os.urandom(8)).decode()
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
        os.write(descriptor, self.encode(element))
        os.fsync(descriptor)
        os.close(descriptor)
        os.rename(path, "snapshot")
        sync(".")


class UnnamedFile(Store):
    """Has no bug, but needs a call that the simulated disk lacks."""

    def add(self, element: int) -> None:
        if len(self.elements) > 3:
            os.close(os.open(".", os.O_WRONLY | os.O_TMPFILE))
        super().add(element)


class LogElsewhere(Store):
    """Has no bug, but only counts its elements in the data directory."""

    path = os.path.abspath(f"log-{zlib.crc32(sys.argv[1].encode())}")

    def recover(self) -> list[int]:
        return records(contents(self.path))

    def add(self, element: int) -> None:
        put(self.path, 16 * len(self.elements), record(element), os.O_SYNC)
        replace("count", b"%d" % len(self.elements))


class ProbesAndNeverSyncs(Store):
    def add(self, element: int) -> None:
        with suppress(OSError):
            os.close(os.open(".", os.O_WRONLY | os.O_TMPFILE))
        put("log", 16 * len(self.elements), record(element))


class LongFirstStart(Store):
    """Creates many kinds of file at first, and then does not sync its log."""

    def __init__(self) -> None:
        if not os.path.exists("log"):
            for name in [*(first + second for first in "ghijk" for second in "mnopqrstuv"), "log"]:
                put(name, 0, b"")
        super().__init__()

    def add(self, element: int) -> None:
        put("log", 16 * len(self.elements), record(element))
        if not BUG:
            sync("log")


class ForgetsOnce(Store):
    """Loses everything in one recovery of the whole test, as a race would."""

    def recover(self) -> list[int]:
        elements = super().recover()
        if BUG and len(elements) > 3:
            try:
                os.mkdir(os.path.join(os.path.dirname(__file__), "forgotten"))
            except FileExistsError:
                return elements
            return []
        return elements


class Hang(Store):
    """Waits for the rest of a record that is not intact."""

    def recover(self) -> list[int]:
        while BUG and 16 * len(super().recover()) < len(contents("log")):
            self.wait()
        return super().recover()

    def wait(self) -> None:
        time.sleep(1)


class Flood(Hang):
    def wait(self) -> None:
        print("retrying " * 10_000, file=sys.stderr)


class Babble(Store):
    """Prints text in place of a response if it has found a record that is not intact."""

    def add(self, element: int) -> None:
        if BUG and 16 * len(self.elements) < len(contents("log")):
            print("repairing the log", flush=True)
        super().add(element)


def main() -> None:
    os.chdir(sys.argv[1])
    kind = globals()[sys.argv[2].title().replace("-", "")]
    for path in ["."] if BUG and kind is RecoveryWithoutSync else [*os.listdir(), "."]:
        sync(path)
    store = kind()
    for line in sys.stdin:
        request = json.loads(line)
        body = {"type": request["body"]["type"] + "_ok", "in_reply_to": request["body"]["msg_id"]}
        if body["type"] == "init_ok":
            assert request["body"]["workload"] == "set"
        elif body["type"] == "add_ok":
            store.add(request["body"]["element"])
            store.elements.append(request["body"]["element"])
        elif body["type"] == "read_ok":
            body["value"] = store.elements
        print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)


main()
