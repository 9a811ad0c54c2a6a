"""A set that all members keep in one shared directory. Only a member serves it: `server.py HOST:PORT NAME`."""

import json
import os
import socketserver
import sys

address, name = sys.argv[1:3]


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            request = json.loads(line)
            response: dict[str, object] = {"type": request["type"] + "_ok"}
            if not os.path.exists(f"members/{name}"):
                response = {"type": "error", "code": 11, "text": "not a member"}
            elif request["type"] == "add":
                os.mkdir(f"elements/{request['element']}")
            else:
                response["value"] = [int(element) for element in os.listdir("elements")]
            self.wfile.write(json.dumps(response).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True


print("started", *sys.argv[3:], flush=True)
host, port = address.rsplit(":", 1)
Server((host, int(port)), Handler).serve_forever()
