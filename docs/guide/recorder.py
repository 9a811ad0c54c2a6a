"""Records a history for `tribunal check`. Run this file to record an example in history.jsonl."""

import itertools
import json
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any


class Recorder:
    """Writes a history for `tribunal check`. Share one instance between all threads."""

    def __init__(self, path: str) -> None:
        self.file, self.lock = open(path, "w"), threading.Lock()  # noqa: SIM115
        self.numbers, self.processes = itertools.count(), itertools.count()
        self.began, self.local = time.monotonic_ns(), threading.local()
        print('{"format":"tribunal-history","version":4}', file=self.file)

    def write(self, **event: Any) -> None:
        with self.lock:  # the checker uses the order of the lines
            event = {"type": event.pop("type"), "seq": next(self.numbers), **event}
            event["time_ns"] = time.monotonic_ns() - self.began
            print(json.dumps(event, default=bytes.decode), file=self.file, flush=True)

    def call(self, node: str, function: str, input: Any, send: Callable[[], Any]) -> Any:
        """Calls `send()`, records its start and its end, and returns its result."""
        process = getattr(self.local, "process", None)
        if process is None:
            process = self.local.process = next(self.processes)
        self.write(type="invoke", process=process, node=node, function=function, input=input)
        try:
            output = send()
        except Exception as error:
            # The operation may still take effect, so the thread continues as a new process.
            self.write(type="info", process=process, cause={"code": "unknown", "text": repr(error)})
            self.local.process = None
            raise
        self.write(type="ok", process=process, output=output)
        return output


def example() -> None:
    """Tests a dictionary with four clients. Replace it with calls to your store."""
    recorder = Recorder("history.jsonl")
    store: dict[str, int] = {}

    def client(number: int) -> None:
        for value in range(100 * number, 100 * (number + 1)):
            recorder.call("n1", "write", {"key": "x", "value": value}, partial(store.update, x=value))
            recorder.call("n1", "read", {"key": "x"}, partial(store.get, "x"))

    threads = [threading.Thread(target=client, args=[number]) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    example()
