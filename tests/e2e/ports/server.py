"""A register store that binds its port only once the file `go` exists. With `probe` or `client`, a client of it."""

import json
import socket
import socketserver
import sys
import time
from pathlib import Path

role, host, port = sys.argv[1:]
values: dict[str, str] = {}


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            Path("served").touch()
            key, *value = line.decode().split()
            if value:
                values[key] = value[0]
            self.wfile.write(f"ok {values.get(key, 'none')}\n".encode())


def send_request() -> None:
    with socket.create_connection((host, int(port))) as connection:
        connection.sendall(b"key\n")


if role == "probe":
    send_request()
elif role == "client":
    for text in sys.stdin:
        message = json.loads(text)
        body = {"type": message["body"]["type"] + "_ok", "in_reply_to": message["body"]["msg_id"]}
        if body["type"] != "init_ok":
            send_request()
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)
else:
    Path("address").write_text(f"{host}:{port}")
    while not Path("go").exists():
        time.sleep(0.01)
    server = socketserver.ThreadingTCPServer((host, int(port)), Handler, bind_and_activate=False)
    server.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    server.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    server.server_bind()
    server.server_activate()
    server.serve_forever()
