"""The directory that holds checkpoints."""

from __future__ import annotations

from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory

STORE_PREFIX = "weaklink-checkpoints-"


class CheckpointError(Exception):
    """A checkpoint could not be saved. The cluster keeps running, and the message says why."""


class CheckpointStore(ScratchDirectory):
    """A private directory for the checkpoints of one run, with a subdirectory for each.

    It is removed by `close`, or when the process that created it dies. So are the parts that a
    container engine keeps.
    """

    def __init__(self) -> None:
        super().__init__(STORE_PREFIX, has_hook=True)
