"""An entry point that changes everything in some directories, and then becomes the toy store.

Usage: careless.py DIRECTORY[:DIRECTORY…] SERVER ARGUMENT…. It needs root. It fails unless the first directory has an
unchanged file named `notes`.
"""

import os
import sys

directories = sys.argv[1].split(":")
with open(os.path.join(directories[0], "notes")) as notes:
    assert notes.read() == "mine\n", "the configuration is not a fresh copy"
for directory in directories:
    with open(os.path.join(directory, "notes"), "a") as notes:
        notes.write("changed\n")
    for name in [".", *os.listdir(directory)]:
        os.chmod(os.path.join(directory, name), 0o777)
        os.chown(os.path.join(directory, name), 999, 999)
os.execv(sys.executable, [sys.executable, "-S", *sys.argv[2:]])
