"""An embedded log, with one file for all keys: `log.py DIRECTORY synced|unsynced`. A message's offset is its line."""

import json
import os
import sys

os.chdir(sys.argv[1])
log = os.open("log", os.O_CREAT | os.O_RDWR | os.O_APPEND)
lines = os.read(log, 1 << 24).split(b"\0")[0].split(b"\n")[:-1]
records = [json.loads(line) for line in lines]
os.ftruncate(log, sum(len(line) + 1 for line in lines))
os.fsync(log)

# Like a restarted Kafka leader, it does not show a log until it has confirmed where that ends.
confirmed: set[str] = set()


def poll(key: str, start: int) -> list[tuple[int, int]]:
    if key not in confirmed:
        return []
    return [(offset, message) for offset, (owner, message) in enumerate(records) if owner == key and offset >= start]


for text in sys.stdin:
    envelope = json.loads(text)
    request = envelope["body"]
    body = {"type": request["type"] + "_ok", "in_reply_to": request["msg_id"]}
    if request["type"] == "send":
        confirmed.add(request["key"])
        body["offset"] = len(records)
        records.append([request["key"], request["msg"]])
        os.write(log, json.dumps(records[-1]).encode() + b"\n")
        if sys.argv[2] == "synced":
            os.fsync(log)
    elif request["type"] == "poll":
        body["msgs"] = {key: poll(key, start) for key, start in request["offsets"].items()}
    print(json.dumps({"src": envelope["dest"], "dest": envelope["src"], "body": body}), flush=True)
