"""A store whose only leader is n1: `server.py NAME ADDRESS LEADER FOLLOWERS CONDITIONS`.

Followers `reject` all requests, `redirect` all, or serve `stale` reads and redirect the writes. With `ignored` conditions, a
write replaces any value. A write's query is the version that it expects, where 0 stands for an absent key.
"""

import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

name, address, leader, followers, conditions = sys.argv[1:]
lock = threading.Lock()
entries: dict[str, tuple[int, str]] = {}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with lock:
            status, text, headers = self.respond(body)
        head = "".join(f"{key}: {value}\r\n" for key, value in headers.items())
        self.wfile.write(f"HTTP/1.1 {status} X\r\n{head}Content-Length: {len(text)}\r\n\r\n{text}".encode())

    do_PUT = do_GET

    def respond(self, body):
        key, _, expected = self.path.partition("?")
        is_read = self.command == "GET"
        if key == "/leader":
            return 200, "n1", {}
        if name != "n1" and followers == "reject":
            return 503, "not the leader", {}
        if name != "n1" and not (followers == "stale" and is_read):
            return 307, "", {"Location": f"http://{leader}{self.path}"}

        version, value = entries.get(key, (0, ""))
        if is_read:
            return (200, value, {"ETag": version}) if version else (404, "", {})
        if expected and int(expected) != version and conditions != "ignored":
            return 409, "", {}
        entries[key] = version + 1, body
        return 200, "", {}


class Server(ThreadingHTTPServer):
    request_queue_size = 256

    def server_bind(self):
        # The base class would look up the name of the host.
        self.socket.bind(self.server_address)


host, port = address.rsplit(":", 1)
Server((host, int(port)), Handler).serve_forever()
