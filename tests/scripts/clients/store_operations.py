"""Operates real members of the bundled store; see tests/scripts/first/44-store-operations."""

import base64
import contextlib
import functools
import gzip
import http.client
import json
import os
import resource
import shutil
import signal
import socket
import sys
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[3] / "benchmarks"))
from members import TRIBUNAL, Members, Scratch, encoded, fetch, require, scratch_directory, wait_for
from relay import PEER_PORT, Relays

HOST = "127.44.0.1"
PUT = b"\n\1k\x12\1v"


def command(peer_port: int) -> list[object]:
    urls = [f"--listen-client-urls=http://{HOST}:2379,unix://client:1", f"--listen-peer-urls=http://{HOST}:{peer_port}"]
    return [TRIBUNAL, "node", "--data-dir=alone", f"--listen-metrics-urls=http://{HOST}:2381", *urls]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def is_served_over_unix_socket(path: Path, method: str, message: bytes) -> bool:
    """Sends a compressed request with a list of addresses as its authority, as gRPC's C core can."""
    headers = {":path": f"/etcdserverpb.{method}", ":authority": "a:1,b:2", ":method": "POST", ":scheme": "http"}
    headers |= {"content-type": "application/grpc", "grpc-encoding": "gzip"}
    block = "".join(f"@{chr(len(name))}{name}{chr(len(value))}{value}" for name, value in headers.items())
    compressed = gzip.compress(message)
    body = b"\1" + len(compressed).to_bytes(4, "big") + compressed

    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(60)
        connection.connect(str(path))
        preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0)
        connection.sendall(preface + frame(1, 4, 1, block.encode()) + frame(0, 1, 1, body))
        received = connection.makefile("rb")
        while head := received.read(9):
            received.read(int.from_bytes(head[:3], "big"))
            # Only a successful response has a DATA frame before the end of its stream.
            if head[3] in (0, 3, 7) or head[3] == 1 and head[4] & 1:
                return head[3] == 0
    return False


def single_member(scratch: Scratch) -> None:
    manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    manager.bind(str(scratch.path / "notify"))
    manager.settimeout(120)
    member = scratch.start(
        "alone",
        command(2380),
        env={**os.environ, "NOTIFY_SOCKET": manager.getsockname()},
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_NOFILE, (64, 256)),
    )
    require(manager.recv(100) == b"READY=1", "systemd is not notified")
    require(resource.prlimit(member.pid, resource.RLIMIT_NOFILE) == (256, 256), "the soft limit is not raised")

    for method, message in ("KV/Put", PUT), ("Lease/LeaseGrant", b"\x08\x3c"):
        require(is_served_over_unix_socket(scratch.path / "client:1", method, message), f"{method} fails")

    # A defragmentation opens files, while idle clients want more descriptors than the member has.
    log = scratch.path / "alone.log"
    early = http.client.HTTPConnection(HOST, 2379, timeout=60)
    early.connect()
    with contextlib.ExitStack() as idle:
        for _ in range(300):
            idle.enter_context(socket.create_connection((HOST, 2379)))
        wait_for("a warning about connections", lambda: "too many connections" in log.read_text())
        early.request("POST", "/v3/maintenance/defragment", "{}")
        require(early.getresponse().status == 200, "idle clients have taken the descriptors for files")
        require(fetch(f"{HOST}:2381", "/health")[0] == 200, "idle clients keep out the health check")
    wait_for("a new connection", lambda: fetch(f"{HOST}:2379", "/health")[0] == 200)

    member.kill()
    member.wait()
    require("member update" not in log.read_text(), "a warning about peer URLs that have not changed")
    scratch.start("alone", command(2390))
    wait_for("a warning about the peer URL", lambda: f"--peer-urls=http://{HOST}:2390`" in log.read_text())


def slow_links(scratch: Scratch) -> None:
    """A round trip is longer than a heartbeat interval, and the value takes twelve of them to transmit."""
    relays = Relays("127.44.1")
    relays.mbit_per_second, relays.round_trip = 2, 0.15
    members = Members(scratch, "127.44.1", lambda _: [], peer_port=PEER_PORT)

    address = f"{members.hosts[members.leader()]}:2379"
    large = {"key": encoded("large"), "value": encoded("v" * 300_000)}
    wait_for("a large put", lambda: fetch(address, "/v3/kv/put", large)[0] == 200)
    members.wait_until_healthy()


def waiting_to_join(scratch: Scratch) -> None:
    with socket.create_server((HOST, 2391)):
        cluster = f"--initial-cluster=new=http://{HOST}:2380,silent=http://{HOST}:2391"
        scratch.start("new", [*command(2380), "--name=new", cluster, "--initial-cluster-state=existing"])
        wait_for("a liveness probe", lambda: fetch(f"{HOST}:2381", "/livez")[0] == 200)
        require(fetch(f"{HOST}:2379", "/readyz")[0] == 503, "a member is ready before it has joined")
        require("\netcd_server_has_leader 0\n" in fetch(f"{HOST}:2379", "/metrics")[1], "there are no metrics")


def lone_survivor(scratch: Scratch) -> None:
    """Follows "If you lose a majority" in the manual. The last write is beyond the survivor's saved commit point."""
    flags: list[str] = []
    members = Members(scratch, "127.44.2", lambda _: flags)
    token = members.enable_auth()
    survivor = members.leader() % 3 + 1
    address = f"{members.hosts[survivor]}:2379"
    everything = {"key": encoded("a"), "range_end": encoded("z"), "serializable": True}

    # Without the third member, an acknowledged write must be in the survivor's log.
    members.kill(survivor % 3 + 1)
    for key in "abc":
        members.call(survivor, "kv/put", {"key": encoded(key)}, token)
    members.kill(next(number for number in members.processes if number != survivor))
    wait_for("noticing the loss", lambda: "\netcd_server_has_leader 0\n" in fetch(address, "/metrics")[1])
    require("leader" not in members.call(survivor, "maintenance/status", {}, token), "the status names a leader")
    require(members.call(survivor, "kv/range", everything, token)["count"] == "3", "a serializable read lacks keys")

    members.kill(survivor)
    members.start(survivor)
    wait_for("the end of its log", lambda: "last_index" in (scratch.path / f"n{survivor}.log").read_text())
    with contextlib.suppress(TimeoutError):
        response = fetch(address, "/v3/maintenance/snapshot", {}, token, timeout=1)
        require(False, f"a member that has not caught up responds to a request for a backup: {response}")

    flags.append("--force-new-cluster")
    for _ in range(2):
        members.kill(survivor)
        members.start(survivor)
        members.wait_until_healthy()
        require(members.call(survivor, "kv/range", everything, token)["count"] == "3", "the recovery lost a write")
        require(fetch(address, "/v3/kv/range", everything)[0] == 400, "the recovery disabled authentication")
        flags.clear()


def stopped_member_keeps_its_urls(scratch: Scratch) -> None:
    members = Members(scratch, "127.44.3", lambda _: [])
    url = f"http://{members.hosts[3]}:2379"
    for number in 1, 2:
        segment = next((scratch.path / f"n{number}/wal").iterdir())
        wait_for("publishing the URL", functools.partial(head_contains, segment, url))
    members.kill(3)

    for source in "log", "snapshot":
        members.kill(1)
        members.start(1)
        members.wait_until_healthy()
        listed = members.call(1, "cluster/member/list", {})["members"]
        require(any(member.get("clientURLs") == [url] for member in listed), f"the {source} lacks n3's URL: {listed}")
        members.call(1, "maintenance/defragment", {})


def head_contains(path: Path, text: str) -> bool:
    with path.open("rb") as file:
        return text.encode() in file.read(1 << 16)


def old_leader_returns_after_restore(scratch: Scratch) -> None:
    """Follows "Snapshots" in the manual, with a separate directory for each log, while the old leader is frozen."""
    members = Members(scratch, "127.44.4", lambda number: [f"--wal-dir=wal{number}"])
    key = {"key": encoded("key")}
    old = members.leader()
    majority = [number for number in members.hosts if number != old]
    members.call(old, "kv/put", {**key, "value": encoded("saved")})

    _, messages = fetch(f"{members.hosts[old]}:2379", "/v3/maintenance/snapshot", {})
    blobs = (base64.b64decode(json.loads(line)["result"]["blob"]) for line in messages.splitlines())
    (scratch.path / "saved.db").write_bytes(b"".join(blobs))
    require("\nkeys: 1\n" in scratch.run(TRIBUNAL, "snapshot", "status", "saved.db"), "the status lacks the key")

    for _ in range(20):
        members.call(old, "kv/put", {**key, "value": encoded("old")})
    members.processes[old].send_signal(signal.SIGSTOP)
    frozen = members.processes.pop(old)

    cluster = ",".join(f"n{number}=http://{host}:2380" for number, host in members.hosts.items())
    for number in majority:
        members.kill(number)
        require(not any((scratch.path / f"n{number}").rglob("*.wal")), "the log is in the data directory")
        for directory in f"n{number}", f"wal{number}":
            shutil.rmtree(scratch.path / directory)
        flags = [f"--name=n{number}", f"--data-dir=n{number}", f"--initial-cluster={cluster}"]
        flags.append(f"--initial-advertise-peer-urls=http://{members.hosts[number]}:2380")
        scratch.run(TRIBUNAL, "snapshot", "restore", "saved.db", *flags)
        members.start(number)
    members.wait_until_healthy()

    frozen.send_signal(signal.SIGCONT)
    require(frozen.wait(120) == 4, "the old leader did not exit with an error")
    error = (scratch.path / f"n{old}.log").read_text().splitlines()[-1]
    require(f"n{majority[0]} (" in error, f"the error names no restored member: {error}")

    for number in majority:
        members.processes[number].send_signal(signal.SIGHUP)
    members.kill(majority[0])
    members.start(majority[0])
    members.wait_until_healthy()
    for number in majority:
        require(members.call(number, "kv/range", key)["kvs"][0]["value"] == encoded("saved"), "the restore is undone")


for test in (
    single_member,
    slow_links,
    waiting_to_join,
    lone_survivor,
    stopped_member_keeps_its_urls,
    old_leader_returns_after_restore,
):
    with scratch_directory() as directory:
        test(directory)
