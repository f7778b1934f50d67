"""Names of files and directories that several layers use."""

from __future__ import annotations

RUN_LOG_FILE = "weaklink.log"
ACCEPTED_SUFFIX = ".accepted.yaml"  # The accepted findings of searches, next to their plan.
SWEEPS_DIRECTORY = "sweeps"  # In results/, has the report of each sweep.
ACCEPT_DIRECTORY = ".accept"  # In results/, has the runs of the last `weaklink accept`.
VERIFY_DIRECTORY = ".verify"  # In results/, is the results directory of `weaklink verify`.
UNFINISHED_SUFFIX = ".unfinished"  # In results/sessions/, marks a command that has not finished.

# The subdirectories of a node's directory that hold its disk.
WORK_DIR = "work"
SYNCED_DIR = "safe"
DATA_DIR = "data"
DISK_DIRECTORIES = (WORK_DIR, SYNCED_DIR, DATA_DIR)
