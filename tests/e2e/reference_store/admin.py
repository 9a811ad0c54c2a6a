"""The operator's tool, which sends one request to a node.

admin.py ADDRESS compact|holds|leader
admin.py ADDRESS member NAME [PEER_ADDRESS]    adds that member, or removes it if it has no address
"""

import json
import sys

from protocol import Connection

TIMEOUT_SECONDS = 10


def main() -> None:
    address, command, *member = sys.argv[1:]
    request = {"type": command, **dict(zip(("name", "address"), member, strict=False))}
    response = Connection(address, TIMEOUT_SECONDS).call(request)
    if response["type"] == "error":
        raise SystemExit(f"{command} failed: {response['text']}")
    print(json.dumps(response))


if __name__ == "__main__":
    main()
