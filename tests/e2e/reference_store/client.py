"""Tribunal's client: `client.py ADDRESS` passes the requests on its standard input to one node."""

import json
import sys

from protocol import Connection, Error, Message


def respond(node: Connection, workload: str | None, request: Message) -> Message:
    match request:
        case {"type": "init"}:
            return {"type": "init_ok"}
        # The set is a list under one key.
        case {"type": "add", "element": element} if workload == "set":
            response = node.call({"type": "push", "key": "set", "value": element})
            return {"type": "add_ok"} if response["type"] == "push_ok" else response
        case {"type": "read"} if workload == "set":
            response = node.call({"type": "read", "key": "set"})
            return {"type": "read_ok", "value": []} if response == Error.NO_SUCH_KEY.response() else response
        # Each element of the workload `listing` is a key.
        case {"type": "add", "element": element}:
            response = node.call({"type": "write", "key": str(element), "value": element})
            return {"type": "add_ok"} if response["type"] == "write_ok" else response
        case {"type": "remove", "element": element}:
            return node.call({"type": "remove", "key": str(element)})
        case _:
            return node.call(request)


def main() -> None:
    node = Connection(sys.argv[1])
    workload = None
    for line in sys.stdin:
        envelope = json.loads(line)
        message_id = envelope["body"].pop("msg_id")
        workload = envelope["body"].get("workload", workload)
        body = {**respond(node, workload, envelope["body"]), "in_reply_to": message_id}
        print(json.dumps({"src": envelope["dest"], "dest": envelope["src"], "body": body}), flush=True)


if __name__ == "__main__":
    main()
