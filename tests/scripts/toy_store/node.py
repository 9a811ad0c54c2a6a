"""A node that only shows its clients that it is up."""

import contextlib
import itertools
import signal
import socket
import sys
from pathlib import Path

address, data, bug_file = sys.argv[1:]
bugs = Path(bug_file).read_text().split()

# A run restarts a crashed node, so the two crashes are independent only on different nodes.
is_second = Path(data).parent.name == "n2"
started = Path(data, "started")
if started.exists() and "no-restart" in bugs and not is_second:
    sys.exit("cannot open the log")
started.touch()
if "exit-after-pause" in bugs and is_second:
    signal.signal(signal.SIGCONT, lambda *_: sys.exit("fatal: the lease has expired"))

host, port = address.rsplit(":", 1)
server = socket.create_server((host, int(port)), backlog=128)
for served in itertools.count():
    if served == 30:
        print("busy", flush=True)
    with server.accept()[0] as link, contextlib.suppress(OSError):
        link.sendall(b"+")
