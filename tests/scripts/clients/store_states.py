"""Usage: store_states.py ETCD

Sends each request of store/tests/states.txt to real members in each state. The bundled store must allow what the table
allows, and so must etcd, apart from DIFFERENCES.
"""

import http.client
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parents[3] / "benchmarks"))
from members import NETWORK_ERRORS, TRIBUNAL, Members, Scratch, encoded, fetch, require, scratch_directory, wait_for

STATES = ["starting", "serving", "without a quorum", "stopping"]
TABLE = Path(__file__).parents[3] / "store/tests/states.txt"
ROWS = [line.split() for line in TABLE.read_text().splitlines() if not line.startswith("#")]
DENIALS = ["permission denied", "user name is empty", "invalid auth token"]

# Longer than the 7 seconds after which either store gives up on a request.
TIMEOUT = 10

# The reason for each state and method in which etcd allows other callers.
DIFFERENCES = {
    ("starting", "Health/Check"): "etcd serves nothing on its client port until it is ready",
    ("starting", "Health/Watch"): "etcd serves nothing on its client port until it is ready",
    ("serving", "Maintenance/Downgrade"): "the bundled store tells every caller that it is not implemented",
    ("without a quorum", "Lease/LeaseLeases"): "etcd lists its local leases, and the bundled store only current ones",
    ("without a quorum", "Maintenance/Alarm"): "etcd lists alarms through the log, and the bundled store locally",
    ("without a quorum", "Maintenance/MoveLeader"): "etcd says that it is not the leader, instead of waiting for one",
}


def is_allowed(address: str, row: list[str], token: str) -> bool:
    method, *_, path, body = row
    if path == "-":
        return is_allowed_over_grpc(address, method, body, token)

    connection = http.client.HTTPConnection(address, timeout=TIMEOUT)
    try:
        connection.request("POST", f"/v3/{path}", body, {"Authorization": token} if token else {})
        response = connection.getresponse()
        text = response.readline().decode()
    except NETWORK_ERRORS:
        return False
    finally:
        connection.close()
    is_unavailable = response.status in (408, 499, 503, 504) or "timed out" in text or "deadline exceeded" in text
    return bool(text) and not is_unavailable and not any(denial in text for denial in DENIALS)


def is_allowed_over_grpc(address: str, method: str, body: str, token: str) -> bool:
    """Calls one of the methods that the gateway lacks: a health check, or a streamed range."""
    package = "grpc.health.v1" if method.startswith("Health/") else "etcdserverpb"
    message = b"\n\1k" * ("key" in body) + b"\x38\1" * ("serializable" in body)
    command = ["curl", "--silent", "--noproxy", "*", "--http2-prior-knowledge", "--max-time", str(TIMEOUT)]
    command += ["-H", "content-type: application/grpc", "-H", f"token: {token}", "--data-binary", "@-"]
    framed = len(message).to_bytes(5, "big") + message
    ended = subprocess.run(
        [*command, f"http://{address}/{package}.{method}"], input=framed, capture_output=True, check=False
    )
    return ended.stdout.startswith(b"\0")


def prepare(members: Members) -> list[str]:
    """Enables authentication, and returns the tokens of the three callers."""
    bob = {"name": "bob", "password": "bob"}
    members.call(1, "lease/grant", {"ID": 7, "TTL": 3600})
    members.call(1, "election/campaign", {"name": encoded("e"), "lease": 7})
    members.call(1, "auth/user/add", bob)
    members.call(1, "auth/role/add", {"name": "root"})
    root = members.enable_auth()
    return ["", members.call(1, "auth/authenticate", bob)["token"], root]


def enter_state(members: Members, binary: Path, state: str, root: str) -> str:
    """Puts the leader into a state, and returns its address."""
    number = members.leader()
    host = members.hosts[number]
    if state == "serving":
        # etcd rejects a new member as unhealthy until its peers have been connected for five seconds.
        add = next(row for row in ROWS if row[0] == "Cluster/MemberAdd")
        wait_for("a healthy cluster", lambda: is_allowed(f"{host}:2379", add, root))
        return f"{host}:2379"

    # Paused followers keep a stopping leader waiting for a successor.
    for other in set(members.hosts) - {number}:
        members.processes[other].send_signal(signal.SIGSTOP)
    if state == "starting":
        members.kill(number)
        members.start(number, binary)
    if state == "stopping":
        members.processes[number].terminate()
        wait_for("the shutdown", lambda: not is_allowed(f"{host}:2379", ["", "maintenance/status", "{}"], root))
    else:
        wait_for("having no leader", lambda: "\netcd_server_has_leader 0\n" in fetch(f"{host}:2381", "/metrics")[1])
    return f"{host}:2379"


def differences(scratch: Scratch, binary: Path, state: str) -> dict[tuple[str, str], str]:
    """Returns the methods for which a new cluster allows other callers than the table does."""
    members = Members(scratch, "127.46.0", lambda _: ["--bcrypt-cost=4"], binary=binary)
    tokens = prepare(members)
    address = enter_state(members, binary, state, tokens[-1])

    # A stopping member may exit before it has answered a health check.
    rows = [row for row in ROWS if state != "stopping" or not row[0].startswith("Health/")]
    # Served requests change the data, so they keep their order. Most others wait for a timeout.
    with ThreadPoolExecutor(1 if state == "serving" else len(rows) * len(tokens)) as pool:
        calls = [[pool.submit(is_allowed, address, row, token) for token in tokens] for row in rows]

    found = {}
    for row, results in zip(rows, calls, strict=True):
        allowed = [result.result() for result in results]
        if allowed != [letter == "." for letter in row[1 + STATES.index(state)]]:
            found[state, row[0]] = f"{row[-1]} is allowed: {allowed}"
    return found


def main() -> None:
    require(len(sys.argv) == 2, __doc__)
    for binary, expected in (TRIBUNAL, {}), (Path(sys.argv[1]).resolve(), DIFFERENCES):
        found: dict[tuple[str, str], str] = {}
        for state in STATES:
            with scratch_directory() as scratch:
                found |= differences(scratch, binary, state)

        wrong = [f"{key}: {found.get(key, 'no difference')}" for key in sorted(found.keys() ^ expected.keys())]
        require(not wrong, "\n".join([f"{binary.name} differs from the table:", *wrong]))
    print(f"  {len(ROWS)} requests in {len(STATES)} states; etcd has the {len(DIFFERENCES)} known differences")


main()
