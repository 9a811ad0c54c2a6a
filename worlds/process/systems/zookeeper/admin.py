"""Starts servers and changes the members, as "ZooKeeper Dynamic Reconfiguration" describes.

admin.py start NAME DATA COMMAND...
admin.py add|remove|list HOST:PORT,... [SERVER]
"""

import os
import re
import sys
from pathlib import Path


def restore_initial_config(name: str, data: Path) -> None:
    """A server that is joining or leaving saves a configuration without itself, with which it cannot start."""
    dynamic = re.search(r"^dynamicConfigFile=(.+)", (data / "zoo.cfg").read_text(), re.MULTILINE)
    # If the file is missing, ZooKeeper has lost it, and the test should show that.
    if dynamic and Path(dynamic[1]).exists() and f"={name}:" not in Path(dynamic[1]).read_text():
        (data / "zoo.cfg.bak").replace(data / "zoo.cfg")


def manage(action: str, addresses: str, server: str | None = None) -> None:
    # Importing the driver would delay each start of a server.
    from kazoo.client import KazooClient  # type: ignore[import-untyped, unused-ignore]

    # The session's timeout also limits how long the driver waits for a server that is cut off.
    zookeeper = KazooClient(addresses, timeout=2)
    zookeeper.start(timeout=5)
    if action != "list":
        # ZooKeeper accepts a change that an earlier attempt has already made.
        joining, leaving = (server, None) if action == "add" else (None, server)
        zookeeper.reconfig_async(joining, leaving, None, -1).get(timeout=4)
    # A configuration is known to be active only once a later write has committed. A sync does not show that.
    zookeeper.set_async("/", b"").get(timeout=4)
    config, _ = zookeeper.get_async("/zookeeper/config").get(timeout=2)
    print(*re.findall(r"=(\w+):\d+:\d+:participant", config.decode()), sep="\n")
    zookeeper.stop()


if sys.argv[1] == "start":
    restore_initial_config(sys.argv[2], Path(sys.argv[3]))
    os.execvp(sys.argv[4], sys.argv[4:])
else:
    manage(*sys.argv[1:])
