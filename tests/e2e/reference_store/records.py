"""Files of checksummed records. A record is one line, with a CRC-32 and a JSON value."""

import json
import os
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from bugs import Bug


def read(path: str) -> list[Any]:
    """Returns the records before the first invalid one, which a crash has torn. A missing file has no records."""
    if not os.path.exists(path):
        return []

    records = []
    with open(path, "rb") as file:
        for line in file:
            checksum, _, payload = line.partition(b" ")
            is_valid = payload.endswith(b"\n") and checksum == _checksum(payload)
            if not is_valid and not Bug.TORN_RECORD.is_on:
                print(f"dropped the torn end of {path}")
                break
            records.append(json.loads(payload))
    return records


def open_for_append(path: str, flags: int = 0) -> int:
    with _exit_on_error():
        return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | flags, 0o644)


def append(file: int, record: Any, *, sync: bool) -> None:
    payload = json.dumps(record).encode() + b"\n"
    unwritten = _checksum(payload) + b" " + payload
    with _exit_on_error():
        while unwritten:
            unwritten = unwritten[os.write(file, unwritten) :]
        if sync:
            os.fsync(file)


def replace(path: str, record: Any) -> None:
    """Atomically and durably replaces a file with one that holds only this record."""
    stage(f"{path}.new", record)
    publish(f"{path}.new", path)


def stage(temporary: str, record: Any, *, sync: bool = True) -> None:
    """Writes the new file. This is the first half of `replace`."""
    file = open_for_append(temporary, os.O_TRUNC)
    append(file, record, sync=sync and not Bug.RENAME_BEFORE_SYNC.is_on)
    os.close(file)


def publish(temporary: str, path: str) -> None:
    """Moves the new file into place. This is the second half of `replace`."""
    with _exit_on_error():
        if Bug.DELETE_THEN_RENAME.is_on and os.path.exists(path):
            os.unlink(path)
        os.rename(temporary, path)
    sync_directory()


def sync_directory() -> None:
    with _exit_on_error():
        directory = os.open(".", os.O_RDONLY)
        os.fsync(directory)
        os.close(directory)


def _checksum(payload: bytes) -> bytes:
    return b"%08x" % zlib.crc32(payload)


@contextmanager
def _exit_on_error() -> Iterator[None]:
    """An exception would release the node's lock, and another thread could then append behind a lost record."""
    try:
        yield
    except OSError as error:
        print(f"exiting after a disk error: {error}")
        os._exit(1)
