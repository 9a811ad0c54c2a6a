"""A client of one node of the store in store.toml."""

import json
import socket
import sys

host, port = sys.argv[1].rsplit(":", 1)


def handle(kind: str, element: object) -> dict[str, object]:
    if kind == "init":
        return {"type": "init_ok"}
    try:
        with socket.create_connection((host, int(port)), timeout=3) as server:
            server.sendall(f"{kind} {element}\n".encode())
            line = server.makefile().readline()
    except OSError:
        line = ""
    if not line.endswith("\n") or line == "rejected\n":
        return {"type": "error", "code": 11 if line == "rejected\n" else 13, "text": line}
    numbers = [int(word) for word in line.split()[1:]]
    return {"type": f"{kind}_ok", "value": numbers, "leader": numbers == [1]}


for message in map(json.loads, sys.stdin):
    request = message["body"]
    body = {**handle(request["type"], request.get("element", "")), "in_reply_to": request["msg_id"]}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)
