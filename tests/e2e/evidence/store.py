"""A register on one node, whose log is synced only in the mode `synced`. A thread dies at each start.

In the mode `late`, a restarted node has no data and no leader until two seconds after its first request for a key.
"""

import os
import socket
import sys
import threading
import time
from contextlib import suppress

host, port, data, mode, password = sys.argv[1:]


def compact():
    raise KeyError(f"no index for {password}")


thread = threading.Thread(target=compact)
thread.start()
thread.join()

with open(f"{data}/journal", "a+", buffering=1) as journal, socket.create_server((host, int(port))) as server:
    os.fsync(journal.fileno())
    journal.seek(0)
    values = dict(line.split() for line in journal)
    replay_at = float("inf") if mode == "late" and values else 0
    while True:
        with server.accept()[0] as link, suppress(OSError, ValueError):
            key, *value = link.makefile().readline().split()
            if key != "leader":
                replay_at = min(replay_at, time.monotonic() + 2)
            if value:
                print(key, *value, file=journal)
                values[key] = value[0]
                if mode == "synced":
                    os.fsync(journal.fileno())
            visible = {**values, "leader": "n1"} if time.monotonic() > replay_at else {}
            link.sendall(visible.get(key, "none").encode() + b"\n")
