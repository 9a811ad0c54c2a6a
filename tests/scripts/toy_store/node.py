"""A node that only shows its clients that it is up."""

import contextlib
import itertools
import signal
import socket
import sys
from pathlib import Path

address, data, bug_file = sys.argv[1:]
bugs = Path(bug_file).read_text().split()

started = Path(data, "started")
if started.exists() and "no-restart" in bugs:
    sys.exit("cannot open the log")
started.touch()
if "exit-after-pause" in bugs and Path(data).parent.name == "n2":
    signal.signal(signal.SIGCONT, lambda *_: sys.exit("fatal: the lease has expired"))

host, port = address.rsplit(":", 1)
server = socket.create_server((host, int(port)), backlog=128)
for served in itertools.count():
    if served == 30:
        print("busy", flush=True)
    with server.accept()[0] as link, contextlib.suppress(OSError):
        link.sendall(b"+")
