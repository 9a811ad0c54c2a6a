"""Prints the operations of the workload `custom`, one JSON object on each line. Tribunal distributes them to its clients."""

import json
import random
import sys

seed, count = int(sys.argv[1]), int(sys.argv[2])
rng = random.Random(seed)

for number in range(1, count + 1):
    key = f"k{rng.randrange(3)}"
    if rng.random() < 0.5:
        print(json.dumps({"type": "write", "key": key, "value": number}))
    else:
        print(json.dumps({"type": "read", "key": key}))
