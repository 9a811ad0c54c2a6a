"""Logs in memory, with one consumer group: `server.py HOST:PORT BUG`. A bug affects the first message of each key."""

import json
import socketserver
import sys
import threading
from collections import defaultdict
from typing import Any

host, port = sys.argv[1].rsplit(":", 1)
bug = sys.argv[2]
lock = threading.Lock()
logs: dict[str, dict[int, int]] = defaultdict(dict)
sent: dict[str, int] = defaultdict(int)
group: dict[str, int] = defaultdict(int)


def send(key: str, message: int) -> int:
    sent[key] += 1
    # Offsets may have gaps.
    offset = 10 * sent[key]
    active = bug if sent[key] == 1 else "none"
    if active == "reuses-offset":
        offset += 10
    if active == "duplicates":
        logs[key][offset + 1] = message
    if active != "loses":
        logs[key][offset] = message
    return offset


def read(key: str, start: int) -> list[tuple[int, int]]:
    return sorted(pair for pair in logs[key].items() if pair[0] >= start)[:5]


def consume(key: str) -> list[tuple[int, int]]:
    pairs = read(key, max(group[key], 11 if bug == "group-skips" else 0))
    if pairs:
        group[key] = pairs[-1][0] + 1
    return pairs


def respond(request: dict[str, Any]) -> dict[str, Any]:
    if request["type"] == "send":
        return {"offset": send(request["key"], request["msg"])}
    if request["type"] == "poll":
        return {"msgs": {key: read(key, start) for key, start in request["offsets"].items()}}
    return {"msgs": {key: consume(key) for key in request["keys"]}}


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            request = json.loads(line)
            with lock:
                response = {"type": request["type"] + "_ok", **respond(request)}
            self.wfile.write(json.dumps(response).encode() + b"\n")


socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((host, int(port)), Handler).serve_forever()
