"""Manages the stream of client.py: `admin.py HOST:PORT create HISTORY|step-down|purge|holds`."""

import json
import os
import socket
import sys
import time
from typing import Any

STREAM = "T"

# Number of subjects that one purge covers, which keeps it short.
PURGED_MAX = 10

address, action, *arguments = sys.argv[1:]
host, port = address.rsplit(":", 1)
server = socket.create_connection((host, int(port)), timeout=4).makefile("rwb")


def send(text: str) -> None:
    server.write(text.encode())
    server.flush()


def request(api: str, **body: object) -> Any:
    payload = json.dumps(body) if body else ""
    send(f"PUB $JS.API.STREAM.{api}.{STREAM} admin.{inbox} {len(payload)}\r\n{payload}\r\n")
    for line in server:
        if line.startswith(b"MSG "):
            response = json.loads(server.readline())
            if "error" in response:
                sys.exit(response["error"]["description"])
            return response
    sys.exit("the server closed the connection")


if action == "holds":
    # Only the monitoring port shows a follower's own copy of the stream.
    send("GET /jsz?streams=true HTTP/1.0\r\n\r\n")
    report = json.loads(server.read().partition(b"\r\n\r\n")[2])
    for account in report.get("account_details", []):
        for stream in account.get("stream_detail", []):
            print(*(f"{field} {stream['state'][field]}" for field in ("messages", "bytes", "last_seq")), sep="\n")
    sys.exit()

greeting = json.loads(server.readline().removeprefix(b"INFO"))
inbox = f"{greeting['server_id']}.{greeting['client_id']}"
send(f'CONNECT {{"verbose":false}}\r\nSUB admin.{inbox} 1\r\n')
if action == "create":
    try:
        request("CREATE", name=STREAM, subjects=["t.*"], num_replicas=3, max_msgs_per_subject=int(arguments[0]))
    except (TimeoutError, SystemExit) as error:
        # JetStream drops requests while it elects a leader, and a new leader does not know its peers yet.
        # Tribunal's time limit for `setup` ends these attempts.
        if isinstance(error, SystemExit) and "no suitable peers" not in str(error):
            raise
        print(error, file=sys.stderr, flush=True)
        time.sleep(0.2)
        os.execv(sys.executable, [sys.executable, *sys.argv])
elif action == "step-down":
    request("LEADER.STEPDOWN")
else:
    for subject in list(request("INFO", subjects_filter="t.*")["state"].get("subjects", {}))[:PURGED_MAX]:
        request("PURGE", filter=subject, keep=1)
