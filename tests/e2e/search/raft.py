"""A small Raft register store, with an optional planted bug. Messages are JSON objects, one on each line."""

import json
import os
import random
import socket
import socketserver
import sys
import threading
import time
from typing import Any

Body = dict[str, Any]

bug, compact_every, name, client, peer, others, data = sys.argv[1:]
peers = dict(pair.split("=") for pair in others.split(","))
changed = threading.Condition()
term, voted, leader, commit, applied = 0, "", "", 0, 0
log: list[Body] = [{"term": 0}]
state: Body = {}
results: dict[int, Body] = {}
votes: set[str] = set()
matched: dict[str, int] = {}
deadline, appends = time.monotonic() + random.uniform(0.1, 0.5), 0
path = os.path.join(data, "wal")
links = threading.local()


def address(text: str) -> tuple[str, int]:
    host, port = text.rsplit(":", 1)
    return host, int(port)


def error(code: int) -> Body:
    return {"type": "error", "code": code, "text": "no"}


def call(node: str, body: Body, timeout: float) -> Body:
    """Returns error 11 if the request was not sent, and error 0 if its outcome is unknown."""
    try:
        if not getattr(links, node, None):
            setattr(links, node, socket.create_connection(address(peers[node]), timeout).makefile("rwb"))
    except OSError:
        return error(11)
    try:
        link = getattr(links, node)
        link.write(json.dumps(body).encode() + b"\n")
        link.flush()
        return dict(json.loads(link.readline()))
    except (OSError, ValueError):
        setattr(links, node, None)
        return error(0)


def sync_directory() -> None:
    directory = os.open(data, os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def persist(record: Body, sync: bool = True) -> None:
    global appends, wal
    os.write(wal, json.dumps(record).encode() + b"\n")
    if sync and bug != "no-fsync":
        os.fsync(wal)
    appends += 1
    if appends % int(compact_every) == 0:
        if bug == "delete-then-rename":
            os.unlink(path)
        new = os.open(path + ".new", os.O_CREAT | os.O_TRUNC | os.O_APPEND | os.O_RDWR)
        os.write(new, json.dumps({"term": term, "voted": voted, "at": 1, "entries": log[1:]}).encode() + b"\n")
        if bug != "rename-before-sync":
            os.fsync(new)
        os.rename(path + ".new", path)
        sync_directory()
        os.close(wal)
        wal = new


def enter(new_term: int, vote: str) -> None:
    global term, voted, leader
    if new_term > term:
        leader = ""
        votes.clear()
    term, voted = new_term, vote
    if bug not in ("vote-not-persisted", "vote-rebuilt-from-log"):
        persist({"term": term, "voted": voted})
    changed.notify_all()


def store(at: int, entries: list[Body]) -> None:
    log[at:] = entries
    persist({"at": at, "entries": entries}, sync=bug != "follower-skips-sync" or leader == name)
    changed.notify_all()


def execute(body: Body) -> Body:
    key = str(body["key"])
    if body["type"] != "write" and key not in state:
        return error(20)
    if body["type"] == "read":
        return {"type": "read_ok", "value": state[key]}
    if body["type"] == "cas" and state[key] != body["from"] and "has_matched" not in body:
        return error(22)
    state[key] = body["to" if body["type"] == "cas" else "value"]
    return {"type": body["type"] + "_ok"}


def advance(index: int) -> None:
    global commit, applied
    commit = max(commit, min(index, len(log) - 1))
    while applied < commit:
        applied += 1
        if "body" in log[applied]:
            results[applied] = execute(log[applied]["body"])
    changed.notify_all()


def count_acknowledgements() -> None:
    held = sorted([len(log) - 1, *matched.values()], reverse=True)
    index = held[0 if bug == "no-quorum" else len(held) // 2]
    if log[index]["term"] == term:
        advance(index)


def postpone_election() -> None:
    global deadline
    deadline = time.monotonic() + random.uniform(0.4, 0.8)


def on_peer(body: Body) -> Body:
    global leader
    if body["term"] > term:
        enter(body["term"], "")
    if body["term"] < term:
        return {"term": term, "ok": False}
    if body["type"] == "vote":
        is_current = body["last"] >= [log[-1]["term"], len(log)] or bug == "votes-for-stale-log"
        if is_current and voted in ("", body["from"]):
            enter(term, body["from"])
            postpone_election()
            print(f"voted for {voted} in term {term}", flush=True)
        return {"term": term, "ok": voted == body["from"]}
    leader, at = body["from"], body["at"]
    votes.clear()
    postpone_election()
    if at > len(log) or log[at - 1]["term"] != body["before"]:
        return {"term": term, "ok": False, "next": min(len(log), max(1, at - 20))}
    for offset, entry in enumerate(body["entries"]):
        if at + offset >= len(log) or log[at + offset]["term"] != entry["term"]:
            store(at + offset, body["entries"][offset:])
            break
    advance(min(body["commit"], at - 1 + len(body["entries"])))
    return {"term": term, "ok": True}


def on_client(body: Body) -> Body:
    with changed:
        if leader == name and body["type"] == "read" and bug == "local-reads":
            return execute(body)
        if leader == name:
            if bug == "early-compare" and body["type"] == "cas" and state.get(str(body["key"])) == body["from"]:
                body["has_matched"] = True
            index, own = len(log), term
            store(index, [{"term": term, "body": body}])
            count_acknowledgements()
            changed.wait_for(lambda: applied >= index or term != own, 0.8)
            return results[index] if applied >= index and log[index : index + 1] and log[index]["term"] == own else error(0)
        target = leader
    return call(target, {**body, "forwarded": True}, 0.9) if target and "forwarded" not in body else error(11)


def replicate(node: str) -> None:
    global leader
    following, own = 1, 0
    while True:
        with changed:
            changed.wait_for(lambda: leader == name and matched[node] < len(log) - 1 or bool(votes) and own != term, 0.1)  # noqa: B023
            following, own = min(following if own == term else len(log), len(log)), term
            body: Body = {"term": term, "from": name}
            if leader == name:
                body |= {"type": "append", "at": following, "before": log[following - 1]["term"], "commit": commit}
                body["entries"] = log[following : following + 200]
            elif votes and node not in votes:
                body |= {"type": "vote", "last": [log[-1]["term"], len(log)]}
            else:
                continue
        reply = call(node, body, 0.3)
        if "term" not in reply:
            time.sleep(0.05)
            continue
        with changed:
            if reply["term"] > term:
                enter(reply["term"], "")
            elif own == term and body["type"] == "append" and leader == name:
                following = following + len(body["entries"]) if reply["ok"] else reply.get("next", 1)
                matched[node] = following - 1 if reply["ok"] else 0
                count_acknowledgements()
            elif own == term and reply["ok"] and votes:
                votes.add(node)
                if len(votes) > (len(peers) + 1) // 2:
                    votes.clear()
                    leader = name
                    matched.update(dict.fromkeys(peers, 0))
                    print(f"became leader in term {term}", flush=True)
                    store(len(log), [{"term": term}])


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            body = json.loads(line)
            if body["type"] == "leader":
                reply: Body = {"type": "leader_ok", "leader": leader or None}
            elif body["type"] == "holds":
                with changed:
                    reply = {"type": "holds_ok", "value": [f"{index} {entry}" for index, entry in enumerate(log[: applied + 1])]}
            elif body["type"] in ("vote", "append"):
                with changed:
                    reply = on_peer(body)
            else:
                reply = on_client(body)
            self.wfile.write(json.dumps(reply).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Connections break all the time."""


wal = os.open(path, os.O_CREAT | os.O_APPEND | os.O_RDWR)
sync_directory()
valid = 0
with open(wal, "rb", closefd=False) as file:
    for line in file:
        try:
            record = json.loads(line if line.endswith(b"\n") else b"torn")
        except ValueError:
            if bug == "torn-record":
                raise
            break
        valid += len(line)
        term, voted = record.get("term", term), record.get("voted", voted)
        if "at" in record:
            log[record["at"] :] = record["entries"]
os.ftruncate(wal, valid)
os.fsync(wal)
if bug == "vote-rebuilt-from-log":
    term = max(term, log[-1]["term"])
for listening in (client, peer):
    threading.Thread(target=Server(address(listening), Handler).serve_forever, daemon=True).start()
for node in peers:
    threading.Thread(target=replicate, args=(node,), daemon=True).start()
while True:
    time.sleep(0.02)
    with changed:
        if leader != name and time.monotonic() > deadline:
            enter(term + 1, name)
            votes.add(name)
            postpone_election()
