"""A store whose history is always right, and whose status has a planted bug: `server.py NAME ADDRESS DATA BUG`.

The nodes share one log in a file, so no fault can make them disagree. n1 is the leader.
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
with open(Path(data) / "starts", "a") as file:
    file.write("x")
starts = (Path(data) / "starts").stat().st_size
lock = threading.Lock()
cached: tuple[float, dict[str, object]] = (0.0, {})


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


def status():
    global cached
    with lock:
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
            self.respond(200, json.dumps(status()))
        elif self.path == "/dump":
            is_damaged = bug == "damaged-by-restart" and starts == 2
            self.respond(200, json.dumps(values() | ({"damage": name} if is_damaged else {})))
        else:
            value = values().get(self.path)
            self.respond(200 if value else 404, value or "")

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
