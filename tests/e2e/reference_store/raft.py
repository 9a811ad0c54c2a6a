"""Raft's elections, replication and catch-up. Every method of `Node` must be called with its lock held."""

import os
import random
import threading
import time
from enum import Enum, auto

from bugs import Bug
from log import Entry, Position
from machine import Machine, Members
from protocol import Error, Message
from storage import Storage

# Times are in seconds.
ELECTION_TIMEOUT = float(os.environ.get("ELECTION_TIMEOUT", "0.4"))
QUORUM_TIMEOUT = 0.8
LEASE_TIME = 0.08
REPLY_LEASE_TIME = 0.25
SILENT_AFTER = 1.0

BACKOFF_MAX = 4
ENTRIES_PER_MESSAGE = 200


class Role(Enum):
    FOLLOWER = auto()
    CANDIDATE = auto()
    LEADER = auto()


class Progress:
    """What a leader knows about one follower."""

    def __init__(self, send_after: int) -> None:
        # The slot up to which the follower's log is assumed to match, and the one up to which it is known to.
        self.send_after = send_after
        self.matched = 0
        # The latest read for which the follower has confirmed this leader.
        self.confirmed_read = 0
        self.responded_at = time.monotonic()


class Node:
    def __init__(self, name: str, founders: Members, storage: Storage) -> None:
        self.name = name
        self._founders = founders

        self.storage = storage
        self.log = storage.log
        # Entries are applied as soon as they are committed, so `machine.applied` is also the commit index.
        self.machine = Machine()
        self.machine.restore(storage.snapshot)

        self.role = Role.FOLLOWER
        self.leader: str | None = None
        # The first timeout is short, so that a cluster serves soon after all of its nodes restart.
        self.election_deadline = time.monotonic() + ELECTION_TIMEOUT * random.uniform(0.25, 1.25)
        self.votes: set[str] = set()
        self.followers: dict[str, Progress] = {}
        self.latest_read = 0
        # A clock that stands still while the process is paused, and the term and the time on it at which a lease ends.
        self.ticked_time = 0.0
        self.lease = (0, 0.0)
        # The entries that clients are waiting for, each with its response once it is applied.
        self.responses: dict[Position, Message | None] = {}

        self.lock = threading.Lock()
        self.wake_senders = threading.Condition(self.lock)
        self.wake_clients = threading.Condition(self.lock)
        self.wake_snapshotter = threading.Condition(self.lock)
        self.wake_operator = threading.Condition(self.lock)

        if list(self.members) == [name]:
            with self.lock:
                self._campaign()

    @property
    def term(self) -> int:
        return self.storage.term

    # Members. They change one at a time, and a change counts as soon as it is in the log.

    @property
    def members(self) -> Members:
        if self.log.last_change is None:
            return self.machine.members or self._founders
        members: Members = self.log.entry(self.log.last_change).command["members"]
        return members

    @property
    def quorum(self) -> int:
        return len(self.members) // 2 + 1

    def change_members(self, name: str, address: str | None) -> Message:
        """Adds a member, or removes one that has no address."""
        if self.machine.applied.term != self.term or (self.log.last_change or 0) > self.machine.applied.slot:
            return Error.UNAVAILABLE.response()
        members = {other: known for other, known in self.members.items() if other != name}
        if address:
            members[name] = address
        if members == self.members:
            return {"type": "members_ok"} if self.confirm_leadership() else Error.UNAVAILABLE.response()

        self.followers.pop(name, None)
        if address:
            self.followers[name] = Progress(self.log.last.slot)
        self.wake_operator.notify()
        return self.write({"type": "members", "members": members})

    def _own_vote(self) -> int:
        """A leader that removes itself is no part of the quorum."""
        return int(self.name in self.members)

    # Elections

    def check_election_deadline(self) -> None:
        # Until its removal is committed, a node may be the only one that can be elected.
        may_lead = self.name in self.members or self.name in (self.machine.members or self._founders)
        if self.role is Role.LEADER and not may_lead:
            self.role = Role.FOLLOWER
            self.leader = None
        if self.role is Role.LEADER or not may_lead:
            self._postpone_election()
        elif time.monotonic() >= self.election_deadline:
            self._campaign()

    def _postpone_election(self) -> None:
        # Wait longer after each term without a leader. On a slow disk, no election might finish in time otherwise.
        backoff = min(max(1, self.term - self.log.last.term), BACKOFF_MAX)
        self.election_deadline = time.monotonic() + ELECTION_TIMEOUT * backoff * random.uniform(1, 2)

    def _campaign(self) -> None:
        self.storage.save_vote(self.term + 1, self.name)
        self.role = Role.CANDIDATE
        self.leader = None
        self.votes.clear()
        self._postpone_election()
        self._count_vote(self.name)
        self.wake_operator.notify()
        self.wake_senders.notify_all()

    def _count_vote(self, voter: str) -> None:
        self.votes.add(voter)
        if len(self.votes & self.members.keys()) < self.quorum:
            return

        self.role = Role.LEADER
        self.leader = self.name
        self.followers = {peer: Progress(self.log.last.slot) for peer in self.members if peer != self.name}
        # Entries of earlier terms can be committed only together with one of this term.
        self._propose({"type": "elected", "leader": self.name})
        print(f"became leader in term {self.term}")

    def _observe_term(self, term: int) -> None:
        if term <= self.term:
            return

        self.storage.save_vote(term, None)
        if self.role is Role.LEADER:
            self._postpone_election()
        self.role = Role.FOLLOWER
        self.leader = None
        self.wake_clients.notify_all()

    # Requests from clients, on the leader. Waiting releases the lock.

    def write(self, command: Message) -> Message:
        position = Position(self.term, self.log.last.slot + 1)
        self.responses[position] = None
        self._propose(command)

        self.wake_clients.wait_for(lambda: self.responses[position] or self.term != position.term, QUORUM_TIMEOUT)
        return self.responses.pop(position) or Error.OUTCOME_UNKNOWN.response()

    def confirm_leadership(self) -> bool:
        """Returns true once the machine is known to include every write that was acknowledged before this call."""
        self.latest_read += 1
        self.wake_senders.notify_all()
        read = self.latest_read
        term = self.term
        asked_at = self.ticked_time

        def is_confirmed() -> bool:
            confirmations = self._own_vote() + sum(one.confirmed_read >= read for one in self.followers.values())
            return confirmations >= self.quorum and self.machine.applied.term == term

        self.wake_clients.wait_for(lambda: self.term != term or is_confirmed(), QUORUM_TIMEOUT)
        if self.term != term or not is_confirmed():
            return False
        self.lease = (term, asked_at + LEASE_TIME)
        return True

    def has_lease(self) -> bool:
        """Returns true if a quorum has confirmed this leader so recently that no other can have been elected."""
        return (self.term, self.ticked_time) < self.lease

    def has_recent_replies(self) -> bool:
        """Returns true if a quorum has replied recently. That proves nothing, since a reply may have been delayed."""
        since = time.monotonic() - REPLY_LEASE_TIME
        replies = 1 + sum(one.matched > 0 and one.responded_at > since for one in self.followers.values())
        return replies >= self.quorum and self.machine.applied.term == self.term

    # Commitment

    def _propose(self, command: Message) -> None:
        kind = command["type"]
        skips_sync = (
            Bug.LEADER_COUNTS_UNSYNCED.is_on
            or (Bug.CAS_SKIPS_SYNC.is_on and kind == "cas")
            or (Bug.REMOVE_SKIPS_SYNC.is_on and kind == "remove")
        )
        is_overwrite = kind == "write" and command["key"] in self.machine.values
        skips_quorum = (
            (Bug.OVERWRITE_SKIPS_QUORUM.is_on and is_overwrite)
            or (Bug.CREATE_SKIPS_QUORUM.is_on and kind == "create")
            or (Bug.QUORUM_OF_LIVE_NODES.is_on and self._are_followers_silent())
        )

        self.log.append(self.log.last, [Entry(self.term, command)], sync=not skips_sync)
        self.wake_senders.notify_all()
        self._commit(skips_quorum)

    def _are_followers_silent(self) -> bool:
        return all(time.monotonic() - follower.responded_at > SILENT_AFTER for follower in self.followers.values())

    def _commit(self, skips_quorum: bool = False) -> None:
        matched = [self.log.last.slot] * self._own_vote() + [follower.matched for follower in self.followers.values()]
        needed = 1 if Bug.NO_QUORUM.is_on or skips_quorum else self.quorum
        slot = sorted(matched)[-needed]
        if self.log.contains(Position(self.term, slot)):
            self._apply_up_to(slot)

    def _apply_up_to(self, slot: int) -> None:
        while self.machine.applied.slot < slot:
            response = self.machine.apply(self.log.entry(self.machine.applied.slot + 1))
            if self.machine.applied in self.responses:
                self.responses[self.machine.applied] = response
                self.wake_clients.notify_all()
            self.wake_snapshotter.notify()

    # Requests to peers

    def has_news_for(self, peer: str) -> bool:
        """Returns true if the next request should not wait until a heartbeat is due."""
        if peer not in self.members:
            return False
        if self.role is Role.LEADER:
            follower = self.followers[peer]
            return follower.matched < self.log.last.slot or follower.confirmed_read < self.latest_read
        return self.role is Role.CANDIDATE and peer not in self.votes

    def request_for(self, peer: str) -> Message | None:
        if peer not in self.members:
            return None
        header = {"term": self.term, "from": self.name, "read": self.latest_read}
        if self.role is Role.CANDIDATE and peer not in self.votes:
            return {**header, "type": "vote", "last": self.storage.progress}
        if self.role is not Role.LEADER:
            return None

        after = self.followers[peer].send_after
        if after < self.log.base.slot:
            return {**header, "type": "install", "snapshot": self.storage.snapshot}
        return {
            **header,
            "type": "append",
            "after": self.log.position(after),
            "entries": self.log.entries_after(after)[:ENTRIES_PER_MESSAGE],
            "commit": self.machine.applied.slot,
        }

    def on_response(self, peer: str, request: Message, response: Message) -> None:
        self._observe_term(response["term"])
        if request["term"] != self.term or peer not in self.members:
            return

        if request["type"] == "vote":
            if response["ok"] and self.role is Role.CANDIDATE:
                self._count_vote(peer)
            return

        if self.role is not Role.LEADER:
            return

        follower = self.followers[peer]
        follower.responded_at = time.monotonic()
        follower.send_after = min(response["slot"], self.log.last.slot)
        if Bug.MATCH_NEVER_FALLS.is_on:
            follower.send_after = max(follower.send_after, follower.matched)
        elif not response["ok"]:
            # The follower may have lost its disk.
            follower.matched = min(follower.matched, follower.send_after)
        if follower.confirmed_read < request["read"]:
            follower.confirmed_read = request["read"]
            self.wake_clients.notify_all()
        if response["ok"]:
            follower.matched = response["slot"]
            self._commit()

    # Requests from peers

    def on_request(self, request: Message) -> Message:
        self._observe_term(request["term"])
        if request["term"] < self.term:
            return {"term": self.term, "ok": False}
        if request["type"] == "vote":
            return self._on_vote(request)

        self.role = Role.FOLLOWER
        self.leader = request["from"]
        self.storage.follow_leader()
        response = self._on_append(request) if request["type"] == "append" else self._on_install(request)
        self._postpone_election()
        return response

    def _on_vote(self, request: Message) -> Message:
        candidate = request["from"]
        is_up_to_date = Position(*request["last"]) >= self.storage.progress or Bug.VOTES_FOR_STALE_LOG.is_on
        if Bug.VOTE_BY_LENGTH.is_on:
            is_up_to_date = Position(*request["last"]).slot >= self.log.last.slot
        if is_up_to_date and self.storage.vote is None:
            self.storage.save_vote(self.term, candidate)
            self._postpone_election()
            print(f"voted for {candidate} in term {self.term}")
        return {"term": self.term, "ok": self.storage.vote == candidate}

    def _on_append(self, request: Message) -> Message:
        after = Position(*request["after"])
        if after.slot > self.log.last.slot:
            return {"term": self.term, "ok": False, "slot": self.log.last.slot}
        if not self.log.contains(after):
            # Committed entries match those of every leader, so it can resume from there.
            return {"term": self.term, "ok": False, "slot": self.machine.applied.slot}

        # Skip the entries that are already here, so that a delayed request cannot truncate later ones.
        entries = [Entry(*entry) for entry in request["entries"]]
        matched = after.slot + len(entries)
        while entries and self.log.contains(Position(entries[0].term, after.slot + 1)):
            after = Position(entries.pop(0).term, after.slot + 1)
        if entries:
            self.log.append(after, entries, sync=not Bug.FOLLOWER_SKIPS_SYNC.is_on)

        self._apply_up_to(min(request["commit"], matched))
        return {"term": self.term, "ok": True, "slot": matched}

    def _on_install(self, request: Message) -> Message:
        snapshot = request["snapshot"]
        covered = Position(*snapshot["applied"])
        if covered.slot > self.machine.applied.slot:
            temporary = self.storage.stage_snapshot(snapshot, "received")
            self.storage.publish_snapshot(snapshot, temporary, keep=0)
            if Bug.SNAPSHOT_NOT_LOADED.is_on:
                self.machine.applied = covered
            else:
                self.machine.restore(snapshot)
            print(f"installed a snapshot at slot {covered.slot} from {self.leader}")
        return {"term": self.term, "ok": True, "slot": covered.slot}
