"""Finds appends that were accepted although a newer token had already been issued."""

import json
import sys

operations = [op for op in map(json.loads, sys.stdin) if op["outcome"] == "ok"]
fences = [op for op in operations if op["type"] == "fence"]
appends = [op for op in operations if op["type"] == "append"]

for append in appends:
    token = append["input"]["token"]
    newer = next((f for f in fences if f["output"]["token"] > token and f["end"] < append["start"]), None)
    if append["output"]["accepted"] and newer:
        message = f"An append with token {token} was accepted after token {newer['output']['token']} had been issued."
        print(json.dumps({"message": message, "operations": [newer["id"], append["id"]]}))

print(json.dumps({"checked": len(appends)}))
