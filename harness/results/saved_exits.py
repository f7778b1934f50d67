"""Save the facts about the exits of a run's nodes, so that `weaklink check` can judge them."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

from msgspec import Struct

from weaklink.harness.interfaces.node_exits import ExitRecord
from weaklink.harness.plan.migration import FORMAT_VERSION
from weaklink.harness.results.run_directory import RunDirectory, safe_read_json, write_json

EXITS_FILE = "exits.json"


class SavedExits(Struct, frozen=True):
    """The content of EXITS_FILE. `is_complete` says whether the checks of the run's end applied."""

    format_version: int
    is_complete: bool
    record: ExitRecord


def save_exits(run_dir: RunDirectory, record: ExitRecord, *, is_complete: bool) -> None:
    """Write the record of a run in which a node exited or did not start."""
    if record.exits:
        saved = SavedExits(FORMAT_VERSION, is_complete, record)
        run_dir.export(EXITS_FILE, partial(write_json, value=saved))


def load_exits(run_dir: Path) -> SavedExits | None:
    """Return a run's record, or None if it has none, as the runs of earlier releases do.

    Raises:
        UserError: If the file cannot be read.
    """
    path = run_dir / EXITS_FILE
    return safe_read_json(path, SavedExits) if os.path.lexists(path) else None
