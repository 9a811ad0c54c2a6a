"""A toy stream with fencing tokens. `fence` issues a new token, and only the newest token may append.

The checkpoint file is a cache of the newest token, which the server rebuilds from its log if the file is missing. That
rebuild has a bug, which tests/tokens.rs finds.
"""

import json
import os
import socketserver
import sys
import threading
from pathlib import Path
from typing import Any

host, port = sys.argv[1].rsplit(":", 1)
log_path, checkpoint = Path(sys.argv[2], "log"), Path(sys.argv[2], "checkpoint")
log = log_path.open("a")
records = [json.loads(line) for line in log_path.read_text().splitlines()]
# The bug: tokens that never appended are not in the log, so they are issued again.
newest = int(checkpoint.read_text()) if checkpoint.exists() else max((r["token"] for r in records), default=0)
required = 0 if "--forget-fence" in sys.argv else newest
lock = threading.Lock()
print(f"recovered token {newest}", flush=True)


def execute(request: dict[str, Any]) -> dict[str, Any]:
    global newest, required
    if request["type"] == "fence":
        newest = required = newest + 1
        checkpoint.with_suffix(".new").write_text(str(newest))
        os.replace(checkpoint.with_suffix(".new"), checkpoint)
        return {"token": newest}
    if request["type"] == "append":
        accepted = request["token"] >= required
        if accepted:
            records.append(request)
            print(json.dumps(request), file=log, flush=True)
        return {"accepted": accepted}
    return {"length": len(records)}


class Connection(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        try:
            for line in self.rfile:
                with lock:
                    response = execute(json.loads(line))
                self.wfile.write(json.dumps(response).encode() + b"\n")
        except ConnectionError:
            pass


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128


Server((host, int(port)), Connection).serve_forever()
