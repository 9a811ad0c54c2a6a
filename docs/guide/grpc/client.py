import json
import sys
from typing import Any

import grpc

DEFINITE = {"INVALID_ARGUMENT": 12, "UNAUTHENTICATED": 14, "PERMISSION_DENIED": 14}
INDETERMINATE = 13

# A retry could apply a write twice, and the default backoff would outlast a node's restart.
OPTIONS = [("grpc.enable_retries", 0), ("grpc.max_reconnect_backoff_ms", 200), ("grpc.enable_http_proxy", 0)]

messages, services = grpc.protos_and_services("kv.proto")
store = services.KVStub(grpc.insecure_channel(sys.argv[1], OPTIONS))


def perform(request: dict[str, Any]) -> dict[str, Any]:
    # A call that failed at once while its node is down would fill the history with indeterminate writes.
    wait = {"wait_for_ready": True, "timeout": 0.9}
    if request["type"] == "read":
        found = store.Range(messages.RangeRequest(key=request["key"]), **wait).kvs
        value = found[0].value if found else None
        return {"value": int(value) if value and value.isdecimal() else value}
    if request["type"] == "write":
        store.Put(messages.PutRequest(key=request["key"], value=str(request["value"])), **wait)
    return {}


for line in sys.stdin:
    message = json.loads(line)
    request = message["body"]
    try:
        body = {"type": request["type"] + "_ok", **perform(request)}
    except grpc.RpcError as error:
        status = error.code().name
        body = {"type": "error", "code": DEFINITE.get(status, INDETERMINATE), "text": f"{status}: {error.details()}"}
    body["in_reply_to"] = request["msg_id"]
    print(json.dumps({"src": message["dest"], "dest": message["src"], "body": body}), flush=True)
