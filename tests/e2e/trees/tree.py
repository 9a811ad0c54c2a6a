"""A node that is a tree of processes, none of which stays in the process group of its command.

Usage: tree.py DIRECTORY NAME [ADDRESS]

The command exits at once. It leaves the daemon NAME, which listens at ADDRESS, owns shared memory and has a worker.
Each process serves the Unix socket DIRECTORY/ITS_NAME. For every line, it responds with time(), the wall clock, the
monotonic clock, and the number of times that it was continued. The line `fork CHILD` forks another such process.
"""

import ctypes
import os
import signal
import socket
import sys
import threading
import time

libc = ctypes.CDLL(None)
libc.time.restype = ctypes.c_long
continued = 0


def count(*_: object) -> None:
    global continued
    continued += 1


def fork(name: str) -> None:
    if os.fork() == 0:
        os.setsid()
        serve(name)


def serve(name: str) -> None:
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(f"{name}.new")
    listener.listen(64)
    os.rename(f"{name}.new", name)
    while True:
        connection = listener.accept()[0]
        words = connection.recv(100).decode().split()
        if words[:1] == ["fork"] and os.fork() == 0:
            connection.close()
            listener.close()
            os.setsid()
            serve(words[1])
        try:
            connection.sendall(f"{libc.time(None)} {time.time()} {time.monotonic()} {continued}\n".encode())
        except OSError:
            pass
        connection.close()


def close_each(listener: socket.socket) -> None:
    while True:
        listener.accept()[0].close()


directory, daemon, *address = sys.argv[1:]
os.chdir(directory)
signal.signal(signal.SIGCONT, count)
if os.fork() == 0:
    os.setsid()
    os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
    if address:
        fork(f"{daemon}-worker")
        if "TREE_KEY" in os.environ:
            assert libc.shmget(int(os.environ["TREE_KEY"]), 4096, 0o1600) >= 0
            open(f"/dev/shm/tree-{os.environ['TREE_KEY']}", "w").close()
        host, port = address[0].rsplit(":", 1)
        threading.Thread(target=close_each, args=[socket.create_server((host, int(port)))]).start()
    serve(daemon)
while not os.path.exists(daemon):
    time.sleep(0.01)
