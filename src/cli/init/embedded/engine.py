"""Opens a storage engine in a directory, and serves requests on standard input and output, as JSON lines.

Replace `Engine` with calls to your own. If anything fails, including your engine's integrity check, exit with a message.
"""

import json
import os
import sys
import zlib


class Engine:
    """A toy: a log with one checksummed line for each element."""

    def __init__(self, directory: str) -> None:
        self.log = os.open(os.path.join(directory, "log"), os.O_RDWR | os.O_CREAT | os.O_APPEND)
        self.elements: list[int] = []
        length = 0
        for line in os.read(self.log, os.fstat(self.log).st_size).splitlines(keepends=True):
            element = line.split(b" ")[0]
            if not element.isdigit() or line != self.record(int(element)):
                break
            self.elements.append(int(element))
            length += len(line)
        # Remove any of the next three lines, and the crash test fails.
        os.ftruncate(self.log, length)
        os.fsync(self.log)
        os.fsync(os.open(directory, os.O_RDONLY))

    def record(self, element: int) -> bytes:
        return b"%d %d\n" % (element, zlib.crc32(b"%d" % element))

    def add(self, element: int) -> None:
        os.write(self.log, self.record(element))
        os.fsync(self.log)
        self.elements.append(element)

    def read(self) -> list[int]:
        return self.elements


engine = Engine(sys.argv[1])
for text in sys.stdin:
    request = json.loads(text)
    kind = request["body"]["type"]
    body = {"type": f"{kind}_ok", "in_reply_to": request["body"]["msg_id"]}
    if kind == "add":
        engine.add(request["body"]["element"])
    elif kind == "read":
        body["value"] = engine.read()
    elif kind != "init":
        body.update(type="error", code=10, text=f"{kind} is not supported")
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
