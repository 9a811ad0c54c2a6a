"""Routes the requests of one connection: to Raft, to the state machine, or on to the leader."""

import os
import threading
import zlib

from bugs import Bug
from machine import READS, WRITES
from protocol import Connection, Error, Message
from raft import QUORUM_TIMEOUT, Node, Role
from snapshotter import Snapshotter

FORWARD_TIMEOUT = QUORUM_TIMEOUT + 0.1
REPEAT_AFTER = 0.05

_write_lock = threading.Lock()


class Handler:
    def __init__(self, node: Node, snapshotter: Snapshotter) -> None:
        self._node = node
        self._snapshotter = snapshotter
        self._peers: dict[str, Connection] = {}

    def handle(self, request: Message) -> Message:
        node = self._node
        match request.get("type"):
            case "vote" | "append" | "install":
                with node.lock:
                    return node.on_request(request)
            case "leader":
                return {"type": "leader_ok", "leader": node.leader}
            case "status":
                with node.lock:
                    return {"type": "status_ok", "value": self._status()}
            case "holds":
                with node.lock:
                    return {"type": "holds_ok", "value": node.machine.dump()}
            case "compact":
                self._snapshotter.take(keep=0)
                return {"type": "compact_ok"}
            case "forwarded":
                return self._route(request["request"], may_forward=False)
            case kind if kind in (*READS, *WRITES, "member"):
                return self._route(request, may_forward=True)
            case _:
                return Error.MALFORMED.response()

    def _status(self) -> Message:
        node = self._node
        digest = zlib.crc32(repr(sorted(node.machine.values.items())).encode())
        return {"role": node.role.name, "term": node.term, "applied": node.machine.applied[1], "digest": digest}

    def _route(self, request: Message, may_forward: bool) -> Message:
        if Bug.UNLOCKED_COMPARE.is_on and self._node.role is Role.LEADER and request["type"] in WRITES:
            return self._write_in_turn(request)

        with self._node.lock:
            if Bug.FOLLOWER_READS.is_on and request["type"] in READS:
                return self._node.machine.read(request)
            if self._node.role is Role.LEADER and request["type"] == "member":
                return self._node.change_members(request["name"], request.get("address"))
            if self._node.role is Role.LEADER:
                return self._read(request) if request["type"] in READS else self._write(request)
            leader = self._node.members.get(self._node.leader or "")

        if leader is None or not may_forward:
            return Error.UNAVAILABLE.response()
        if leader not in self._peers:
            self._peers[leader] = Connection(leader, FORWARD_TIMEOUT)
        forwarded = {"type": "forwarded", "request": request}
        if Bug.FORWARD_REPEATED.is_on and request["type"] == "push":
            return self._forward_impatiently(leader, forwarded)
        return self._peers[leader].call(forwarded)

    def _forward_impatiently(self, leader: str, request: Message) -> Message:
        first = Connection(leader, REPEAT_AFTER).call(request)
        if first != Error.OUTCOME_UNKNOWN.response():
            return first
        second = self._peers[leader].call(request)
        return first if second["type"] == "error" else second

    def _read(self, request: Message) -> Message:
        has_lease = Bug.LEASE_IGNORES_PAUSES.is_on and self._node.has_lease()
        has_lease |= Bug.LEASE_FROM_REPLY.is_on and self._node.has_recent_replies()
        if Bug.LOCAL_READS.is_on or has_lease or self._node.confirm_leadership():
            return self._node.machine.read(request)
        return Error.UNAVAILABLE.response()

    def _write(self, request: Message) -> Message:
        values = self._node.machine.values
        if Bug.EARLY_COMPARE.is_on and request["type"] == "cas" and values.get(request["key"]) == request["from"]:
            return self._swap_blindly(request)
        return self._node.write(request)

    def _write_in_turn(self, request: Message) -> Message:
        """Commits one write at a time, but releases the lock between a compare and its write."""
        node = self._node
        with _write_lock, node.lock:
            is_current = node.machine.applied == node.log.last
            matches = request["type"] == "cas" and node.machine.values.get(request["key"]) == request["from"]
        os.sched_yield()

        with _write_lock, node.lock:
            if node.role is not Role.LEADER:
                return Error.UNAVAILABLE.response()
            return self._swap_blindly(request) if is_current and matches else node.write(request)

    def _swap_blindly(self, request: Message) -> Message:
        response = self._node.write({"type": "write", "key": request["key"], "value": request["to"]})
        return {"type": "cas_ok"} if response["type"] == "write_ok" else response
