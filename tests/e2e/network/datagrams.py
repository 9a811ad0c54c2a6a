"""A toy store that uses only UDP and host names. n1 keeps the data, and the other nodes forward to it.

`server none` is correct. `server cache` has a bug: if n1 does not respond to a read, it returns the last value it saw.
`client NODE` is the client of a node.
"""

import json
import socket
import sys
import uuid
from typing import Any

PORT = 7000
Body = dict[str, Any]


def call(host: str, body: Body, seconds: float) -> Body | None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(seconds)
        udp.sendto(json.dumps(body).encode(), (host, PORT))
        try:
            return json.loads(udp.recv(1000))
        except TimeoutError:
            return None


def execute(values: dict[str, int], body: Body) -> Body:
    if body["type"] == "write":
        values[body["key"]] = body["value"]
        return {"type": "write_ok"}
    if body["key"] in values:
        return {"type": "read_ok", "value": values[body["key"]]}
    return {"type": "error", "code": 20}


def server(bug: str) -> None:
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.bind(("", PORT))
    values: dict[str, int] = {}
    responses: dict[str, Body | None] = {}
    response: Body | None
    while True:
        packet, sender = udp.recvfrom(1000)
        body = json.loads(packet)
        if socket.gethostname() == "n1":
            # A datagram may arrive twice.
            response = responses[body["id"]] = responses.get(body["id"]) or execute(values, body)
        else:
            response = call("n1", body, 0.1)
            if response and response["type"] == "read_ok":
                values[body["key"]] = response["value"]
            if not response and bug == "cache" and body["type"] == "read":
                response = execute(values, body)
        udp.sendto(json.dumps(response).encode(), sender)


def client(node: str) -> None:
    for line in sys.stdin:
        request = json.loads(line)
        body = {**request["body"], "id": uuid.uuid4().hex}
        response = {"type": "init_ok"} if body["type"] == "init" else call(node, body, 0.8)
        response = {**(response or {"type": "error", "code": 0}), "in_reply_to": body["msg_id"]}
        print(json.dumps({"src": request["dest"], "dest": request["src"], "body": response}), flush=True)


def ready(node: str) -> None:
    sys.exit(call(node, {"type": "read", "key": "none", "id": uuid.uuid4().hex}, 0.5) is None)


{"server": server, "client": client, "ready": ready}[sys.argv[1]](sys.argv[2])
