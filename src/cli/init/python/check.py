"""Checks that every read returns a value that was written to its key. Reads one operation on each line."""

import json
import sys

operations = [json.loads(line) for line in sys.stdin]
# A write whose outcome is "info" may have taken effect.
writes = [op for op in operations if op["type"] == "write" and op["outcome"] != "fail"]
written = {(op["input"]["key"], op["input"]["value"]) for op in writes}
reads = [op for op in operations if op["type"] == "read" and op["outcome"] == "ok"]

for read in reads:
    key, value = read["input"]["key"], read["output"]["value"]
    if (key, value) not in written:
        message = f"A read of {key} returned {value}, which was never written."
        print(json.dumps({"message": message, "operations": [read["id"]]}))

print(json.dumps({"checked": len(reads)}))
