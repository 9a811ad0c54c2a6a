"""A toy store for every workload of system files, with an optional planted bug.

The node n1 holds the data and logs each change; the others forward to it. Requests and responses are the bodies of
Maelstrom's messages, one JSON object on each line.
"""

import collections
import copy
import itertools
import json
import os
import socket
import socketserver
import sys
import threading
from typing import Any

Body = dict[str, Any]

workload, bug, name, client, peer, first, data = sys.argv[1:]
lock = threading.Lock()
state: Body = {}
cache: dict[str, Body] = {}
local_ids = itertools.count()
recent_writes: collections.deque[Body] = collections.deque(maxlen=30)
must_resend = threading.Event()


def error(code: int) -> Body:
    return {"type": "error", "code": code, "text": "no"}


def is_read(body: Body) -> bool:
    if body["type"] == "txn":
        return all(step[0] == "r" for step in body["txn"])
    return body["type"] in ("read", "snapshot")


def apply(state: Body, body: Body) -> Body:
    kind = body["type"]
    reply: Body = {"type": f"{kind}_ok"}
    if kind == "snapshot":
        reply["value"] = state
    elif kind == "put":
        state.update(body["value"])
    elif workload == "register":
        if kind != "write" and body["key"] not in state:
            return error(20)
        if kind == "read":
            reply["value"] = state[body["key"]]
        elif kind == "cas" and state[body["key"]] != body["from"]:
            return error(22)
        else:
            state[body["key"]] = body["to" if kind == "cas" else "value"]
    elif kind == "read":
        reply["value"] = state if workload == "bank" else state.get(workload, [] if workload == "set" else 0)
    elif workload == "set":
        state.setdefault("set", []).append(body["element"])
    elif workload == "counter":
        state["counter"] = state.get("counter", 0) + body["delta"]
    elif kind == "generate":
        reply["id"] = state["id"] = state.get("id", 0) + 1
    elif kind == "transfer":
        for account, sign in ((body["from"], 0 if bug == "only-credits" else -1), (body["to"], 1)):
            state[str(account)] = state.get(str(account), 0) + sign * body["amount"]
    elif kind == "enqueue":
        state.setdefault("queue", []).append(body["value"])
        if bug == "drops-when-full":
            del state["queue"][:-10]
    elif kind == "dequeue":
        reply["value"] = state["queue"].pop(0) if state.get("queue") else None
    else:
        reply["txn"] = []
        for function, key, value in body["txn"]:
            if function == "append":
                state.setdefault(key, []).append(value)
            reply["txn"].append([function, key, value if function == "append" else list(state.get(key, []))])
    return reply


def execute(body: Body) -> str:
    with lock:
        if not is_read(body):
            if bug == "one-write" and os.fstat(log).st_size > 0:
                return json.dumps(error(14))
            os.write(log, json.dumps(body).encode() + b"\n")
            if bug != "no-fsync":
                os.fsync(log)
        return json.dumps(apply(state, body))


def address(text: str) -> tuple[str, int]:
    host, port = text.rsplit(":", 1)
    return host, int(port)


class Node(socketserver.StreamRequestHandler):
    upstream: Any = None

    def handle(self) -> None:
        for line in self.rfile:
            body = json.loads(line)
            reply = execute(body) if name == "n1" else json.dumps(self.follow(body))
            self.wfile.write(reply.encode() + b"\n")

    def follow(self, body: Body) -> Body:
        if bug == "ids-in-memory":
            return {"type": "generate_ok", "id": f"{name}-{next(local_ids)}"}
        if bug == "read-then-write" and not is_read(body):
            return self.read_then_write(body)
        reply = self.forward_with_retries(body) if bug == "retries" else self.forward(body)
        if reply.get("code") not in (0, 11):
            if bug == "stale-reads" and is_read(body):
                cache[json.dumps(body)] = reply
            return reply
        if bug == "timeout-is-failure":
            return error(11)
        return cache.get(json.dumps(body), reply)

    def forward_with_retries(self, body: Body) -> Body:
        """After an error, sends the recent writes again, because it does not track which of them arrived."""
        reply = self.forward(body)
        if not is_read(body) and reply.get("code") != 11:
            recent_writes.append(body)
        if reply.get("code") in (0, 11):
            must_resend.set()
        elif must_resend.is_set():
            must_resend.clear()
            for write in list(recent_writes):
                self.forward(write)
        return reply

    def read_then_write(self, body: Body) -> Body:
        old = self.forward({"type": "snapshot"}).get("value")
        if old is None:
            return error(11)
        new = copy.deepcopy(old)
        reply = apply(new, body)
        put = self.forward({"type": "put", "value": {key: value for key, value in new.items() if old.get(key) != value}})
        return put if put["type"] == "error" else reply

    def forward(self, body: Body) -> Body:
        timeout = None if bug == "blocks" else 0.7
        try:
            self.upstream = self.upstream or socket.create_connection(address(first), timeout).makefile("rwb")
        except OSError:
            return error(11)
        try:
            self.upstream.write(json.dumps(body).encode() + b"\n")
            self.upstream.flush()
            return dict(json.loads(self.upstream.readline()))
        except (OSError, ValueError):
            self.upstream = None
            return error(0)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


if (name, bug) == ("n2", "none") and "ANTITHESIS_SDK_LOCAL_OUTPUT" in os.environ:
    started = {"assert_type": "sometimes", "message": "n2 starts", "hit": True, "must_hit": True, "condition": True}
    with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "w") as output:
        json.dump({"antithesis_assert": started}, output)
if name == "n1":
    log = os.open(os.path.join(data, "log"), os.O_CREAT | os.O_APPEND | os.O_RDWR)
    with open(log, "rb", closefd=False) as file:
        written = file.read()
    for entry in written.split(b"\n")[:-1]:
        apply(state, json.loads(entry))
    os.ftruncate(log, written.rfind(b"\n") + 1)
    threading.Thread(target=Server(address(peer), Node).serve_forever, daemon=True).start()
Server(address(client), Node).serve_forever()
