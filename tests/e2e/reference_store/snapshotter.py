"""Takes snapshots and compacts the log, while the node keeps serving."""

import threading

from bugs import Bug
from raft import Node


class Snapshotter:
    def __init__(self, node: Node, every: int) -> None:
        self._node = node
        self._every = every
        self._one_at_a_time = threading.Lock()

    def run(self) -> None:
        while True:
            with self._node.lock:
                self._node.wake_snapshotter.wait_for(self._is_due)
            # A follower that is only a little behind can still catch up from the entries that are kept.
            self.take(keep=self._every // 2)

    def take(self, keep: int) -> None:
        """Takes a snapshot, and drops all but `keep` of the entries that it covers."""
        node = self._node
        with self._one_at_a_time:
            with node.lock:
                snapshot = node.machine.snapshot()
                slot = node.machine.applied.slot

            temporary = node.storage.stage_snapshot(snapshot, "taken")

            with node.lock:
                # The leader may have sent a newer snapshot in the meantime.
                if slot >= node.storage.covered.slot:
                    node.storage.publish_snapshot(snapshot, temporary, keep)
                    print(f"took a snapshot at slot {slot}")
                elif Bug.OLD_SNAPSHOT_WINS.is_on:
                    node.machine.restore(snapshot)

    def _is_due(self) -> bool:
        return self._node.machine.applied.slot - self._node.storage.covered.slot >= self._every
