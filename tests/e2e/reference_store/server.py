"""Starts one node and its threads. store.toml has the command line."""

import os
import socket
import sys
import threading
import time
from collections.abc import Callable

import bugs
import protocol
from handler import Handler
from raft import ELECTION_TIMEOUT, Node
from snapshotter import Snapshotter
from storage import Storage, migrate

# Times are in seconds.
HEARTBEAT_INTERVAL = 0.1
PEER_TIMEOUT = 1.0
RETRY_DELAY = 0.05
TICK = 0.01


def main() -> None:
    bug_names, snapshot_every, name, data, client_address, peer_address, members = sys.argv[1:]
    bugs.switch_on(bug_names)
    # A new member learns the others from the leader.
    founders = {} if members == "join" else dict(member.split("=") for member in members.split(","))

    os.chdir(data)
    migrate(int(os.environ.get("STORE_VERSION", "1")))
    node = Node(name, founders, Storage())
    snapshotter = Snapshotter(node, int(snapshot_every))

    threading.excepthook = crash
    spawn(snapshotter.run)
    if bugs.Bug.LEASE_IGNORES_PAUSES.is_on:
        spawn(count_ticks, node)
    spawn(start_senders, node)
    for address in (peer_address, client_address):
        spawn(listen, address, lambda: Handler(node, snapshotter))
    run_election_timer(node)


def listen(address: str, new_handler: Callable[[], Handler]) -> None:
    with socket.create_server(protocol.parse_address(address)) as listener:
        while True:
            accepted, _ = listener.accept()
            spawn(protocol.serve, accepted, new_handler().handle)


def start_senders(node: Node) -> None:
    """Starts a sender for each peer, once it is a member."""
    known = {node.name}
    with node.lock:
        while True:
            for peer in node.members.keys() - known:
                known.add(peer)
                spawn(send_to_peer, node, peer, node.members[peer])
            node.wake_operator.wait()


def send_to_peer(node: Node, peer: str, address: str) -> None:
    """Sends one request at a time, and does not hold the lock while it waits for the response."""
    connection = protocol.Connection(address, PEER_TIMEOUT)
    while True:
        with node.lock:
            node.wake_senders.wait_for(lambda: node.has_news_for(peer), HEARTBEAT_INTERVAL)
            request = node.request_for(peer)
        if request is None:
            continue

        response = connection.call(request)
        if response.get("type") != "error":
            with node.lock:
                node.on_response(peer, request, response)
        if not response.get("ok"):
            time.sleep(RETRY_DELAY)


def run_election_timer(node: Node) -> None:
    while True:
        # The deadline moves closer when a backoff ends, so do not sleep all the way to a distant one.
        time_left = max(0, node.election_deadline - time.monotonic())
        time.sleep(min(time_left, ELECTION_TIMEOUT))
        with node.lock:
            node.check_election_deadline()


def count_ticks(node: Node) -> None:
    while True:
        time.sleep(TICK)
        node.ticked_time += TICK


def spawn(function: Callable[..., None], *arguments: object) -> None:
    threading.Thread(target=function, args=arguments, daemon=True).start()


def crash(failure: threading.ExceptHookArgs) -> None:
    """Ends the process when a thread fails, so that a mistake in the store cannot go unnoticed."""
    threading.__excepthook__(failure)
    os._exit(1)


if __name__ == "__main__":
    main()
