"""Checkpoints: copies of a cluster's state, from which other runs start."""

from __future__ import annotations

from weaklink.harness.drivers.live.hosts.scratch_directory import ScratchDirectory


class CheckpointError(Exception):
    """A checkpoint could not be saved. The cluster keeps running, and the message says why."""


class CheckpointStore(ScratchDirectory):
    """A private directory for the checkpoints of one run, with a subdirectory for each.

    It is removed by `close`, or when the process that created it dies.
    """

    def __init__(self) -> None:
        super().__init__("weaklink-checkpoints-")
