"""A register on one node, whose log is synced only in the mode `synced`. A thread dies at each start."""

import os
import socket
import sys
import threading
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
    while True:
        with server.accept()[0] as link, suppress(OSError, ValueError):
            key, *value = link.makefile().readline().split()
            if value:
                print(key, *value, file=journal)
                values[key] = value[0]
                if mode == "synced":
                    os.fsync(journal.fileno())
            link.sendall(values.get(key, "none").encode() + b"\n")
