"""Registers in ZooKeeper, as Maelstrom's messages: each is a node of its tree.

`client.py HOST:PORT sync` reads after a `sync`, `local` reads what the server has, and `holds` prints all that it has.
"""

import json
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, KazooException, NodeExistsError, NoNodeError

server, mode = sys.argv[1:]
forever = {"max_tries": -1, "delay": 0.05, "backoff": 1, "max_jitter": 0}
zookeeper = KazooClient(server, timeout=4, connection_retry=forever)


class Refused(Exception):
    """Nothing was done."""


def result(request):
    return request.get(timeout=0.9)


def read(path):
    """What a register holds, and the version of that. A node answers requests of one connection in their order."""
    synced = zookeeper.sync_async(path) if mode == "sync" else None
    found = zookeeper.get_async(path)
    if synced:
        result(synced)
    value, stat = result(found)
    return int(value), stat.version


def write(path, value):
    while True:
        try:
            return result(zookeeper.set_async(path, value))
        except NoNodeError:
            pass
        try:
            return result(zookeeper.create_async(path, value))
        except NodeExistsError:
            pass


def answer(body):
    kind = body["type"]
    if kind == "init":
        return {"type": "init_ok"}
    if not zookeeper.connected:
        # It would keep the request and send it later.
        raise Refused("not connected")
    path = f"/{body['key']}"
    try:
        if kind == "read":
            return {"type": "read_ok", "value": read(path)[0]}
        if kind == "write":
            write(path, str(body["value"]).encode())
            return {"type": "write_ok"}
        held, version = read(path)
        if held != body["from"]:
            return {"type": "error", "code": 22, "text": f"it is {held}"}
        result(zookeeper.set_async(path, str(body["to"]).encode(), version))
        return {"type": "cas_ok"}
    except NoNodeError:
        return {"type": "error", "code": 20, "text": "it was never written"}
    except BadVersionError:
        return {"type": "error", "code": 22, "text": "somebody else was faster"}


if mode == "holds":
    zookeeper.start()
    for name in zookeeper.get_children("/"):
        if name != "zookeeper":
            print(name, zookeeper.get(f"/{name}")[0].decode())
    sys.exit()

zookeeper.start_async()
for line in sys.stdin:
    request = json.loads(line)
    try:
        body = answer(request["body"])
    except Refused as error:
        body = {"type": "error", "code": 11, "text": str(error)}
    except (KazooException, zookeeper.handler.timeout_exception) as error:
        body = {"type": "error", "code": 0, "text": repr(error)}
    body["in_reply_to"] = request["body"]["msg_id"]
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
