"""A client of registers and sequence numbers in a JetStream stream."""

import argparse
import asyncio
import json
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from typing import Any

import nats
from nats.js.errors import APIError, NoStreamResponseError, ServiceUnavailableError
from protocol import CONFLICT, INDETERMINATE, KEY_EXISTS, NO_SUCH_KEY, NOT_SUPPORTED, UNAVAILABLE, Body, Failed, serve

STREAM = "T"
NO_MESSAGE = 10037
WRONG_LAST_SEQUENCE = (10071, 10164)
WRITES = ("write", "create", "remove", "generate")
PURGE_PERIOD = 8
ERRORS = (nats.errors.Error, OSError, asyncio.TimeoutError)


async def ignore(_: Exception) -> None:
    """The request that a connection error affects reports it."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address", metavar="HOST:PORT")
    parser.add_argument("reads", choices=["confirmed", "leader"])
    parser.add_argument("user", nargs="?")
    parser.add_argument("password", nargs="?")
    parser.add_argument("--history", type=int, default=-1, help="the number of messages that each subject keeps")
    parser.add_argument("--monitor", metavar="HOST:PORT", help="the server's monitoring port, which `holds` needs")
    return parser.parse_args()


def stream_state(monitor: str) -> list[str]:
    """Describes the server's own copy of the stream. On a follower, only the monitoring port shows it."""
    try:
        with closing(HTTPConnection(monitor, timeout=4)) as connection:
            connection.request("GET", "/jsz?streams=true")
            report = json.load(connection.getresponse())
    except (OSError, HTTPException, ValueError) as error:
        raise Failed(UNAVAILABLE, error) from error
    return [
        f"{field} {stream['state'][field]}"
        for account in report.get("account_details", [])
        for stream in account.get("stream_detail", [])
        if stream["name"] == STREAM
        for field in ("messages", "bytes", "last_seq")
    ]


async def last_message(stream: Any, subject: str) -> tuple[int, bytes]:
    try:
        message = await stream.get_last_msg(STREAM, subject)
    except APIError as error:
        if error.err_code != NO_MESSAGE:
            raise
        return 0, b""
    return message.seq, message.data or b""


async def publish_after(stream: Any, subject: str, sequence: int, data: bytes) -> None:
    """Succeeds only if the message with this sequence is still the last one. With the same data, it confirms a read."""
    try:
        await stream.publish(subject, data, headers={"Nats-Expected-Last-Subject-Sequence": str(sequence)})
    except APIError as error:
        if error.err_code not in WRONG_LAST_SEQUENCE:
            raise
        raise Failed(CONFLICT, error) from error


async def next_sequence(stream: Any) -> int:
    """Publishes a message, and sometimes purges the whole stream, which must still remember its last sequence."""
    sequence = int((await stream.publish("t.ids", b"")).seq)
    if sequence % PURGE_PERIOD == 0:
        # The sequence was acknowledged, whatever becomes of the purge.
        with suppress(*ERRORS):
            await stream.purge_stream(STREAM)
    return sequence


class Client:
    def __init__(self, arguments: argparse.Namespace) -> None:
        self.url = f"nats://{arguments.address}"
        self.confirms_reads = arguments.reads == "confirmed"
        self.user = arguments.user
        self.password = arguments.password
        self.history = arguments.history
        self.monitor = arguments.monitor
        self.connection: Any = None

    async def handle(self, kind: str, request: Body) -> Body | None:
        if kind == "holds" and self.monitor:
            return {"value": stream_state(self.monitor)}
        try:
            # Lets the driver notice a connection that was closed since the last request.
            await asyncio.sleep(0)
            if self.connection is None or not self.connection.is_connected:
                self.connection = await nats.connect(
                    self.url,
                    user=self.user,
                    password=self.password,
                    allow_reconnect=False,
                    max_reconnect_attempts=1,
                    reconnect_time_wait=0,
                    error_cb=ignore,
                )
        except ERRORS as error:
            raise Failed(UNAVAILABLE, error) from error
        try:
            return await self.execute(self.connection.jetstream(timeout=0.9), kind, request)
        except ServiceUnavailableError as error:
            code = INDETERMINATE if kind in WRITES else UNAVAILABLE
            raise Failed(code, f"JetStream is not available, or not enabled with -js: {error}") from error
        except NoStreamResponseError as error:
            raise Failed(UNAVAILABLE, error) from error
        except ERRORS as error:
            raise Failed(INDETERMINATE if kind in WRITES else UNAVAILABLE, error) from error

    async def execute(self, stream: Any, kind: str, request: Body) -> Body | None:
        match kind:
            case "read":
                return {"value": await self.read(stream, f"t.{request['key']}")}
            case "write":
                await stream.publish(f"t.{request['key']}", str(request["value"]).encode())
            case "create":
                await self.create(stream, f"t.{request['key']}", request["value"])
            case "remove":
                # This is how a key-value bucket purges a key: an empty message replaces all earlier ones.
                await stream.publish(f"t.{request['key']}", b"", headers={"Nats-Rollup": "sub"})
            case "generate":
                return {"id": await next_sequence(stream)}
            case "leader":
                return {"leader": (await stream.stream_info(STREAM)).cluster.leader}
            case "setup":
                # This fails until JetStream has a leader that knows its peers, and Tribunal repeats it.
                await stream.add_stream(
                    name=STREAM, subjects=["t.*"], num_replicas=3, max_msgs_per_subject=self.history, allow_rollup_hdrs=True
                )
            case _:
                raise Failed(NOT_SUPPORTED, kind)
        return None

    async def create(self, stream: Any, subject: str, value: int) -> None:
        sequence, data = await last_message(stream, subject)
        await publish_after(stream, subject, sequence, data or str(value).encode())
        if data:
            raise Failed(KEY_EXISTS, "the subject has a value")

    async def read(self, stream: Any, subject: str) -> int:
        sequence, data = await last_message(stream, subject)
        if self.confirms_reads:
            await publish_after(stream, subject, sequence, data)
        if not data:
            raise Failed(NO_SUCH_KEY, "the subject has no value")
        return int(data)


loop, client = asyncio.new_event_loop(), Client(parse_arguments())
serve(lambda kind, request: loop.run_until_complete(client.handle(kind, request)))
