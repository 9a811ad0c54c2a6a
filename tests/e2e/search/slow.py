"""A correct store that serves ten requests a second, even if their clients have stopped waiting."""

import socketserver
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

HOST, PORT, DATA = sys.argv[1:]
QUEUE = ThreadPoolExecutor(max_workers=1)


def execute(key: str, value: str | None = None) -> str:
    time.sleep(0.1)
    path = Path(DATA, key)
    if value is None:
        return f"ok {path.read_text()}" if path.exists() else "none"

    staged = Path(DATA, "staged")
    staged.write_text(value)
    staged.replace(path)
    return "ok"


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        with suppress(ConnectionError):
            for line in self.rfile:
                response = QUEUE.submit(execute, *line.decode().split()).result()
                self.wfile.write(f"{response}\n".encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 256


Server((HOST, int(PORT)), Handler).serve_forever()
