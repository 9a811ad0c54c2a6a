"""Shared by the scripts that run real clients against three members of the bundled store, on loopback addresses.

TRIBUNAL names the binary (default: target/release/tribunal). Third-party programs are installed into the scratch directory,
or into TOOLS if that is set, where later runs find them.
"""

import base64
import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

TRIBUNAL = Path(os.environ.get("TRIBUNAL") or Path(__file__).parents[1] / "target/release/tribunal").resolve()
NETWORK_ERRORS = (OSError, http.client.HTTPException)


class Scratch:
    """A directory, and the processes that write their logs there."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.tools = Path(os.environ.get("TOOLS") or path).resolve()
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, command: Sequence[object], **options: Any) -> subprocess.Popen[bytes]:
        with (self.path / f"{name}.log").open("ab") as log:
            process = subprocess.Popen(
                [str(word) for word in command], cwd=self.path, stdout=log, stderr=log, **options
            )
        self.processes.append(process)
        return process

    def run(self, *command: object) -> str:
        words = [str(word) for word in command]
        ended = subprocess.run(words, cwd=self.path, capture_output=True, text=True, check=False)
        require(ended.returncode == 0, f"{' '.join(words)}: {ended.stderr}")
        return ended.stdout

    def conda(self, name: str, package: str) -> Path:
        """Installs a package of conda-forge, and returns the directory of its programs."""
        if not (self.tools / name / "bin").exists():
            self.run("micromamba", "create", "-q", "-y", "-p", self.tools / name, "-c", "conda-forge", package)
        return self.tools / name / "bin"


@contextmanager
def scratch_directory() -> Iterator[Scratch]:
    """Stops all processes and removes the directory at the end. After a failure, prints the end of each log."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    scratch = Scratch(Path(tempfile.mkdtemp()))
    try:
        yield scratch
    except BaseException:
        for log in sorted(scratch.path.glob("*.log")):
            print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n", file=sys.stderr)
        raise
    finally:
        for process in scratch.processes:
            process.kill()
            process.wait()
        shutil.rmtree(scratch.path, ignore_errors=True)


def require(condition: object, failure: str) -> None:
    if not condition:
        sys.exit(f"FAILED: {failure}")


def wait_for[T](what: str, attempt: Callable[[], T | None], seconds: float = 120) -> T:
    """Repeats an attempt until it returns something true, despite network errors."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except NETWORK_ERRORS:
            pass
        time.sleep(0.2)
    sys.exit(f"FAILED: {what} took more than {seconds} s")


def fetch(address: str, path: str, body: object = None, token: str = "", timeout: float = 30) -> tuple[int, str]:
    """Sends a GET, or a POST with JSON. Returns the status and the body."""
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        text = None if body is None else json.dumps(body)
        connection.request("GET" if text is None else "POST", path, text, {"Authorization": token} if token else {})
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Members:
    """Three members at NETWORK.1 to NETWORK.3. `flags` returns the additional flags of a member.

    They reach each other at port 2380. With another `peer_port`, they listen there, and need a relay in between.
    """

    def __init__(
        self,
        scratch: Scratch,
        network: str,
        flags: Callable[[int], list[str]],
        scheme: str = "http",
        binary: Path = TRIBUNAL,
        peer_port: int = 2380,
    ) -> None:
        self.scratch, self.flags, self.scheme = scratch, flags, scheme
        self.peer_port = peer_port
        self.hosts = {number: f"{network}.{number}" for number in (1, 2, 3)}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        for number in self.hosts:
            self.start(number, binary)
        self.wait_until_healthy()

    def start(self, number: int, binary: Path = TRIBUNAL) -> None:
        url = f"{self.scheme}://{self.hosts[number]}"
        cluster = ",".join(f"n{other}={self.scheme}://{host}:2380" for other, host in self.hosts.items())
        flags = [
            f"--name=n{number}",
            f"--data-dir=n{number}",
            f"--listen-client-urls={url}:2379",
            f"--advertise-client-urls={url}:2379",
            f"--listen-peer-urls={url}:{self.peer_port}",
            f"--initial-advertise-peer-urls={url}:2380",
            f"--initial-cluster={cluster}",
            f"--listen-metrics-urls=http://{self.hosts[number]}:2381",
        ]
        program = [binary] if binary.name == "etcd" else [binary, "node"]
        self.processes[number] = self.scratch.start(f"n{number}", [*program, *flags, *self.flags(number)])

    def kill(self, number: int) -> None:
        require(self.processes[number].poll() is None, f"n{number} exited by itself")
        self.processes[number].kill()
        self.processes.pop(number).wait()

    def wait_until_healthy(self) -> None:
        def is_healthy(number: int) -> bool:
            require(self.processes[number].poll() is None, f"n{number} exited by itself")
            return fetch(f"{self.hosts[number]}:2381", "/readyz")[0] == 200

        wait_for("becoming healthy", lambda: all(is_healthy(number) for number in self.processes))

    def leader(self) -> int:
        def leads(number: int) -> bool:
            return "\netcd_server_is_leader 1\n" in fetch(f"{self.hosts[number]}:2381", "/metrics")[1]

        return wait_for("an election", lambda: next(filter(leads, self.processes), None))

    def call(self, number: int, path: str, body: object, token: str = "") -> Any:
        """Calls the JSON gateway of a member, which must succeed."""
        status, text = fetch(f"{self.hosts[number]}:2379", f"/v3/{path}", body, token)
        require(status == 200, f"{path} on n{number}: {text}")
        return json.loads(text)

    def enable_auth(self) -> str:
        """Adds the user root and enables authentication. Returns a token."""
        root = {"name": "root", "password": "root"}
        self.call(1, "auth/user/add", root)
        self.call(1, "auth/user/grant", {"user": "root", "role": "root"})
        self.call(1, "auth/enable", {})
        return str(self.call(1, "auth/authenticate", root)["token"])
