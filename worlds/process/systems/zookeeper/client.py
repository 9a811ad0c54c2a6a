"""A client of ZooKeeper: `client.py HOST:PORT sync|local`. With `sync`, a sync precedes each read."""

import socket
import sys
import threading
from contextlib import suppress
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, KazooException, NodeExistsError, NoNodeError
from kazoo.handlers.threading import KazooTimeoutError
from protocol import (
    CONFLICT,
    INDETERMINATE,
    NO_SUCH_KEY,
    NOT_SUPPORTED,
    UNAVAILABLE,
    WRONG_VALUE,
    Body,
    Failed,
    serve,
)

# The beginning of the name of each znode in a listing.
ELEMENT = "element-"

address, reads = sys.argv[1:]
retry: Any = {"max_tries": -1, "delay": 0.05, "backoff": 1, "max_jitter": 0}
zookeeper = KazooClient(address, timeout=4, connection_retry=retry)
has_started = threading.Event()


def result(request: Any) -> Any:
    return request.get(timeout=0.9)


def server_mode() -> str:
    """Returns "leader", "follower" or "standalone"."""
    host, port = address.rsplit(":", 1)
    with suppress(OSError), socket.create_connection((host, int(port)), timeout=1) as server:
        server.sendall(b"srvr")
        for line in server.makefile():
            if line.startswith("Mode: "):
                return line.split()[1]
    raise Failed(UNAVAILABLE, "the server is not serving requests")


def read(path: str) -> tuple[int, int]:
    """Returns the value and the version of a register. A server handles the requests of a connection in order."""
    synced = zookeeper.sync_async(path) if reads == "sync" else None
    found = zookeeper.get_async(path)
    if synced:
        result(synced)
    value, stat = result(found)
    return int(value), stat.version


def write(path: str, value: bytes) -> None:
    try:
        result(zookeeper.set_async(path, value))
    except NoNodeError:
        try:
            result(zookeeper.create_async(path, value))
        except NodeExistsError:
            result(zookeeper.set_async(path, value))


def execute(kind: str, request: Body) -> Body | None:
    path = f"/{request.get('key')}"
    match kind:
        case "read":
            return {"value": read(path)[0]}
        case "write":
            write(path, str(request["value"]).encode())
        case "cas":
            value, version = read(path)
            if value != request["from"]:
                raise Failed(WRONG_VALUE, f"the value is {value}")
            result(zookeeper.set_async(path, str(request["to"]).encode(), version))
        case "add":
            result(zookeeper.create_async(f"/{ELEMENT}{request['element']}", b"0"))
        case "remove":
            with suppress(NoNodeError):
                result(zookeeper.delete_async(f"/{ELEMENT}{request['element']}"))
        case "list":
            # Unlike a sync, a write needs a quorum, so the read behind it is linearizable.
            write("/listed", b"0")
            names = result(zookeeper.get_children_async("/"))
            return {"value": [int(name.removeprefix(ELEMENT)) for name in names if name.startswith(ELEMENT)]}
        case "holds":
            names = [name for name in result(zookeeper.get_children_async("/")) if name != "zookeeper"]
            return {"value": [f"{name} {int(result(zookeeper.get_async('/' + name))[0])}" for name in names]}
        case _:
            raise Failed(NOT_SUPPORTED, kind)
    return None


def handle(kind: str, request: Body) -> Body | None:
    if kind in ("ready", "leader"):
        return {"leader": server_mode() != "follower"}
    if not has_started.is_set():
        has_started.set()
        zookeeper.start_async().wait(0.9)
    if not zookeeper.connected:
        # The driver would queue the request and send it later.
        raise Failed(UNAVAILABLE, "not connected")
    try:
        return execute(kind, request)
    except NoNodeError as error:
        raise Failed(NO_SUCH_KEY, "no such znode") from error
    except BadVersionError as error:
        raise Failed(CONFLICT, "the znode has changed") from error
    except (KazooException, KazooTimeoutError) as error:
        raise Failed(INDETERMINATE, error) from error


serve(handle)
