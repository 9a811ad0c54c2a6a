"""A client of one Redis server, with Sentinel or in a cluster: `client.py HOST:PORT [REPLICAS_TO_WAIT_FOR [PASSWORD]]`."""

import sys
from typing import Any

import redis
from protocol import INDETERMINATE, NOT_SUPPORTED, UNAVAILABLE, Body, Failed, serve
from redis.backoff import NoBackoff
from redis.retry import Retry

# The braces put both keys into one slot of a cluster.
SET, READS = "{set}", "{set}reads"


class Client:
    def __init__(self, address: str, replicas: str = "0", password: str | None = None) -> None:
        self.host, port = address.rsplit(":", 1)
        self.port, self.replicas, self.password = int(port), int(replicas), password
        self.server: Any = None

    def handle(self, kind: str, request: Body) -> Body | None:
        try:
            # A retry could apply a command twice, and WAIT covers only the writes of its own connection.
            self.server = self.server or redis.Redis(
                self.host,
                self.port,
                password=self.password,
                socket_timeout=2,
                retry=Retry(NoBackoff(), 0),
                single_connection_client=True,
            )
        except redis.RedisError as error:
            raise Failed(UNAVAILABLE, error) from error
        try:
            return self.execute(kind, request)
        except (redis.ResponseError, redis.BusyLoadingError) as error:
            # READONLY, MOVED, CLUSTERDOWN and LOADING are returned before the command runs.
            raise Failed(UNAVAILABLE, error) from error
        except redis.RedisError as error:
            self.server = None
            raise Failed(INDETERMINATE, error) from error

    def execute(self, kind: str, request: Body) -> Body | None:
        match kind:
            case "add":
                self.server.sadd(SET, request["element"])
                self.wait(self.replicas)
            case "remove":
                self.server.srem(SET, request["element"])
                self.wait(self.replicas)
            case "read" | "list":
                elements = self.server.smembers(SET)
                # Only a primary accepts this write. Once it is replicated, so is everything that was read.
                self.server.incr(READS)
                self.wait(self.replicas)
                return {"value": [int(element) for element in elements]}
            case "holds":
                return {"value": [int(element) for element in self.server.smembers(SET)]}
            case "leader":
                self.server.scard(SET)
                return {"leader": self.server.info("replication")["role"] == "master"}
            case "setup":
                self.server.incr(READS)
                self.wait(1, UNAVAILABLE)
            case "ready":
                self.check_ready()
            case _:
                raise Failed(NOT_SUPPORTED, kind)
        return None

    def wait(self, replicas: int, code: int = INDETERMINATE) -> None:
        try:
            if replicas and self.server.wait(replicas, 500) < replicas:
                raise Failed(code, "too few replicas have the write")
        except (redis.ResponseError, redis.BusyLoadingError) as error:
            raise Failed(code, error) from error

    def check_ready(self) -> None:
        info = self.server.info()
        if info["redis_mode"] == "sentinel":
            # A sentinel never promotes a replica that it has not discovered yet.
            primary = self.server.sentinel_master("m")
            if primary["num-slaves"] < 2 or primary["num-other-sentinels"] < 2:
                raise Failed(UNAVAILABLE, "the sentinel has not discovered all nodes")
        elif info["loading"] or info.get("master_link_status") == "down":
            raise Failed(UNAVAILABLE, "the server is loading or has no link to its primary")


serve(Client(*sys.argv[1:]).handle)
