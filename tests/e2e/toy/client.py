"""Passes Maelstrom's messages to one node of the toy store. It has no timeout of its own."""

import json
import socket
import sys
from typing import Any

host, port = sys.argv[1].rsplit(":", 1)
store: Any = None


def respond(body: dict[str, Any]) -> dict[str, Any]:
    global store
    if body["type"] == "init":
        return {"type": "init_ok"}
    try:
        store = store or socket.create_connection((host, int(port))).makefile("rw")
    except OSError:
        return {"type": "error", "code": 11, "text": "no connection"}
    try:
        print(json.dumps(body), file=store, flush=True)
        return dict(json.loads(store.readline()))
    except (OSError, ValueError):
        store = None
        return {"type": "error", "code": 13, "text": "connection lost"}


for line in sys.stdin:
    request = json.loads(line)
    number = request["body"].pop("msg_id")
    body = {**respond(request["body"]), "in_reply_to": number}
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
