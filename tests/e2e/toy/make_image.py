"""Writes the toy store as an archive in the format of `docker save`, from this machine's Python.

Usage: make_image.py ARCHIVE [SETTINGS]. The image is named localhost/toy:1. It has `python3` in its PATH,
/app/server.py, and the user `toy`. Python needs the flag -S there. SETTINGS is JSON for the image's configuration.
"""

import hashlib
import io
import json
import platform
import subprocess
import sys
import tarfile
from pathlib import Path

SERVER = Path(__file__).with_name("server.py")
PYTHON = str(Path(sys.executable).resolve())

# Imports what the server imports, and prints every file that the interpreter has loaded.
LIST_FILES = """
import encodings.idna, os, sys
exec("".join(line for line in open(sys.argv[1]) if line.startswith(("import ", "from "))))
print(*(getattr(module, "__file__", None) or "" for module in list(sys.modules.values())))
"""


def needed_files() -> set[str]:
    files = {PYTHON, *subprocess.check_output([PYTHON, "-S", "-c", LIST_FILES, SERVER], text=True).split()}
    binaries = [file for file in files if not file.endswith(".py")]
    libraries = subprocess.check_output(["ldd", *binaries], text=True).split()
    return files | {word for word in libraries if word.startswith("/") and not word.endswith(":")}


def archive(files: dict[str, bytes], links: dict[str, str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, content in sorted(files.items()):
            entry = tarfile.TarInfo(name.lstrip("/"))
            entry.size, entry.mode = len(content), 0o755
            tar.addfile(entry, io.BytesIO(content))
        for name, target in links.items():
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.SYMTYPE, target
            tar.addfile(entry)
    return buffer.getvalue()


def main(path: str, settings: str = "{}") -> None:
    python = archive({file: Path(file).read_bytes() for file in needed_files()}, {"opt/bin/python3": PYTHON})
    accounts = {"etc/passwd": b"toy:x:4242:4242::/app:\n", "etc/group": b"certs:x:77:toy\n"}
    toy = archive({"app/server.py": SERVER.read_bytes(), **accounts}, {})
    config = {
        "os": "linux",
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "config": {"Env": ["PATH=/opt/bin"], **json.loads(settings)},
        "rootfs": {
            "type": "layers",
            "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}" for layer in (python, toy)],
        },
    }
    manifest = [{"Config": "config.json", "RepoTags": ["localhost/toy:1"], "Layers": ["python.tar", "toy.tar"]}]
    files = {"python.tar": python, "toy.tar": toy}
    files |= {"manifest.json": json.dumps(manifest).encode(), "config.json": json.dumps(config).encode()}
    Path(path).write_bytes(archive(files, {}))


if __name__ == "__main__":
    main(*sys.argv[1:])
