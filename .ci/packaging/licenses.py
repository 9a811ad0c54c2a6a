"""Prints the licenses of everything that is linked into the release binary for the target that is given as argument."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)", re.IGNORECASE)

PREAMBLE = """\
This binary contains the Rust standard library (MIT or Apache-2.0) and the crates that are listed below.

It is linked statically with the GNU C Library, which is licensed under the GNU Lesser General Public License, version 2.1
or later, and whose source is at https://sourceware.org/glibc/. To link Tribunal with another version of that library, run
.ci/release in Tribunal's source.
"""


def cargo(*arguments: str) -> str:
    return subprocess.run(["cargo", *arguments, "--locked"], check=True, stdout=subprocess.PIPE, text=True).stdout


def main(target: str) -> None:
    tree = cargo("tree", "--package=tribunal", "--edges=normal,no-proc-macro", "--prefix=none", f"--target={target}")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    packages = json.loads(cargo("metadata", "--format-version=1", f"--filter-platform={target}"))["packages"]
    crates_by_text: dict[str, list[str]] = defaultdict(list)
    print(PREAMBLE)
    for package in packages:
        crate = f"{package['name']} v{package['version']}"
        if crate not in linked or package["source"] is None:
            continue
        print(f"{crate}: {package['license']} ({package['repository'] or ', '.join(package['authors'])})")
        # A crate that bundles C code keeps that code's license in a subdirectory.
        for path in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if path.is_file() and LICENSE_FILE.match(path.name) and path.suffix != ".rs":
                crates_by_text[path.read_text(errors="replace").strip()].append(crate)
    for text, crates in crates_by_text.items():
        print(f"\n{'=' * 80}\n{', '.join(dict.fromkeys(crates))}\n{'=' * 80}\n\n{text}")


if __name__ == "__main__":
    main(sys.argv[1])
