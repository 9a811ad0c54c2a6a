"""A node of the toy store that also sends beacons on every path that could avoid a partition, or a proxy for them.

Usage: beacon.py NAME PORT, or beacon.py proxy. A node logs `got PATH SENDER TIME` for each beacon, and `sent TIME` for
each round. The first proxy exits once it is behind the switch, so that the engine has to restart it.
"""

import os
import socket
import sys
import threading
import time

GROUP, NODES = "239.1.2.3", ["a", "b", "c"]
name = sys.argv[1]
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
udp.bind(("", 6000))


def log(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def receive(source: socket.socket) -> None:
    while True:
        log(f"got {source.recv(100).decode()}")


def send(ipv6: socket.socket | None) -> None:
    subnet = socket.gethostbyname(name).rsplit(".", 1)[0] + ".255"
    paths = {"multicast": GROUP, "broadcast": "255.255.255.255", "subnet": subnet, "proxy": "proxy"}
    while True:
        for path, host in paths.items():
            udp.sendto(f"{path} {name} {time.time()}".encode(), (host, 6000))
        try:
            if ipv6:
                ipv6.sendto(f"ipv6 {name} {time.time()}".encode(), ("ff02::1", 6001, 0, socket.if_nametoindex("eth0")))
        except OSError:
            pass  # IPv6 is turned off.
        log(f"sent {time.time()}")
        time.sleep(0.05)


if name == "proxy":
    if not os.path.exists("/restarted"):
        open("/restarted", "w").close()
        while all(device != "tribunal0" for _, device in socket.if_nameindex()):
            time.sleep(0.05)
        sys.exit(1)
    while True:
        beacon = udp.recv(100)
        for node in NODES:
            udp.sendto(beacon, (node, 6000))

udp.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, socket.inet_aton(GROUP) + bytes(4))
udp6 = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) if os.path.exists("/proc/net/if_inet6") else None
if udp6:
    udp6.bind(("::", 6001))
    threading.Thread(target=receive, args=[udp6], daemon=True).start()
threading.Thread(target=receive, args=[udp], daemon=True).start()
threading.Thread(target=send, args=[udp6], daemon=True).start()
sys.argv[1:] = ["register", "none", f"n{NODES.index(name) + 1}", f"0.0.0.0:{sys.argv[2]}", "0.0.0.0:7000", "a:7000", "/"]
with open("/app/server.py") as server:
    exec(server.read(), {})  # noqa: S102 (the image has no runpy)
