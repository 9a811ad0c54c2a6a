"""A client that keeps the data in the run directory, as long as its node is up."""

import json
import socket
import sqlite3
import sys
from pathlib import Path

address, data, bug_file = sys.argv[1:]
bugs = Path(bug_file).read_text().split()
host, port = address.rsplit(":", 1)

database = sqlite3.connect(Path(data).parents[2] / "shared.db", isolation_level=None, timeout=30)
database.execute("PRAGMA synchronous = OFF")
database.execute("CREATE TABLE IF NOT EXISTS registers (key PRIMARY KEY, value)")


def perform(request, number):
    try:
        with socket.create_connection((host, int(port)), 1) as link:
            if not link.recv(1):
                raise ConnectionResetError
    except OSError as error:
        return {"type": "error", "code": 11, "text": repr(error)}

    if request["type"] == "write":
        database.execute("REPLACE INTO registers VALUES (?, ?)", [request["key"], json.dumps(request["value"])])
        return {"type": "write_ok"}
    row = database.execute("SELECT value FROM registers WHERE key = ?", [request["key"]]).fetchone()
    is_stale = "stale-reads" in bugs and number > 10 and request["key"] in ("k0", "k1", "k2")
    return {"type": "read_ok", "value": json.loads(row[0]) if row and not is_stale else None}


for number, line in enumerate(sys.stdin):
    message = json.loads(line)
    request = message["body"]
    body = {"type": "init_ok"} if request["type"] == "init" else perform(request, number)
    response = {"src": message["dest"], "dest": message["src"], "body": {**body, "in_reply_to": request["msg_id"]}}
    print(json.dumps(response), flush=True)
