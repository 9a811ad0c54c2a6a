"""node.py MODE NAME DATA ARGUMENTS: starts the toy server, after the misbehavior that MODE names."""

import os
import runpy
import socket
import sys
import time
from pathlib import Path

mode, name, data = sys.argv[1:4]
marker = f"started-{name}"
is_restart = os.path.exists(marker)
open(marker, "w").close()


def record_count() -> int:
    return Path(data, "log").read_text().count("\n")


if mode == "slow-restart" and is_restart:
    time.sleep(16)
elif mode == "cannot-reopen" and is_restart:
    raise ValueError("torn record")
elif mode == "hangs-at-first" and not is_restart:
    # Only the write of the first requests is acknowledged.
    sync = os.fsync
    os.fsync = lambda file: time.sleep(3600) if record_count() > 1 else sync(file)  # type: ignore[assignment]
elif mode == "stale-restart" and is_restart:
    # The test's client misses a write once for each of these.
    for number in range(4):
        os.makedirs(f"stale/{number}")
elif mode == "stays-joined" and name == "n2" and not is_restart:
    host, port = os.environ["JOIN"].rsplit(":", 1)
    joined = socket.socket()
    while joined.connect_ex((host, int(port))):
        time.sleep(0.05)
elif mode == "spins" and os.fork() == 0:
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
    while True:
        pass

sys.argv = ["server.py", "register", "one-write" if mode == "spins" else "none", name, *sys.argv[4:], data]
runpy.run_path("server.py")
