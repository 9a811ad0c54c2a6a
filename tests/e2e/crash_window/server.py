"""A durable set with a write-ahead log and snapshots.

With the bug `early-delete`, it deletes the log just before it renames the new snapshot into place. A crash between
these two system calls loses acknowledged elements.
"""

import json
import os
import socket
import sys
import threading

SNAPSHOT_EVERY = 20

bug, address, data = sys.argv[1:]
os.chdir(data)
lock = threading.Lock()
logged = 0


def lines(name: str) -> list[object]:
    """Returns the complete lines of a file."""
    if not os.path.exists(name):
        return []
    with open(name) as file:
        return [json.loads(line) for line in file if line.endswith("\n")]


def sync_directory() -> None:
    directory = os.open(".", os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


def take_snapshot() -> int:
    """Replaces the snapshot, and returns a new, empty log."""
    with open("snapshot.tmp", "w") as file:
        file.writelines(json.dumps(element) + "\n" for element in elements)
        file.flush()
        os.fsync(file.fileno())
    has_log = os.path.exists("log")
    if has_log and bug == "early-delete":
        os.unlink("log")
    os.rename("snapshot.tmp", "snapshot")
    sync_directory()
    if has_log and bug != "early-delete":
        os.unlink("log")
    new = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    sync_directory()
    return new


def respond(request: dict[str, object]) -> dict[str, object]:
    global log, logged
    if request["type"] == "read":
        return {"type": "read_ok", "value": elements}
    os.write(log, json.dumps(request["element"]).encode() + b"\n")
    os.fdatasync(log)
    elements.append(request["element"])
    logged += 1
    if logged % SNAPSHOT_EVERY == 0:
        os.close(log)
        log = take_snapshot()
    return {"type": "add_ok"}


def serve(connection: socket.socket) -> None:
    with connection, connection.makefile("r") as requests:
        for line in requests:
            with lock:
                response = json.dumps(respond(json.loads(line)))
            connection.sendall(response.encode() + b"\n")


elements = list(dict.fromkeys(lines("snapshot") + lines("log")))
log = take_snapshot()
print(f"recovered {len(elements)} elements", flush=True)
host, port = address.rsplit(":", 1)
server = socket.create_server((host, int(port)))
while True:
    threading.Thread(target=serve, args=(server.accept()[0],), daemon=True).start()
