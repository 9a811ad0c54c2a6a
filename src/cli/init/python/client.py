"""A client of one node. It reads requests from standard input and writes responses to standard output, as JSON lines.

Error 11 promises that the request did not and will not take effect. Error 0 means that the outcome is unknown.
If in doubt, return 0: a wrong 11 causes false violations.
"""

import json
import socket
import sys

host, port = sys.argv[1].rsplit(":", 1)
store = None


def ask(*words):
    """Sends a line to the store and returns its response."""
    global store
    try:
        store = store or socket.create_connection((host, int(port)), timeout=0.9).makefile("rw")
    except OSError:
        return "refused"
    try:
        store.write(" ".join(map(str, words)) + "\n")
        store.flush()
        answer = store.readline().strip()
    except OSError:
        answer = ""
    if not answer:
        store = None
    return answer or "unknown"


def answer(body):
    kind = body["type"]
    if kind == "init":
        return {"type": "init_ok"}
    if kind == "read":
        said = ask("read", body["key"])
    elif kind == "write":
        said = ask("write", body["key"], body["value"])
    elif kind == "cas":
        said = ask("cas", body["key"], body["from"], body["to"])
    else:
        return {"type": "error", "code": 10, "text": f"{kind} is not supported"}
    if said.startswith("ok"):
        value = {"value": int(said.split()[1])} if kind == "read" else {}
        return {"type": f"{kind}_ok", **value}
    code = {"none": 20, "differs": 22, "refused": 11}.get(said, 0)
    return {"type": "error", "code": code, "text": said}


for line in sys.stdin:
    request = json.loads(line)
    body = answer(request["body"])
    body["in_reply_to"] = request["body"]["msg_id"]
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
