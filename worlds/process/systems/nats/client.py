"""A client of registers in a JetStream stream: `client.py HOST:PORT confirmed|leader [USER PASSWORD]`."""

import asyncio
import sys
from typing import Any

import nats
from nats.js.errors import APIError, NoStreamResponseError, ServiceUnavailableError
from protocol import CONFLICT, INDETERMINATE, NO_SUCH_KEY, NOT_SUPPORTED, UNAVAILABLE, Body, Failed, serve

STREAM = "T"
NO_MESSAGE = 10037
WRONG_LAST_SEQUENCE = 10071
ERRORS = (nats.errors.Error, OSError, asyncio.TimeoutError)


async def ignore(_: Exception) -> None:
    """The request that a connection error affects reports it."""


class Client:
    def __init__(self, address: str, reads: str, user: str | None = None, password: str | None = None) -> None:
        self.url, self.confirms_reads = f"nats://{address}", reads == "confirmed"
        self.user, self.password = user, password
        self.connection: Any = None

    async def handle(self, kind: str, request: Body) -> Body | None:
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
            code = INDETERMINATE if kind == "write" else UNAVAILABLE
            raise Failed(code, f"JetStream is not available, or not enabled with -js: {error}") from error
        except NoStreamResponseError as error:
            raise Failed(UNAVAILABLE, error) from error
        except ERRORS as error:
            raise Failed(INDETERMINATE if kind == "write" else UNAVAILABLE, error) from error

    async def execute(self, stream: Any, kind: str, request: Body) -> Body | None:
        match kind:
            case "read":
                return {"value": await self.read(stream, f"t.{request['key']}")}
            case "write":
                await stream.publish(f"t.{request['key']}", str(request["value"]).encode())
            case "leader":
                return {"leader": (await stream.stream_info(STREAM)).cluster.leader}
            case "setup":
                await stream.add_stream(name=STREAM, subjects=["t.*"], num_replicas=3)
            case _:
                raise Failed(NOT_SUPPORTED, kind)
        return None

    async def read(self, stream: Any, subject: str) -> int:
        try:
            message = await stream.get_last_msg(STREAM, subject)
            sequence, data = message.seq, message.data or b""
        except APIError as error:
            if error.err_code != NO_MESSAGE:
                raise
            sequence, data = 0, b""
        try:
            if self.confirms_reads:
                # This succeeds only if the message was still the last one, and it does not change the register.
                await stream.publish(subject, data, headers={"Nats-Expected-Last-Subject-Sequence": str(sequence)})
        except APIError as error:
            raise Failed(CONFLICT if error.err_code == WRONG_LAST_SEQUENCE else UNAVAILABLE, error) from error
        if not data:
            raise Failed(NO_SUCH_KEY, "the subject has no value")
        return int(data)


loop, client = asyncio.new_event_loop(), Client(*sys.argv[1:])
serve(lambda kind, request: loop.run_until_complete(client.handle(kind, request)))
