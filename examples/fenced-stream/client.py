"""Passes each of Tribunal's requests on to the server."""

import json
import socket
import sys
from typing import Any

host, port = sys.argv[1].rsplit(":", 1)


def execute(request: dict[str, Any]) -> dict[str, Any]:
    if request["type"] == "init":
        return {"type": "init_ok"}
    try:
        connection = socket.create_connection((host, int(port)), timeout=0.4)
    except OSError as error:
        return {"type": "error", "code": 11, "text": str(error)}  # Nothing was sent.
    try:
        with connection, connection.makefile("rw") as server:
            print(json.dumps(request), file=server, flush=True)
            return {"type": request["type"] + "_ok", **json.loads(server.readline())}
    except (OSError, ValueError) as error:
        return {"type": "error", "code": 0, "text": str(error)}  # The outcome is unknown.


for line in sys.stdin:
    message = json.loads(line)
    body = {**execute(message["body"]), "in_reply_to": message["body"]["msg_id"]}
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)
