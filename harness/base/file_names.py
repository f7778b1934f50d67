"""Names of files and directories in a run directory that several layers use."""

from __future__ import annotations

LOG = "weaklink.log"

# The subdirectories of a node's directory that hold its disk.
WORK, SAFE, DATA = "work", "safe", "data"
DISK_DIRECTORIES = (WORK, SAFE, DATA)
