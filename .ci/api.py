#!/usr/bin/env python3
"""Builds the API documentation without warnings, and compares what it shows with the listing in .ci/api.txt.

Usage: .ci/api.py [--update] [ARGUMENTS OF cargo doc...]

With --update, it rewrites the listing. Stable Rust has no other description of an API, so this reads rustdoc's HTML.
"""

import difflib
import html
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LISTING = ROOT / ".ci/api.txt"
HEADER = "# The documented API (docs/guide/rust.md). To regenerate this file, run `.ci/api.py --update`."


def output(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def build_docs(arguments: list[str]) -> list[Path]:
    """Returns the directory with the pages of each library in the workspace."""
    environment = os.environ | {
        "CARGO_BUILD_WARNINGS": "deny",
        # The step `lints` of .ci/run uses this wrapper. With it, Cargo reuses the crates that it has checked.
        "RUSTC_WORKSPACE_WRAPPER": output("rustc", "--print", "sysroot") + "/bin/clippy-driver",
        "CLIPPY_ARGS": "",
    }
    command = ["cargo", "doc", "--workspace", "--lib", "--no-deps", "--quiet", *arguments]
    if subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode != 0:
        sys.exit("cargo doc failed")
    metadata = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))
    names = sorted(package["name"].replace("-", "_") for package in metadata["packages"])
    return [Path(metadata["target_directory"], "doc", name) for name in names]


def plain_text(markup: str) -> str:
    """Removes the tags, and the controls that rustdoc puts into a declaration."""
    markup = re.sub(r'<summary.*?</summary>|<a href="#" class="tooltip".*?</a>', "", markup, flags=re.DOTALL)
    return html.unescape(re.sub(r"<[^>]*>", "", markup.replace("<div", " <div")))


def one_line(code: str) -> str:
    return " ".join(code.split()).replace("( ", "(").replace(", )", ")").removesuffix(",")


def describe(page: str) -> Iterator[str]:
    """Yields the declaration of an item, and the signatures of its inherent methods and constants."""
    declaration = re.search(r'<pre class="rust item-decl">(.*?)</pre>', page, re.DOTALL)
    if declaration is None:
        sys.exit("a page has no declaration; rustdoc's HTML may have changed")
    lines = (line.rstrip() for line in plain_text(declaration[1]).splitlines())
    yield from (line for line in lines if line and not line.lstrip().startswith("//"))
    inherent = re.search(r'<div id="implementations-list">(.*?)<h2 id="[a-z-]*(?:implementations|methods)', page, re.DOTALL)
    for signature in re.findall(r'<h4 class="code-header">(.*?)</h4>', inherent[1] if inherent else "", re.DOTALL):
        yield one_line(plain_text(signature))


def list_crate(directory: Path) -> Iterator[str]:
    index = (directory / "all.html").read_text()
    items = re.findall(r'<li><a href="([^"#]+\.html)">([^<]+)</a></li>', index)
    for link, name in sorted(items, key=lambda item: item[1]):
        yield f"{directory.name}::{name}"
        yield from (f"    {line}" for line in describe((directory / link).read_text()))
    for module in sorted(directory.rglob("index.html")):
        path = "::".join(module.parent.relative_to(directory.parent).parts)
        exports = re.findall(r'<dt id="reexport\.[^>]*><code>(.*?)</code>', module.read_text())
        yield from sorted(f"{path}: {plain_text(export)}" for export in exports)


def main() -> None:
    directories = build_docs([argument for argument in sys.argv[1:] if argument != "--update"])
    lines = [HEADER, *(line for directory in directories for line in list_crate(directory))]
    if "tribunal_runner::TestBuilder" not in lines:
        sys.exit("the listing lacks TestBuilder; rustdoc's HTML may have changed")
    if "--update" in sys.argv:
        LISTING.write_text("\n".join(lines) + "\n")
    changes = list(difflib.unified_diff(LISTING.read_text().splitlines(), lines, "listed", "documented", lineterm=""))
    if changes:
        print("\n".join(changes))
        sys.exit("The documented API has changed. If that is intended, run `.ci/api.py --update` and commit the listing.")
    print(f"  {len(lines)} lines of API match the listing")


if __name__ == "__main__":
    main()
