"""Load a history from a file in any supported format, or from a run directory."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.history.formats.column_mapping import ColumnMapping
from weaklink.harness.history.formats.file_loader import load_file
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState


def load(
    path: Path | str,
    format: str | None = None,
    *,
    split_key: bool = False,
    columns: str | Path | ColumnMapping | None = None,
) -> History:
    """Read the history in a file or in a run directory.

    If no operation has a time, or all have the same time, they are ordered as in the file.

    Args:
        path: A history file, or a run directory under results/.
        format: "jsonl", "edn", "log" (Jepsen's), "csv" or "spans" (OpenTelemetry). None detects
            the format from the content.
        split_key: Split `[key value]` pairs, as written by `jepsen.independent`.
        columns: Maps columns or attributes to fields, like `weaklink check --columns`.

    Raises:
        HistoryError: If the content cannot be read. The message has the file and line.
        UserError: If the file is missing or the format is unknown.
    """
    if Path(path).is_dir():
        return _load_run(Path(path))
    return load_file(path, format, split_key=split_key, columns=columns)


def _load_run(run_dir: Path) -> History:
    """Read the history in a run directory, with each node's final state if it was saved."""
    from weaklink.harness.store.run_directory import (
        HISTORY_FILE,
        load_history,
        load_log,
        load_node_states,
    )

    if not (run_dir / HISTORY_FILE).is_file():
        raise UserError(f"{run_dir}: no {HISTORY_FILE} in this directory")
    node_states = load_node_states(run_dir) or {  # Other tools may have saved only the logs.
        path.parent.name: NodeState(load_log(path), None, "")
        for path in sorted(run_dir.glob("*/log.jsonl"))
    }
    history = load_history(run_dir, node_states)
    if not len(history):
        raise HistoryError(
            f"{run_dir / HISTORY_FILE}:1: the file is empty",
            path=str(run_dir / HISTORY_FILE),
            line=1,
        )
    return history
