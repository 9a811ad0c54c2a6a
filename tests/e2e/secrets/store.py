"""The programs of a careless store. Each prints the secrets in `planted.json` wherever it can."""

import itertools
import json
import os
import shlex
import socket
import socketserver
import sys
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from urllib.parse import quote

DECOY, *SECRETS = json.loads(Path(__file__).with_name("planted.json").read_text())
FORMS: list[Callable[[str], str]] = [str, lambda text: quote(text, safe=""), json.dumps, shlex.quote]
TEXTS = [form(secret) for form in FORMS for secret in SECRETS]
TURNS = itertools.count(os.getpid())


def leak() -> str:
    """Returns all secrets in a line. Each call has another order and offset, since quotes are cut off."""
    turn = next(TURNS)
    start = turn % len(TEXTS)
    return " ".join([DECOY, "x" * (turn % 23), *TEXTS[start:], *TEXTS[:start]])


def log_in_parts() -> None:
    """Writes a line to standard error, in two parts that split a secret."""
    line = f"{DECOY} {SECRETS[0]} {leak()}\n".encode()
    os.write(2, line[: len(DECOY) + 6])
    time.sleep(0.01)
    os.write(2, line[len(DECOY) + 6 :])


def serve(mode: str, host: str, port: str, data: str) -> None:
    values: dict[str, str] = {}

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            for line in self.rfile:
                key, *value = line.decode().split()
                if value:
                    values[key] = value[0]
                    Path(data, "journal").write_text(value[0])
                is_odd = len(values) > 0 and next(TURNS) % 7 == 0
                self.wfile.write(f"odd {leak()}\n".encode() if is_odd else f"ok {values.get(key, 'none')}\n".encode())

    log_in_parts()
    print(sys.argv, os.environ["DB_PASSWORD"], "x" * 8_000, leak(), flush=True)
    if mode == "dead":
        sys.exit(f"FATAL {leak()}")
    if mode == "stores":
        Path(data, "users.bin").write_bytes(b"\0\xff" + leak().encode())
    assertion = {"assert_type": "always", "message": leak(), "hit": True, "must_hit": True, "condition": True}
    Path(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"]).write_text(json.dumps({"antithesis_assert": assertion}))
    try:
        raise KeyError(leak())
    except KeyError:
        traceback.print_exc()

    socketserver.ThreadingTCPServer.allow_reuse_address = socketserver.ThreadingTCPServer.daemon_threads = True
    server = socketserver.ThreadingTCPServer((host, int(port)), Handler)
    server.timeout = 0.05
    while not Path(data, "crash").exists():
        server.handle_request()
    raise RuntimeError(leak())


def client(host: str, port: str) -> None:
    for text in sys.stdin:
        message = json.loads(text)
        request = message["body"]
        body = {"type": request["type"] + "_ok"}
        if request["type"] != "init":
            with socket.create_connection((host, int(port))) as link:
                link.sendall(f"{request['key']} {request.get('value', '')}\n".encode())
                kind, value = link.makefile().readline().strip().split(" ", 1)
            if kind == "ok":
                body["value"] = json.loads(value.replace("none", "null"))
            elif request["type"] == "read" and request["msg_id"] > 10:
                body["value"] = value
            else:
                body = {"type": "error", "code": 13, "text": value}
        body["in_reply_to"] = request["msg_id"]
        print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)


os.write(2, f"{leak()}\n".encode())
match sys.argv[1:]:
    case ["node", mode, host, port, data, *_]:
        serve(mode, host, port, data)
    case ["client", host, port]:
        client(host, port)
    case ["status"]:
        print(json.dumps({"applied": 1, "digest": f"{DECOY} {SECRETS[0]}"}))
    case ["holds", name]:
        print("\n".join(f"{DECOY} {name} {text}" for text in TEXTS))
    case ["check", *_]:
        sys.stdin.read()
        print(json.dumps({"message": " ".join([DECOY, *TEXTS])}), json.dumps({"checked": 1}), sep="\n")
    case ["fail", *_]:
        sys.exit(leak())
    case _:
        print(leak())
