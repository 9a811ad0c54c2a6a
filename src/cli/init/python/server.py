"""A toy store. The node n1 keeps the data and syncs each write to a file; the others forward to it.

A request is a line: `read KEY`, `write KEY VALUE` or `cas KEY FROM TO`. The response is a line too: `ok`, `ok VALUE`,
`none` for a key without a value, `differs`, `refused` if nothing was done, or `unknown`.
"""

import os
import re
import socket
import socketserver
import sys
import threading

name, client, peer, first, data = sys.argv[1:]
lock = threading.Lock()
values = {}
log = None


def address(text):
    host, port = text.rsplit(":", 1)
    return host, int(port)


def write(key, value):
    try:
        os.write(log, f"{key} {value}\n".encode())
        os.fsync(log)
    except OSError:
        # The line may be lost, and a recovery would drop all later ones with it.
        os._exit(1)
    values[key] = value
    return "ok"


def execute(function, key, *rest):
    with lock:
        if function == "write":
            return write(key, rest[0])
        if key not in values:
            return "none"
        if function == "read":
            return f"ok {values[key]}"
        return write(key, rest[1]) if values[key] == rest[0] else "differs"


class Node(socketserver.StreamRequestHandler):
    def handle(self):
        upstream = None
        for line in self.rfile:
            if name == "n1":
                answer = execute(*line.decode().split())
            else:
                answer, upstream = forward(line, upstream)
            self.wfile.write(f"{answer}\n".encode())


def forward(line, upstream):
    try:
        upstream = upstream or socket.create_connection(address(first), timeout=0.7).makefile("rwb")
    except OSError:
        return "refused", None
    try:
        upstream.write(line)
        upstream.flush()
        answer = upstream.readline().decode().strip()
        return (answer, upstream) if answer else ("unknown", None)
    except OSError:
        return "unknown", None


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


if name == "n1":
    path = os.path.join(data, "log")
    log = os.open(path, os.O_CREAT | os.O_APPEND | os.O_WRONLY)
    with open(path, "rb") as file:
        # A power failure may damage the last line.
        intact = re.findall(rb"\A(?:[!-~]+ [!-~]+\n)*", file.read())[0]
    values = dict(line.split() for line in intact.decode().splitlines())
    os.ftruncate(log, len(intact))
    # Neither a new file nor what a killed process wrote is durable yet.
    os.fdatasync(log)
    os.fsync(os.open(data, os.O_RDONLY))
    threading.Thread(target=Server(address(peer), Node).serve_forever, daemon=True).start()
Server(address(client), Node).serve_forever()
