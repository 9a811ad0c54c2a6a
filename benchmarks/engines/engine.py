"""The workload `set` on an embedded engine: engine.py DATA ENGINE [SETTING...].

Any error ends the process, and so does a failed integrity check at the start."""

import importlib
import json
import sys
from collections.abc import Iterable
from typing import Any


def value_of(element: int) -> bytes:
    """Some values are large, so that a short run has page splits, flushes and compactions."""
    return bytes([element % 256]) * [20, 700, 3000, 9000][element % 23 // 7]


class Sql:
    """SQLite, Turso or DuckDB. The settings are pragmas. Each transaction changes two tables, which must agree."""

    def __init__(self, data: str, name: str, settings: list[str]) -> None:
        options = {} if name == "duckdb" else {"isolation_level": None}
        self.db = importlib.import_module(name).connect(f"{data}/db", **options)
        self.checkpoint = "checkpoint" if name == "duckdb" else "pragma wal_checkpoint(truncate)"
        for setting in settings:
            self.run(f"pragma {setting.replace(':', '=')}")
        if name != "duckdb" and (problems := self.run("pragma integrity_check")) != [("ok",)]:
            sys.exit(f"integrity_check: {problems[0][0]!r}")
        self.run("create table if not exists elements (element bigint, value blob)")
        self.run("create table if not exists copies (element bigint)")

    def run(self, statement: str, *parameters: object) -> list[Any]:
        return [tuple(row) for row in self.db.execute(statement, parameters).fetchall()]

    def add(self, element: int) -> None:
        self.run("begin")
        self.run("insert into elements values (?, ?)", element, value_of(element))
        self.run("insert into copies values (?)", element)
        self.run("commit")
        if element % 25 == 0:
            self.run(self.checkpoint)

    def entries(self) -> Iterable[tuple[int, bytes]]:
        rows = self.run("select element, value from elements")
        if sorted(row[:1] for row in rows) != sorted(self.run("select element from copies")):
            sys.exit("a transaction was applied in part")
        return rows


class Lmdb:
    def __init__(self, data: str, name: str, settings: list[str]) -> None:
        options = {"sync": "nosync" not in settings, "writemap": "writemap" in settings}
        self.db = importlib.import_module(name).open(data, map_size=1 << 26, **options)

    def add(self, element: int) -> None:
        with self.db.begin(write=True) as transaction:
            transaction.put(b"%d" % element, value_of(element))

    def entries(self) -> Iterable[tuple[int, bytes]]:
        with self.db.begin() as transaction:
            return [(int(key), value) for key, value in transaction.cursor()]


class RocksDb:
    def __init__(self, data: str, name: str, _: list[str]) -> None:
        module = importlib.import_module(name)
        options, writes = module.Options(raw_mode=True), module.WriteOptions()
        options.set_write_buffer_size(1 << 17)
        writes.sync = True
        self.db = module.Rdict(data, options)
        self.db.set_write_options(writes)

    def add(self, element: int) -> None:
        self.db[b"%d" % element] = value_of(element)

    def entries(self) -> Iterable[tuple[int, bytes]]:
        return [(int(key), value) for key, value in self.db.items()]


class LevelDb:
    def __init__(self, data: str, name: str, _: list[str]) -> None:
        self.db = importlib.import_module(name).DB(data, create_if_missing=True, write_buffer_size=1 << 17)

    def add(self, element: int) -> None:
        self.db.put(b"%d" % element, value_of(element), sync=True)

    def entries(self) -> Iterable[tuple[int, bytes]]:
        return [(int(key), value) for key, value in self.db]


def main() -> None:
    data, name, *settings = sys.argv[1:]
    kind: Any = {"lmdb": Lmdb, "rocksdict": RocksDb, "plyvel": LevelDb}.get(name, Sql)
    engine = kind(data, name, settings)
    for line in sys.stdin:
        request = json.loads(line)
        body = {"type": request["body"]["type"] + "_ok", "in_reply_to": request["body"]["msg_id"]}
        if body["type"] == "add_ok":
            engine.add(request["body"]["element"])
        elif body["type"] == "read_ok":
            entries = list(engine.entries())
            if any(element is None or value != value_of(element) for element, value in entries):
                sys.exit("a value is corrupt")
            body["value"] = [element for element, _ in entries]
        print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)


main()
