"""A store in which each node has its own data: server.py MODE NAME HOST:PORT DATA. It is correct unless MODE says so."""

import itertools
import json
import mmap
import os
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

mode, name, address, data = sys.argv[1:]
shared = Path.cwd()
os.chdir(data)
lock = threading.Lock()
requests = itertools.count(1)
# The time from which each element or message is visible.
visible: dict[int, float] = {}


def sleep_and_check():
    while True:
        began = time.monotonic()
        time.sleep(0.1)
        if time.monotonic() - began < 0.099:
            os._exit(9)


def elect():
    """Takes over once the leader has been silent for five seconds."""
    leader = shared / "leader"
    while True:
        if leader.read_text() == name:
            leader.touch()
        elif time.time() - leader.stat().st_mtime > 5:
            leader.write_text(name)
        time.sleep(0.1)


def write_assertion(message, condition):
    """Truncates the file as the SDKs for Go and Rust do, and waits until the next process would get a new one."""
    path = Path(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"])
    event = {"assert_type": "always", "message": message, "hit": True, "must_hit": True, "condition": condition}
    path.write_text(json.dumps({"antithesis_assert": event}))
    while path.exists():
        time.sleep(0.01)


def take(kind):
    turn, now = next(requests), time.time()
    value = next((value for value, since in visible.items() if since <= now), None)
    if value is None or turn % 10 in (1, 2, 3):
        return {"value": None}
    if kind == "dequeue" and turn % 10 != 4:
        del visible[value]
    else:
        visible[value] = now + 2
    if turn % 10 == 4:
        # The message is delivered again after its visibility timeout.
        return {"type": "error", "code": 11 if kind == "dequeue" else 13, "text": "the connection broke"}
    return {"value": value}


def handle(body):
    kind = body["type"]
    if mode == "elects" and (shared / "leader").read_text() != name:
        return {"type": "error", "code": 11, "text": "not the leader"}
    if kind == "generate":
        return {"id": f"{name}-{os.getpid()}-{next(requests)}"}
    if kind in ("dequeue", "receive"):
        return take(kind)
    if kind == "ack":
        visible.pop(body["value"], None)
    elif kind == "read":
        elements = [element for element, since in visible.items() if since <= time.time()]
        return {"value": {"set": elements, "counter": len(elements)}[body["workload"]]}
    elif mode != "lossy" or next(writes) != 1:
        value = body.get("element", body.get("value", len(visible)))
        if mode == "mapped":
            slots[len(visible)] = value
            if len(visible) % 10 == 9:
                Path("tick").write_text("x")
        visible[value] = time.time() + (4 if mode == "stale" else 0)
    return {}


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            body = json.loads(line)
            with lock:
                reply = {"type": f"{body['type']}_ok", **handle(body)}
            self.wfile.write(json.dumps(reply).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


writes = itertools.count()
if mode == "mapped":
    file = os.open("slots", os.O_RDWR | os.O_CREAT)
    os.ftruncate(file, 1 << 16)
    slots = memoryview(mmap.mmap(file, 1 << 16)).cast("q")
    visible = dict.fromkeys(itertools.takewhile(bool, slots), 0)
elif mode == "socket":
    admin = socket.socket(socket.AF_UNIX)
    admin.bind("admin.sock")
    admin.listen(100)
    Path("pid").write_text(str(os.getpid()))
elif mode == "asserts":
    write_assertion("the first process is right", False)
    write_assertion("the second process is right", True)
elif mode in ("sleeps", "elects"):
    threading.Thread(target=sleep_and_check if mode == "sleeps" else elect, daemon=True).start()
host, port = address.rsplit(":", 1)
Server((host, int(port)), Handler).serve_forever()
