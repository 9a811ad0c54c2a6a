"""A store whose history is always right, and whose status has a planted bug: `server.py NAME ADDRESS DATA BUG`.

The nodes share one log in a file, so no fault can make them disagree. n1 is the leader.
BUG can also be conventions of correct stores, joined by `+`, or a source of observations that is blind: `SOURCE.WAY[.NODE]`.
"""

import json
import os
import sys
import threading
import time
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer

name, address, data, bug = sys.argv[1:]
log = Path(data).parents[1] / "shared.log"
log.touch()
removed = log.with_name("removed")
removed.mkdir(exist_ok=True)
with open(Path(data) / "starts", "a") as file:
    file.write("x")
starts = (Path(data) / "starts").stat().st_size
lock = threading.Lock()
cached: tuple[float, dict[str, object]] = (0.0, {})
conventions = bug.split("+")
last_applied: list[str] = []
first_responses: dict[str, tuple[int, str]] = {}


def entries():
    # The last line is empty, or still being written.
    return log.read_text().split("\n")[:-1]


def current_status():
    applied = entries()
    if bug == "stuck" and name == "n3":
        applied = applied[:10]
    # Both of these end by themselves, as if a snapshot or an election had repaired the node.
    is_faulty = name == "n2" and 10 < len(applied) < 120
    digest = zlib.crc32(" ".join(applied).encode()) + (bug == "diverged" and is_faulty)
    leads = name == "n1" or bug == "two-leaders" and is_faulty

    status = {"role": "leader" if leads else "follower", "term": 1, "applied": len(applied), "digest": digest}
    if bug == "no-terms":
        del status["term"]
    return status


def status_under_conventions() -> dict[str, object]:
    """The leader changes every second. The deposed one is cut off for a moment, and applies nothing."""
    global last_applied
    now = time.time() % 86_400
    epoch, is_early = int(now), now % 1 < 0.4
    is_deposed = is_early and name == f"n{(epoch - 1) % 3 + 1}"
    leader = name if is_deposed else f"n{epoch % 3 + 1}"

    is_behind = is_early and "lagging-term" in conventions or is_deposed and "last-known-leader" not in conventions
    term = (epoch - is_behind) // (3 if "several-leaders" in conventions else 1)
    if not is_deposed:
        last_applied = entries()
    applied = last_applied
    if "late-digest" in conventions and not is_deposed:
        time.sleep(0.03)
        applied = entries()

    numbers = {"term": term, "applied": len(last_applied) - ("minus-one" in conventions)}
    role = {"role": "leader" if leader == name else "follower"}
    return {
        **({"leader": leader} if "last-known-leader" in conventions else role),
        **{key: float(number) if "floats" in conventions else number for key, number in numbers.items()},
        "digest": zlib.crc32(" ".join(applied).encode()),
    }


def observe(source: str, code: int, text: str) -> tuple[int, str]:
    """Returns the response, or what a blind source returns in its place."""
    blind, _, rest = bug.partition(".")
    way, _, node = rest.partition(".")
    if blind != source or node not in ("", name):
        return code, text
    if way == "silent" or way == "stopping" and len(entries()) > 12:
        time.sleep(600)
    first = first_responses.setdefault(source, (code, text))
    garbage = (299 if source == "reads" else 200, "<?>")
    return {"empty": (200, ""), "garbage": garbage, "constant": first}.get(way, (code, text))


def status():
    global cached
    with lock:
        if conventions[0] == "elections":
            return status_under_conventions()
        if bug != "lagging" or time.monotonic() > cached[0]:
            cached = (time.monotonic() + 0.2 * int(name[1]), current_status())
        return cached[1]


def values():
    return dict(entry.split("=") for entry in entries())


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        if self.path == "/status":
            self.respond(*observe("status", 200, json.dumps(status())))
        elif self.path == "/dump":
            is_damaged = bug == "damaged-by-restart" and starts == 2
            self.respond(*observe("dump", 200, json.dumps(values() | ({"damage": name} if is_damaged else {}))))
        elif self.path == "/members":
            members = [node for node in ("n1", "n2", "n3") if not (removed / node).exists()]
            self.respond(*observe("members", 200, json.dumps(members)))
        else:
            value = values().get(self.path)
            self.respond(*observe("reads", 200 if value else 404, value or ""))

    def do_POST(self):
        _, action, node = self.path.split("/")
        if action == "remove":
            (removed / node).touch()
        else:
            (removed / node).unlink(missing_ok=True)
        self.respond(200, "")

    def do_PUT(self):
        value = self.rfile.read(int(self.headers["Content-Length"]))
        # A killed connection leaves a request without its body.
        if not value:
            return
        descriptor = os.open(log, os.O_WRONLY | os.O_APPEND)
        os.write(descriptor, self.path.encode() + b"=" + value + b"\n")
        os.close(descriptor)
        self.respond(200, "")

    def respond(self, code, text):
        self.wfile.write(f"HTTP/1.1 {code} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())


class Server(ThreadingHTTPServer):
    request_queue_size = 256

    def server_bind(self):
        # The base class would look up the name of the host.
        TCPServer.server_bind(self)


host, port = address.rsplit(":", 1)
Server((host, int(port)), Handler).serve_forever()
