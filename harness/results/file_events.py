"""The record of what the nodes of a live run did to their files.

A run has one if the driver option `record_file_events` is set, and its hosts can intercept system
calls. Each event would have fired the trigger `{VERB: PATH}`. Of a node's events that differ
only in the numbers in their paths, the record has a few per second.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import msgspec

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId

FILE_EVENTS_FILE = "file-events.jsonl"


class FileEvent(msgspec.Struct, frozen=True):
    """A system call of a node on a file or directory in its data directory.

    Attributes:
        time: The time on the history's clock. The first start of the nodes is not recorded.
        node: The node.
        verb: "syncs", "renames", "creates" or "deletes".
        path: Relative to the data directory, which itself is ".". For a rename, the new name.
    """

    time: Nanos
    node: NodeId
    verb: str
    path: str


def write_file_events(run_directory: Path, events: Iterable[FileEvent]) -> None:
    """Save a run's file events in order of time."""
    ordered = sorted(events, key=lambda event: event.time)
    (run_directory / FILE_EVENTS_FILE).write_bytes(msgspec.json.Encoder().encode_lines(ordered))
