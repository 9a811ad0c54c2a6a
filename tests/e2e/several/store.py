"""A store on one node, with the bugs that its last argument names."""

import os
import socket
import sys
from contextlib import suppress
from pathlib import Path

host, port, data, bugs = sys.argv[1:]
is_restart = Path(data, "journal").exists()
if is_restart and "cannot-restart" in bugs:
    sys.exit("fatal: cannot open the journal")

with open(f"{data}/journal", "a+", buffering=1) as journal, socket.create_server((host, int(port))) as server:
    journal.seek(0)
    values = dict(line.split() for line in journal)
    writes = 0
    while True:
        with server.accept()[0] as link, suppress(OSError, ValueError):
            key, *value = link.makefile().readline().split()
            if value:
                writes += 1
                if writes == 12 and "crashes" in bugs:
                    print("fatal: bad index" if is_restart else "fatal: table is full", flush=True)
                    os._exit(1)
                if writes < 6 or "drops-writes" not in bugs:
                    print(key, *value, file=journal)
                    values[key] = value[0]
            link.sendall(values.get(key, "0" if value else "none").encode() + b"\n")
