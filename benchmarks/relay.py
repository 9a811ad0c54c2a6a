"""Relays between the members of members.py, with a bandwidth and a latency that can change at any time."""

import contextlib
import queue
import socket
import threading
import time
from collections import defaultdict

PEER_PORT = 2390


class Relays:
    """Forwards port 2380 of NETWORK.1 to NETWORK.3 to PEER_PORT. Each direction of each member has its own bandwidth."""

    def __init__(self, network: str) -> None:
        self.mbit_per_second = float("inf")
        self.round_trip = 0.0
        self.carried = 0
        self.lock = threading.Lock()
        self.busy_until: defaultdict[int, float] = defaultdict(float)
        for number in 1, 2, 3:
            listener = socket.create_server((f"{network}.{number}", 2380))
            threading.Thread(target=self.accept, args=(listener, number), daemon=True).start()

    def accept(self, listener: socket.socket, number: int) -> None:
        while True:
            near, _ = listener.accept()
            try:
                far = socket.create_connection((listener.getsockname()[0], PEER_PORT))
            except OSError:
                near.close()
                continue
            for source, sink, link in (near, far, number), (far, near, -number):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                in_transit: queue.Queue[tuple[float, bytes]] = queue.Queue()
                threading.Thread(target=self.transmit, args=(source, in_transit, link), daemon=True).start()
                threading.Thread(target=self.deliver, args=(in_transit, sink), daemon=True).start()

    def transmit(self, source: socket.socket, in_transit: queue.Queue[tuple[float, bytes]], link: int) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(16384):
                with self.lock:
                    # A little credit makes up for sleeping too long.
                    start = max(self.busy_until[link], time.monotonic() - 0.02)
                    sent = self.busy_until[link] = start + len(data) / (self.mbit_per_second * 125_000)
                    self.carried += len(data)
                time.sleep(max(0, sent - time.monotonic()))
                in_transit.put((time.monotonic() + self.round_trip / 2, data))
        in_transit.put((0, b""))

    def deliver(self, in_transit: queue.Queue[tuple[float, bytes]], sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (packet := in_transit.get())[1]:
                time.sleep(max(0, packet[0] - time.monotonic()))
                sink.sendall(packet[1])
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
