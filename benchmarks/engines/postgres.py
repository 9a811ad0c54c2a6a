"""The workload `set` on PostgreSQL in single-user mode: postgres.py DATA PROGRAM."""

import json
import os
import re
import subprocess
import sys

data, program = sys.argv[1:]
# The lock file names a process of an earlier start, whose number is in use again.
if os.path.exists(f"{data}/postmaster.pid"):
    os.unlink(f"{data}/postmaster.pid")
command = [program, "--single", "-D", data, "-c", "exit_on_error=off", "postgres"]
backend = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)


def run(statement: str) -> list[int]:
    """Sends a statement, and returns the numbers that it prints before the next prompt."""
    assert backend.stdin and backend.stdout
    backend.stdin.write(statement.encode())
    output = b""
    while not output.endswith(b"backend> "):
        output += backend.stdout.read(1 << 16) or sys.exit(backend.wait())
    return [int(number) for number in re.findall(rb'element = "(\d+)"', output)]


run("")
run("create table if not exists elements (element bigint, value char(1500)) with (fillfactor = 10)\n")
for line in sys.stdin:
    request = json.loads(line)
    body = {"type": request["body"]["type"] + "_ok", "in_reply_to": request["body"]["msg_id"]}
    if body["type"] == "add_ok":
        element = request["body"]["element"]
        run(f"insert into elements values ({element}, 'x')\n")
        if run(f"select element from elements where element = {element}\n") != [element]:
            sys.exit("the insert failed")
        if element % 10 == 0:
            run("checkpoint\n")
    elif body["type"] == "read_ok":
        body["value"] = run("select element from elements\n")
    print(json.dumps({"src": request["dest"], "dest": request["src"], "body": body}), flush=True)
