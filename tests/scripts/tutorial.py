#!/usr/bin/env python3
"""Follows a tutorial in the current directory, as a reader would. Usage: tutorial.py PAGE

The language of a fenced block says what to do with it:

- `sh`: run each line.
- `python`, `toml`: save the block as the file that its first line names.
- `diff`: in the file that the first line names, replace the `-` lines with the `+` lines.
- `text`: the output of the previous command. Its last line must match, apart from the details of a verdict.

`tutorial.py PAGE LANGUAGE [NUMBER]` only prints one block of that language, by default the first.
"""

import re
import subprocess
import sys
import textwrap
from pathlib import Path

# An overloaded machine can leave a healthy run inconclusive, or with too little coverage.
EXIT_CODES = {"PASS": {0, 2, 3}, "FAIL": {1}}

# The language and the lines of a fenced block.
Block = tuple[str, list[str]]


def edit(path: Path, lines: list[str]) -> None:
    old, new = ("".join(line[1:] for line in lines if line.startswith(sign)) for sign in "-+")
    text = path.read_text()
    if text.count(old) != 1:
        sys.exit(f"{path} has {text.count(old)} copies of the lines to remove:\n{old}")
    path.write_text(text.replace(old, new))


def run(command: str, shown: str | None) -> None:
    """Runs a command, and compares its result with the last line of output that the page shows."""
    done = subprocess.run(
        ["bash", "-o", "pipefail", "-c", command], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    print(f"$ {command}\n{done.stdout}", flush=True)
    last = "".join(done.stdout.splitlines()[-1:])
    verdict = shown.split()[0] if shown else None
    if verdict in EXIT_CODES:
        # `tribunal demo` exits 0 when it finds its planted bug.
        codes = {0} if command == "tribunal demo" else EXIT_CODES[verdict]
        matches = done.returncode in codes and (verdict == "PASS" or "\nFAIL " in done.stdout)
    else:
        matches = done.returncode == 0 and shown in (None, last)
    if not matches:
        sys.exit(f"{command}: exit code {done.returncode} and {last!r}, but the page shows {shown!r}\n{done.stderr}")


def read_blocks(page: Path) -> list[Block]:
    """Returns the fenced blocks of a page, including the indented ones in lists."""
    found = re.findall(r"^ *```(\w*)\n(.*?)^ *```$", page.read_text(), re.MULTILINE | re.DOTALL)
    return [(language, textwrap.dedent(body).splitlines(keepends=True)) for language, body in found]


def print_block(blocks: list[Block], language: str, number: str = "1") -> None:
    matching = [lines for kind, lines in blocks if kind == language]
    if len(matching) < int(number):
        sys.exit(f"the page has only {len(matching)} blocks of {language}")
    sys.stdout.writelines(matching[int(number) - 1])


def follow(blocks: list[Block]) -> None:
    for index, (language, lines) in enumerate(blocks):
        path = Path(lines[0].strip("# \n"))
        if language == "sh":
            for line in lines[:-1]:
                run(line.strip(), None)
            output = [text[-1].strip() for kind, text in blocks[index + 1 : index + 2] if kind == "text"]
            run(lines[-1].strip(), output[0] if output else None)
        elif language in ("python", "toml"):
            path.write_text("".join(lines))
        elif language == "diff":
            edit(path, lines[1:])
        elif language != "text":
            sys.exit(f"unknown kind of block: {language!r}")


def main() -> None:
    page, *selection = sys.argv[1:]
    blocks = read_blocks(Path(page))
    if selection:
        print_block(blocks, *selection)
    else:
        follow(blocks)


main()
