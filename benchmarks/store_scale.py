"""Measures the bundled store and etcd at scale. `benchmarks/store-scale` describes the parts and their variables.

Messages are encoded by hand, so the client spends almost no CPU time on a response with a million keys.
"""

import multiprocessing
import os
import queue
import signal
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped, import-not-found, unused-ignore]

KEYS = int(os.environ.get("KEYS", "1000000"))
MEGABYTES = int(os.environ.get("MEGABYTES", "2000"))
PUTS = int(os.environ.get("PUTS", "20000"))
WATCHES = int(os.environ.get("WATCHES", "5000"))
VALUES = int(os.environ.get("VALUES", "300000"))
TIMEOUT = 300
MEGABYTE = 1_000_000

OURS, ETCD = "tribunal", "etcd"
PUT, RANGE, TXN, STATUS = "KV/Put", "KV/Range", "KV/Txn", "Maintenance/Status"


def varint(number: int) -> bytes:
    encoded = bytearray()
    while number >= 0x80:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes(encoded) + bytes([number])


def field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    return varint(number << 3 | 2) + varint(len(value)) + value


def decode(message: bytes) -> dict[int, Any]:
    """Returns the fields of a message that has only numbers, strings and messages."""
    position = 0

    def number() -> int:
        nonlocal position
        value = shift = 0
        while True:
            byte = message[position]
            position += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    fields: dict[int, Any] = {}
    while position < len(message):
        tag, value = number(), number()
        fields[tag >> 3] = value
        if tag & 7 == 2:
            fields[tag >> 3] = message[position : position + value]
            position += value
    return fields


def put(key: bytes, value: bytes) -> bytes:
    return field(1, key) + field(2, value)


class Client:
    def __init__(self, address: str) -> None:
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
        self.address = address
        self.channel = grpc.insecure_channel(address, options)

    def call(self, method: str, request: bytes = b"") -> bytes:
        call = self.channel.unary_unary(f"/etcdserverpb.{method}")
        return bytes(call(request, timeout=TIMEOUT, wait_for_ready=True))

    def call_all(self, method: str, requests: Iterable[bytes], outstanding: int) -> None:
        call = self.channel.unary_unary(f"/etcdserverpb.{method}")
        pending: deque[Any] = deque()
        for request in requests:
            if len(pending) == outstanding:
                pending.popleft().result()
            pending.append(call.future(request, timeout=TIMEOUT))
        for future in pending:
            future.result()

    def status(self) -> Status:
        fields = decode(self.call(STATUS))
        header = decode(fields[1])
        return Status(header[2] == fields.get(4), header[3], fields.get(6, 0), fields.get(3, 0))

    def compaction(self, physical: bool) -> bytes:
        return field(1, self.status().revision) + field(2, physical)


@dataclass
class Status:
    is_leader: bool
    revision: int
    term: int
    db_size: int


@dataclass
class Member:
    process: subprocess.Popen[bytes]
    directory: Path
    client: Client

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self) -> int:
        return int(Path(f"/proc/{self.process.pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def peak_memory_bytes(self) -> int:
        return int(Path(f"/proc/{self.process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) << 10

    def reset_peak_memory(self) -> None:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")

    def disk_bytes(self) -> int:
        # A file may be removed while du runs, which makes it exit 1.
        usage = subprocess.run(["du", "-sB1", self.directory], capture_output=True, check=False)
        return int(usage.stdout.split()[0])


def systems() -> dict[str, list[str]]:
    commands = {OURS: [os.environ["TRIBUNAL"], "node"]}
    if etcd := os.environ.get("TRIBUNAL_ETCD"):
        commands[ETCD] = [etcd]
    return commands


@contextmanager
def cluster(command: list[str], size: int) -> Iterator[list[Member]]:
    """Starts a cluster with default settings, and returns its members with the leader first."""
    hosts = [f"127.150.{os.getpid() % 250}.{number}" for number in range(1, size + 1)]
    initial = ",".join(f"{host}=http://{host}:2380" for host in hosts)
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        members = []
        for host in hosts:
            clients, peers = f"http://{host}:2379", f"http://{host}:2380"
            flags = {
                "name": host,
                "data-dir": scratch / host,
                "initial-cluster": initial,
                "listen-client-urls": clients,
                "advertise-client-urls": clients,
                "listen-peer-urls": peers,
                "initial-advertise-peer-urls": peers,
            }
            log = stack.enter_context((scratch / f"{host}.log").open("wb"))
            arguments = [f"--{name}={value}" for name, value in flags.items()]
            process = stack.enter_context(subprocess.Popen(command + arguments, stdout=log, stderr=log))
            stack.callback(process.kill)
            members.append(Member(process, scratch / host, Client(f"{host}:2379")))
        for _ in range(600):
            members.sort(key=lambda member: not member.client.status().is_leader)
            if members[0].client.status().is_leader:
                break
            time.sleep(0.1)
        members[0].client.call(PUT, put(b"ready", b""))
        yield members


def large_request(address: str, method: str, request: bytes) -> str:
    """Runs in a process of its own, so that receiving the response does not delay the puts. Returns the error, if any."""
    client = Client(address)
    try:
        if method == "Maintenance/Snapshot":
            deque(client.channel.unary_stream(f"/etcdserverpb.{method}")(request, timeout=TIMEOUT), maxlen=0)
        else:
            client.call(method, request)
    except grpc.RpcError as error:
        return str(error.details())
    return ""


def large_requests(client: Client) -> Iterator[tuple[str, str, bytes]]:
    every_key = field(1, b"/key/") + field(2, b"/key0")
    by_value = every_key + field(5, 2) + field(6, 4)
    yield "all keys and values", RANGE, every_key
    yield "keys only", RANGE, every_key + field(8, True)
    yield "count only", RANGE, every_key + field(9, True)
    yield "sorted by value", RANGE, by_value
    yield "sorted, first 10", RANGE, by_value + field(3, 10)
    yield "read-only transaction", TXN, field(2, field(1, every_key))
    yield "hashkv", "Maintenance/HashKV", b""
    yield "snapshot save", "Maintenance/Snapshot", b""
    yield "defragment", "Maintenance/Defragment", b""
    yield "delete all", "KV/DeleteRange", every_key
    yield "physical compaction", "KV/Compact", client.compaction(physical=True)


def longest_puts(command: list[str]) -> dict[str, tuple[float, str, float]]:
    """Returns, for each large request, the longest put in seconds, what went wrong, and the factor by which memory peaked."""
    results = {}
    with cluster(command, 3) as members, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        client = members[0].client
        puts = (field(2, field(2, put(b"/key/%09d" % key, os.urandom(32)))) for key in range(KEYS))
        client.call_all(TXN, (b"".join(put for _, put in zip(range(125), puts)) for _ in range(0, KEYS, 125)), 8)
        pool.submit(large_request, client.address, STATUS, b"").result()
        for name, method, request in large_requests(client):
            term, longest, problems = client.status().term, 0.0, set()
            members[0].reset_peak_memory()
            memory_before = members[0].peak_memory_bytes()
            response = pool.submit(large_request, client.address, method, request)
            # The puts continue for a second, because a server may finish a request in the background.
            end = None
            while end is None or time.monotonic() < end:
                began = time.monotonic()
                try:
                    client.call(PUT, put(b"probe", b""))
                except grpc.RpcError:
                    problems.add("a put failed")
                longest = max(longest, time.monotonic() - began)
                time.sleep(0.002)
                if end is None and response.done():
                    end = time.monotonic() + 1
            if any(member.client.status().term != term for member in members):
                problems.add("election")
            problem = ", ".join(sorted((problems | {response.result()}) - {""}))
            results[name] = longest, problem, members[0].peak_memory_bytes() / memory_before
    return results


def large() -> bool:
    results = {name: longest_puts(command) for name, command in systems().items()}
    print(f"Longest put in ms during each request on {KEYS} keys, three members")
    print(f"{'':24}" + "".join(f"{name:>10}" for name in results))
    is_met = True
    for request, (ours, problem, _) in results[OURS].items():
        times = "".join(f"{result[request][0] * 1000:10.0f}" for result in results.values())
        notes = [f"{name}: {result[request][1]}" for name, result in results.items() if result[request][1]]
        is_missed = bool(problem) or (ETCD in results and ours > results[ETCD][request][0])
        print(f"{request:24}{times}  {'MISSED  ' * is_missed}{'; '.join(notes) or 'no election'}")
        is_met &= not problem
    peaks = {name: result["snapshot save"][2] for name, result in results.items()}
    print("Rise of peak memory during snapshot save: " + ", ".join(f"{name} {peak - 1:.0%}" for name, peak in peaks.items()))
    return is_met and peaks[OURS] <= 1.2


def overwrites() -> bool:
    print(f"Peak MB in each quarter of {MEGABYTES} MB written over 1 MB, with a compaction every 50 MB; one member")
    value = os.urandom(MEGABYTE // 10)
    rounds = max(MEGABYTES // 50 // 4, 1)
    peaks: dict[str, dict[str, list[int]]] = {}
    for name, command in systems().items():
        peaks[name] = {"memory": [0] * 4, "disk": [0] * 4, "dbSize": [0] * 4}
        with cluster(command, 1) as (member,):
            for number in range(4 * rounds):
                member.client.call_all(PUT, (put(b"%d" % (key % 10), value) for key in range(500)), 4)
                sizes = member.memory_bytes(), member.disk_bytes(), member.client.status().db_size
                for quarters, size in zip(peaks[name].values(), sizes):
                    quarters[number // rounds] = max(quarters[number // rounds], size // MEGABYTE)
                member.client.call("KV/Compact", member.client.compaction(physical=False))
        for what, quarters in peaks[name].items():
            print(f"{name:10}{what:8}" + "".join(f"{size:8}" for size in quarters))
    is_met = True
    for what in "memory", "disk":
        ours = peaks[OURS][what]
        is_level = max(ours[2:]) <= 1.25 * max(ours[:2])
        is_below = ETCD not in peaks or ours[-1] < peaks[ETCD][what][-1]
        if not (is_level and is_below):
            print(f"MISSED  {what}: level {is_level}, below etcd's {is_below}")
        is_met &= is_level
    return is_met


@contextmanager
def prefix_watches(client: Client) -> Iterator[None]:
    """Keeps the watches open, 100 to a stream. Their prefixes lie between the keys that are written."""
    with ExitStack() as stack:
        for first in range(0, WATCHES, 100):
            requests: queue.SimpleQueue[bytes | None] = queue.SimpleQueue()
            stack.callback(requests.put, None)
            responses = client.channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(requests.get, None))
            stack.callback(responses.cancel)
            for number in range(first, min(first + 100, WATCHES)):
                requests.put(field(1, field(1, b"/%06d/" % number) + field(2, b"/%06d0" % number)))
                if decode(next(responses)).get(3) != 1:
                    sys.exit("a watch was not created")
        yield


def cpu_per_put(member: Member) -> float:
    before = member.cpu_seconds()
    member.client.call_all(PUT, (put(b"/%06d-key" % (number % WATCHES), b"v" * 256) for number in range(PUTS)), 16)
    return (member.cpu_seconds() - before) / PUTS * 1e6


def watches() -> bool:
    print(f"CPU time per put in µs, without and with {WATCHES} prefix watches that do not match; best of 3, one member")
    ratios = {}
    for name, command in systems().items():
        without, watched = [], []
        with cluster(command, 1) as (member,):
            for _ in range(3):
                without.append(cpu_per_put(member))
                with prefix_watches(member.client):
                    watched.append(cpu_per_put(member))
        ratios[name] = min(watched) / min(without)
        print(f"{name:10}{min(without):8.0f}{min(watched):8.0f}{ratios[name]:8.2f}x")
    if ratios[OURS] > 1.25:
        print("MISSED  the watches cost more than a quarter")
    return True


def memory() -> bool:
    print(f"Resident MiB after loading {VALUES} values of 1 KiB in transactions of 100, and after overwriting them twice")
    value = os.urandom(1024)

    def transactions() -> Iterator[bytes]:
        for first in range(0, VALUES, 100):
            yield b"".join(field(2, field(2, put(b"/key/%09d" % key, value))) for key in range(first, first + 100))

    loaded = {}
    for name, command in systems().items():
        with cluster(command, 1) as (member,):
            member.client.call_all(TXN, transactions(), 1)
            loaded[name] = member.memory_bytes() >> 20
            in_use = decode(member.client.call(STATUS))[9] >> 20
            for _ in range(2):
                member.client.call_all(TXN, transactions(), 1)
                member.client.call("KV/Compact", member.client.compaction(physical=True))
            print(f"{name:10}{loaded[name]:8}{member.memory_bytes() >> 20:8}    dbSizeInUse after loading: {in_use}")
    if ETCD in loaded and loaded[OURS] > 0.8 * loaded[ETCD]:
        print("MISSED  more than 0.8 of etcd's memory")
    return True


def main() -> int:
    parts: dict[str, Callable[[], bool]] = {part.__name__: part for part in (large, overwrites, watches, memory)}
    names = sys.argv[1:] or list(parts)
    if unknown := [name for name in names if name not in parts]:
        print(f"unknown part {unknown[0]!r}; the parts are {', '.join(parts)}", file=sys.stderr)
        return 2
    # Exiting through an exception stops the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    results = [parts[name]() for name in names]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
