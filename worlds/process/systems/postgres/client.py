"""A client of PostgreSQL: `client.py HOST PORT MODEL`, where the consistency model selects the isolation level."""

import sys
from typing import Any, TypeAlias

import psycopg
from protocol import CONFLICT, INDETERMINATE, NOT_SUPPORTED, UNAVAILABLE, Body, Failed, serve

LEVELS = {"read-committed": "read committed", "snapshot-isolation": "repeatable read", "serializable": "serializable"}
TABLES = """create table if not exists lists (key text primary key, value bigint[] not null);
            create table if not exists elements (value bigint primary key)"""
APPEND = """insert into lists values (%s, array[%s::bigint])
            on conflict (key) do update set value = lists.value || excluded.value"""

Connection: TypeAlias = psycopg.Connection[tuple[Any, ...]]


def step(db: Connection, function: str, key: object, value: object) -> list[object]:
    if function == "append":
        db.execute(APPEND, (str(key), value))
        return [function, key, value]
    row = db.execute("select value from lists where key = %s", (str(key),)).fetchone()
    return [function, key, row[0] if row else []]


def execute(db: Connection, kind: str, request: Body) -> Body | None:
    match kind:
        case "txn":
            return {"txn": [step(db, *words) for words in request["txn"]]}
        case "read" | "holds":
            return {"value": [value for (value,) in db.execute("select value from elements")]}
        case "add":
            db.execute("insert into elements values (%s)", (request["element"],))
        case "setup":
            db.execute(TABLES)
            db.execute("set local synchronous_commit = on")
        case "leader" | "ready":
            return {"leader": db.execute("select not pg_is_in_recovery()").fetchall()[0][0]}
        case _:
            raise Failed(NOT_SUPPORTED, kind)
    return None


class Client:
    def __init__(self, host: str, port: str, model: str) -> None:
        self.address = f"host={host} port={port} user=postgres connect_timeout=2 sslmode=disable gssencmode=disable"
        self.level = LEVELS[model]
        self.db: Connection | None = None

    def handle(self, kind: str, request: Body) -> Body | None:
        is_committing = False
        try:
            if self.db is None or self.db.closed:
                # A primary restarts to become a replica, so a connection that starts on a primary stays on one.
                target = "any" if kind in ("ready", "leader", "holds") else "read-write"
                self.db = psycopg.connect(self.address, target_session_attrs=target, autocommit=True)
            self.db.execute(f"begin isolation level {self.level}")
            response = execute(self.db, kind, request)
            is_committing = True
            self.db.execute("commit")
            return response
        except (psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected) as error:
            self.roll_back()
            raise Failed(CONFLICT, error) from error
        except psycopg.Error as error:
            if self.db:
                self.db.close()
            raise Failed(INDETERMINATE if is_committing else UNAVAILABLE, error) from error

    def roll_back(self) -> None:
        if self.db:
            try:
                self.db.rollback()
            except psycopg.Error:
                self.db.close()


serve(Client(*sys.argv[1:]).handle)
