"""A node that measures its links on request. Each request and each response is one line on its client port.

ping HOST:PORT BYTES SECONDS   sends bytes to another node's echo server: `ok SECONDS`, `timeout` or `reset`
connect HOST:PORT              opens a connection and keeps it open
listen [GROUP]                 opens the UDP port of the third argument, also for broadcasts and a multicast group
send HOST COUNT                sends numbered datagrams to that port
received                       the numbers that have arrived since the last such request
hostname                       the host name and the user id
routes                         the destinations in the routing table
"""

import os
import socket
import socketserver
import sys
import threading
import time

UDP_PORT = int(sys.argv[3])
arrived: list[str] = []
connections: list[socket.socket] = []


def address(text: str) -> tuple[str, int]:
    host, port = text.rsplit(":", 1)
    return host, int(port)


def ping(peer: str, size: str, seconds: str) -> str:
    began = time.monotonic()
    try:
        with socket.create_connection(address(peer), timeout=float(seconds)) as stream:
            stream.sendall(b"x" * int(size) + b"\n")
            if not stream.makefile("rb").readline():
                return "reset"
    except TimeoutError:
        return "timeout"
    except ConnectionError:
        return "reset"
    return f"ok {time.monotonic() - began}"


def connect(peer: str) -> str:
    connections.append(socket.create_connection(address(peer)))
    return "ok"


def listen(group: str = "") -> str:
    udp = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp.bind(("" if group else address(sys.argv[2])[0], UDP_PORT))
    if group:
        udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(group) + bytes(4))

    def receive() -> None:
        while True:
            arrived.append(udp.recv(100).decode())

    threading.Thread(target=receive, daemon=True).start()
    return "ok"


def send(host: str, count: str) -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        for number in range(int(count)):
            udp.sendto(str(number).encode(), (host, UDP_PORT))
    return "ok"


def received() -> str:
    return " ".join(arrived.pop(0) for _ in range(len(arrived)))


def hostname() -> str:
    return f"{socket.gethostname()} {os.getuid()}"


def routes() -> str:
    with open("/proc/self/net/route") as table:
        return " ".join(line.split()[1] for line in table.readlines()[1:])


class Control(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        for line in self.rfile:
            function, *arguments = line.decode().split()
            self.wfile.write(f"{globals()[function](*arguments)}\n".encode())


class Echo(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.wfile.write(self.rfile.readline())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


threading.Thread(target=Server(address(sys.argv[2]), Echo).serve_forever, daemon=True).start()
Server(address(sys.argv[1]), Control).serve_forever()
