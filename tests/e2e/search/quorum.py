"""A register store without a leader (Attiya, Bar-Noy and Dolev), with an optional planted bug."""

import json
import os
import queue
import socket
import socketserver
import sys
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from typing import Any

Body = dict[str, Any]

bug, client, peer, others, data = sys.argv[1:]
peers = others.split(",")
lock = threading.Lock()
versions: dict[str, list[Any]] = {}
pools = {node: ThreadPoolExecutor(4) for node in peers}
links = threading.local()


def address(text: str) -> tuple[str, int]:
    host, port = text.rsplit(":", 1)
    return host, int(port)


def replica(body: Body) -> list[Any]:
    """Keeps the newer version, a list of a counter, a unique tie-breaker and the value, and returns it."""
    with lock:
        known = versions.get(body["key"], [0, "", None])
        if body["version"][:2] > known[:2]:
            os.write(log, json.dumps(body).encode() + b"\n")
            os.fsync(log)
            known = versions[body["key"]] = body["version"]
        return known


def send(node: str, body: Body, replies: queue.Queue[Any], done: threading.Event) -> None:
    if done.is_set():
        return
    try:
        if not getattr(links, "link", None):
            links.link = socket.create_connection(address(node), 0.4).makefile("rwb")
        links.link.write(json.dumps(body).encode() + b"\n")
        links.link.flush()
        replies.put(json.loads(links.link.readline()))
    except (OSError, ValueError):
        links.link = None


def newest_of_majority(key: str, version: list[Any]) -> list[Any]:
    body, done = {"type": "replica", "key": key, "version": version}, threading.Event()
    replies: queue.Queue[Any] = queue.Queue()
    own = replica(body)
    for node in peers:
        pools[node].submit(send, node, body, replies, done)
    try:
        return max([own, *(replies.get(timeout=0.4) for _ in range((len(peers) + 1) // 2))], key=lambda one: one[:2])
    finally:
        done.set()


def coordinate(body: Body) -> Body:
    key = str(body["key"])
    try:
        newest = newest_of_majority(key, [0, "", None])
        if body["type"] == "write":
            newest_of_majority(key, [newest[0] + 1, uuid.uuid4().hex, body["value"]])
            return {"type": "write_ok"}
        if bug != "no-read-repair":
            newest_of_majority(key, newest)
    except queue.Empty:
        return {"type": "error", "code": 0, "text": "no majority"}
    return {"type": "read_ok", "value": newest[2]} if newest[0] else {"type": "error", "code": 20, "text": "no key"}


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            body = json.loads(line)
            reply = replica(body) if body["type"] == "replica" else coordinate(body)
            self.wfile.write(json.dumps(reply).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Connections break all the time."""


log = os.open(os.path.join(data, "log"), os.O_CREAT | os.O_APPEND | os.O_RDWR)
os.fsync(os.open(data, os.O_RDONLY))
valid = 0
with open(log, "rb", closefd=False) as file:
    for line in file:
        try:
            record = json.loads(line if line.endswith(b"\n") else b"torn")
        except ValueError:
            break
        valid += len(line)
        versions[record["key"]] = record["version"]
os.ftruncate(log, valid)
os.fsync(log)
threading.Thread(target=Server(address(peer), Handler).serve_forever, daemon=True).start()
Server(address(client), Handler).serve_forever()
