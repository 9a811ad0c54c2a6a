"""n2 has the data, and n1 forwards requests to it. After a timeout, n1 takes the late reply for that of its next request."""

import select
import socket
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAME, CLIENT, PEER, PEERS, TOKEN = sys.argv[1:]
OWNER = dict(peer.split("=") for peer in PEERS.split(","))["n2"]
TIMEOUT = 1.0
# The owner's replies have one size, so that they are easy to tell apart.
REPLY = "HTTP/1.1 {} -\r\nContent-Length: 20\r\n\r\n{:20}"
REPLY_BYTES = len(REPLY.format(200, ""))

values: dict[str, str] = {}
lock = threading.Lock()
connections: list[socket.socket] = []


def parse_address(address: str) -> tuple[str, int]:
    host, port = address.rsplit(":", 1)
    return host, int(port)


def execute(method: str, key: str, value: str) -> tuple[int, str]:
    if method == "PUT":
        values[key] = value
    return (200, values[key]) if key in values else (404, "")


def forward(method: str, key: str, value: str) -> tuple[int, str]:
    if not connections:
        connections.append(socket.create_connection(parse_address(OWNER)))
    head = f"{method} /copy/{TOKEN}?{key} HTTP/1.1\r\nContent-Length: {len(value)}\r\n\r\n"
    connections[0].sendall((head + value).encode())
    if not select.select(connections, [], [], TIMEOUT)[0]:
        return 504, ""
    reply = connections[0].recv(REPLY_BYTES, socket.MSG_WAITALL).decode()
    return int(reply.split()[1]), reply[-20:].strip()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        value = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with lock:
            status, body = (execute if NAME == "n2" else forward)(self.command, self.path.split("?")[1], value)
        self.wfile.write(REPLY.format(status, body).encode())

    do_PUT = do_GET


threading.Thread(target=ThreadingHTTPServer(parse_address(PEER), Handler).serve_forever).start()
ThreadingHTTPServer(parse_address(CLIENT), Handler).serve_forever()
