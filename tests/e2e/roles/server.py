"""A node of the store in store.toml: `server.py HOW HOST:PORT DATA`."""

import os
import socketserver
import sys
from pathlib import Path

how, address, data = sys.argv[1:]
db = Path(data, "db")
if how != "registry":
    assert os.getuid() != 0 and os.environ["REGISTRY"]
    assert (db / "role").exists() == (how == "restart"), f"{how} is the wrong command"
    print(how, Path(data, "identity").read_text(), flush=True)
    if how != "restart":
        (db / "role").write_text(how)
    elif os.environ["MODE"] == "forgetful" and (db / "set").exists():
        (db / "set").write_text("")


def respond(kind: str, element: str = "") -> str:
    is_leader = (db / "role").read_text() == "bootstrap"
    if kind in ("ready", "leader"):
        return f"ok {int(is_leader)}"
    if kind == "setup" and is_leader:
        (db / "set").touch()
    if not (db / "set").exists():
        return "rejected"
    if kind == "add":
        with (db / "set").open("a") as file:
            file.write(f" {element}")
    return f"ok {(db / 'set').read_text() if kind == 'read' else ''}"


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        if words := self.rfile.readline().decode().split():
            self.wfile.write(f"{respond(*words)}\n".encode())


host, port = address.rsplit(":", 1)
socketserver.TCPServer.allow_reuse_address = True
socketserver.TCPServer.request_queue_size = 64
socketserver.TCPServer((host, int(port)), Handler).serve_forever()
