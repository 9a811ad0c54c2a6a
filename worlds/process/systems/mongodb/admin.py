"""Manages the replica set: `admin.py step-down|add|remove|list NODE [OTHER_MEMBER...]`."""

import sys
import time
from typing import Any

from pymongo import MongoClient
from pymongo.errors import PyMongoError

Document = dict[str, Any]

# A set has at most 50 members, so the first ones have lower IDs than this.
FIRST_NEW_ID = 50

# Tribunal repeats a command that fails, so this one gives up before `timeouts.fault` ends it.
deadline = time.monotonic() + 12
action, node, *others = sys.argv[1:]
client: MongoClient[Document] = MongoClient(
    [node, *others],
    directConnection=action == "step-down",
    serverSelectionTimeoutMS=5000,
    connectTimeoutMS=1000,
    socketTimeoutMS=5000,
    heartbeatFrequencyMS=500,
)


def name(member: Document) -> str:
    return str(member["host"]).partition(":")[0]


def step_down() -> None:
    client.admin.command("replSetStepDown", 2, secondaryCatchUpPeriodSecs=1)


def voters() -> list[str] | None:
    """Returns the voters, unless a failover could still undo the configuration."""
    response = client.admin.command("replSetGetConfig", commitmentStatus=True)
    # A member has no vote until its initial sync ends. Only the stored configuration shows that, as `newlyAdded`.
    stored = client.local.system.replset.find_one({"version": response["config"]["version"]})
    if not response["commitmentStatus"] or not stored:
        return None
    return [name(member) for member in stored["members"] if not member.get("newlyAdded")]


def change(is_wanted: bool) -> None:
    if not is_wanted and client.admin.command("hello")["me"].partition(":")[0] == node:
        # A primary refuses a configuration without itself. The driver finds its successor.
        step_down()
    config = client.admin.command("replSetGetConfig")["config"]
    rest = [member for member in config["members"] if name(member) != node]
    # An earlier attempt may have made the change.
    if is_wanted == (rest == config["members"]):
        # With the ID of a removed member, the new one could be credited with the writes of the old one.
        new = [{"_id": FIRST_NEW_ID + config["version"], "host": node}] if is_wanted else []
        client.admin.command("replSetReconfig", config | {"members": rest + new, "version": config["version"] + 1})
    while (names := voters()) is None or (node in names) != is_wanted:
        if time.monotonic() > deadline:
            sys.exit("the change is not complete yet")
        time.sleep(0.1)


try:
    if action == "step-down":
        step_down()
    elif action == "list":
        print(*voters() or sys.exit("the configuration is not committed yet"), sep="\n")
    else:
        change(is_wanted=action == "add")
except PyMongoError as error:
    sys.exit(str(error))
