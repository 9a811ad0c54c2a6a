"""Prints the threads and the asyncio tasks of another process. The arguments are its pid and a timeout in seconds.

Every run with Python nodes starts this once for each, so it imports only built-in modules.
"""

import sys

# These modules have no type stubs.
remote = __import__("_remote_debugging")
posix = __import__("posix")
__import__("_signal").alarm(int(sys.argv[2]))

# Python 3.14 does not report the status of a thread.
RUNNING = getattr(remote, "THREAD_STATUS_HAS_GIL", 0) | getattr(remote, "THREAD_STATUS_GIL_REQUESTED", 0)

# The process keeps running, so a read can meet a frame that is changing.
ATTEMPTS = 10


def describe(header: str, frames: list[object]) -> str:
    lines = [header]
    for frame in frames:
        place = getattr(frame, "location", frame)
        file, function = (getattr(frame, name) for name in ("filename", "funcname"))
        lines.append(f'  File "{file}", line {getattr(place, "lineno", 0)} in {function}')
    return "\n".join(lines) + "\n"


def runnable_threads() -> list[int]:
    """Returns the IDs that they have in the process's own namespace."""
    found = []
    for thread in posix.listdir(f"/proc/{sys.argv[1]}/task"):
        with open(f"/proc/{sys.argv[1]}/task/{thread}/status", errors="replace") as file:
            fields = dict(line.split(":", 1) for line in file)
        if fields["State"].split()[0] == "R":
            found.append(int(fields["NSpid"].split()[-1]))
    return found


def threads() -> list[str]:
    found = []
    runnable = runnable_threads()
    for entry in unwinder.get_stack_trace():
        for thread in getattr(entry, "threads", [entry]):
            is_running = thread.thread_id in runnable or getattr(thread, "status", 0) & RUNNING
            state = "running" if is_running else "waiting"
            found.append(describe(f"Thread {thread.thread_id} [{state}]:", thread.frame_info))
    return found


def tasks() -> list[str]:
    found = []
    for thread in unwinder.get_all_awaited_by():
        for task in thread.awaited_by:
            frames = [frame for coroutine in task.coroutine_stack for frame in coroutine.call_stack]
            found.append(describe(f'Task {task.task_id} [waiting]: "{task.task_name}"', frames))
    return found


unwinder = remote.RemoteUnwinder(int(sys.argv[1]), all_threads=True)
for read in (threads, tasks):
    for _ in range(ATTEMPTS):
        try:
            stacks = read()
        except OSError, RuntimeError, ValueError, MemoryError:
            # A program without asyncio has no tasks, which is an error too.
            continue
        sys.stdout.writelines(stack + "\n" for stack in stacks)
        break
