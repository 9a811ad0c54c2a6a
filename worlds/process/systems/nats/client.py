"""Registers in a JetStream stream, as Maelstrom's messages: each is the last message under its subject."""

import base64
import itertools
import json
import socket
import sys

host, port = sys.argv[1].rsplit(":", 1)
numbers = itertools.count(1)
server = None


class Refused(Exception):
    """Nothing was done."""


class Server:
    """A connection to a node, with one subscription for all answers."""

    def __init__(self):
        self.stream = socket.create_connection((host, int(port)), timeout=0.9).makefile("rwb")
        self.inbox = f"_INBOX.{id(self)}"
        options = {"verbose": False, "headers": True, "no_responders": True}
        self.send(f"CONNECT {json.dumps(options)}\r\nSUB {self.inbox}.* 1\r\n")

    def send(self, text):
        self.stream.write(text.encode())
        self.stream.flush()

    def receive(self):
        """The next message: its subject, its headers and what it says."""
        while True:
            words = self.stream.readline().decode().split()
            if not words:
                raise OSError("the connection was lost")
            if words[0] == "PING":
                self.send("PONG\r\n")
            if words[0] in ("MSG", "HMSG"):
                payload = self.stream.read(int(words[-1]) + 2)[:-2]
                headers = int(words[-2]) if words[0] == "HMSG" else 0
                return words[1], payload[:headers], payload[headers:].decode()

    def ask(self, subject, payload=""):
        """Sends a request and returns its answer, and the error in it."""
        reply = f"{self.inbox}.{next(numbers)}"
        self.send(f"PUB {subject} {reply} {len(payload)}\r\n{payload}\r\n")
        while True:
            subject, headers, text = self.receive()
            if subject != reply:
                continue
            if headers.startswith(b"NATS/1.0 503"):
                raise Refused("503: nobody got the message")
            answer = json.loads(text)
            return answer, answer.get("error")


def answer(body):
    kind = body["type"]
    if kind == "init":
        return {"type": "init_ok"}
    if kind == "read":
        found, error = server.ask("$JS.API.STREAM.MSG.GET.T", json.dumps({"last_by_subj": f"t.{body['key']}"}))
        if error and error.get("err_code") == 10037:
            return {"type": "error", "code": 20, "text": error["description"]}
        if error:
            raise OSError(error["description"])
        return {"type": "read_ok", "value": int(base64.b64decode(found["message"]["data"]))}
    _, error = server.ask(f"t.{body['key']}", str(body["value"]))
    if error:
        raise OSError(error["description"])
    return {"type": f"{kind}_ok"}


def connected():
    global server
    try:
        server = server or Server()
    except OSError as error:
        raise Refused(str(error)) from error


def main():
    global server
    for line in sys.stdin:
        request = json.loads(line)
        try:
            if request["body"]["type"] != "init":
                connected()
            body = answer(request["body"])
        except Refused as error:
            body = {"type": "error", "code": 11, "text": str(error)}
        except OSError as error:
            server = None
            body = {"type": "error", "code": 0, "text": str(error)}
        body["in_reply_to"] = request["body"]["msg_id"]
        print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)


main()
