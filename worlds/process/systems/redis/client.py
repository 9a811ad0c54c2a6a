"""A set in Redis, as Maelstrom's messages. The sentinel of the node says which server is the primary."""

import json
import socket
import sys

sentinel, peers, direct = sys.argv[1:4]
replicas = sys.argv[4] if len(sys.argv) > 4 else None
# The primary is known by the address at which other nodes find it. Clients do not go through the links between nodes.
addresses = dict(zip(*([pair.split("=")[1] for pair in pairs.split(",")] for pairs in (peers, direct))))
connections = {}


class Refused(Exception):
    """Nothing was done."""


def reply(stream):
    line = stream.readline()
    if not line.endswith(b"\r\n"):
        raise OSError("the connection was lost")
    kind, rest = line[:1], line[1:-2]
    if kind == b"-":
        # These are checked before a command runs. Of anything else nobody knows.
        refused = rest.startswith((b"READONLY", b"NOREPLICAS", b"LOADING"))
        raise (Refused if refused else OSError)(rest.decode())
    if kind == b"$":
        return None if rest == b"-1" else stream.read(int(rest) + 2)[:-2].decode()
    if kind == b"*":
        return None if rest == b"-1" else [reply(stream) for _ in range(int(rest))]
    return rest.decode()


def call(address, *words):
    if address not in connections:
        host, port = address.rsplit(":", 1)
        try:
            connections[address] = socket.create_connection((host, int(port)), timeout=0.8).makefile("rwb")
        except OSError as error:
            raise Refused(f"{address}: {error}") from error
    try:
        stream = connections[address]
        stream.write(f"*{len(words)}\r\n".encode())
        for word in map(str, words):
            stream.write(f"${len(word)}\r\n{word}\r\n".encode())
        stream.flush()
        return reply(stream)
    except OSError:
        del connections[address]
        raise


def primary():
    try:
        found = call(sentinel, "sentinel", "get-master-addr-by-name", "m")
    except OSError as error:
        raise Refused(f"the sentinel says nothing: {error}") from error
    return addresses[":".join(found)]


def answer(body):
    kind = body["type"]
    if kind == "init":
        return {"type": "init_ok"}
    address = primary()
    if kind == "read":
        elements = [int(element) for element in call(address, "smembers", "set")]
        if replicas:
            # What was read is replicated if a later write is.
            call(address, "incr", "reads")
            replicated(address)
        return {"type": "read_ok", "value": elements}
    call(address, "sadd", "set", body["element"])
    if replicas:
        replicated(address)
    return {"type": "add_ok"}


def replicated(address):
    if int(call(address, "wait", replicas, 500)) < int(replicas):
        raise OSError("too few replicas have it")


for line in sys.stdin:
    request = json.loads(line)
    try:
        body = answer(request["body"])
    except Refused as error:
        body = {"type": "error", "code": 11, "text": str(error)}
    except OSError as error:
        body = {"type": "error", "code": 0, "text": str(error)}
    body["in_reply_to"] = request["body"]["msg_id"]
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
