"""A store of one node that syncs every write: `server.py ADDRESS DIRECTORY FLAW`.

The flaw shows after a restart. The node then `crashes`, is `never-ready`, has an `unreadable` key, or is `slow` to return that
key. It `forgets` its data, or `replays` it only after it has served some reads and rejected the writes between them.
"""

import json
import os
import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

address, directory, flaw = sys.argv[1:]
log_path = Path(directory, "log")
if not log_path.exists():
    flaw = "none"
if flaw == "crashes":
    raise ValueError("the log has a bad header")
if flaw == "never-ready":
    threading.Event().wait()

lock = threading.Lock()
log = log_path.open("a+")
log.seek(0)
entries: dict[str, str] = {} if flaw == "forgets" else dict(json.loads(line) for line in log)
os.fsync(os.open(directory, os.O_RDONLY))

damaged_key = max(entries, default=None)
errors_left = {"unreadable": sys.maxsize, "slow": 3}.get(flaw, 0)
reads_before_replay = 40 if flaw == "replays" else 0


def read(key: str) -> tuple[int, str]:
    global errors_left, reads_before_replay
    if reads_before_replay:
        reads_before_replay -= 1
        return 404, ""
    if key == damaged_key and errors_left:
        errors_left -= 1
        return 500, "checksum mismatch"
    return (200, entries[key]) if key in entries else (404, "")


def write(key: str, value: str) -> tuple[int, str]:
    global reads_before_replay
    if reads_before_replay:
        reads_before_replay -= 1
        return 503, "replaying"
    print(json.dumps([key, value]), file=log, flush=True)
    os.fsync(log.fileno())
    entries[key] = value
    return 200, ""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with lock:
            status, text = read(self.path) if self.command == "GET" else write(self.path, body)
        self.wfile.write(f"HTTP/1.1 {status} X\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())

    do_PUT = do_GET


class Server(ThreadingHTTPServer):
    request_queue_size = 256

    def server_bind(self) -> None:
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        # The base class would look up the name of the host.
        self.socket.bind(self.server_address)


host, port = address.rsplit(":", 1)
Server((host, int(port)), Handler).serve_forever()
