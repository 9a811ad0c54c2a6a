"""Versioned registers in memory, behind a strict HTTP API. Only n1 serves.

Usage: server.py BEHAVIOR NAME HOST PORT
"""

import itertools
import json
import socket
import sys

behavior, name, host, port = sys.argv[1:]
entries: dict[str, tuple[str, int]] = {}
requests = itertools.count()


def execute(method: str, path: str, headers: dict[str, str], body: str) -> tuple[int, object]:
    number = next(requests)
    if name != "n1" or behavior == "slow-start" and number < 40:
        return 503, "not the leader"
    if headers.get("authorization") != "secret":
        return 401, "who are you?"
    if path.startswith("/old/"):
        return 308, ""
    if not path.startswith("/keys/"):
        return 404, "no such page"

    value, version = entries.get(path, ("", 0))
    if method == "GET":
        return (200, {"value": value, "version": version}) if version else (404, "no such key")
    if method == "DELETE":
        entries.pop(path, None)
        return 200, "done"
    if method != "PUT":
        return 405, "no such method"
    if not body.isdigit():
        return 200, "error: not a number"

    expected = int(headers.get("if-match", version))
    if expected and number % 5 == 0 and "if-match" in headers:
        return 412, "a conflict, although the value may be the same"
    if expected != version and not (behavior == "ignores-version" and expected):
        return 412, "a conflict"
    if behavior == "damages-some" and version % 2 == 0:
        body += "?"
    if behavior != "forgets":
        # After a delete, versions start again at 1.
        entries[path] = (body + "000" * (behavior == "wrong-number"), version + 1)
    return 200, "done"


def serve(link: socket.socket) -> None:
    with link, link.makefile() as lines:
        method, path, _ = lines.readline().split()
        headers = dict(line.strip().lower().split(": ") for line in itertools.takewhile(str.strip, lines))
        status, result = execute(method, path, headers, lines.read(int(headers.get("content-length", 0))))
        link.sendall(f"HTTP/1.0 {status} X\r\n\r\n{json.dumps(result)}".encode())


listener = socket.socket()
listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, behavior != "no-reuse")
listener.bind((host, int(port)))
listener.listen(128)
while True:
    try:
        serve(listener.accept()[0])
    except (OSError, ValueError):
        pass  # A probe of the port sends no request.
