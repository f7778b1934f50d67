"""Load a history from a file in any supported format, a run directory or a Jepsen store."""

from __future__ import annotations

from pathlib import Path

from weaklink.harness.base.errors import HistoryError, UserError
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.importers.column_mapping import ColumnMapping
from weaklink.harness.importers.compression import COMPRESSED_SUFFIXES
from weaklink.harness.importers.file_loader import (
    HISTORY_FILE_VARIANTS,
    HISTORY_FILES,
    INDEPENDENT_NOTE,
    apply_mapping,
    load_file,
)
from weaklink.harness.importers.jepsen_store import (
    TEXT_HISTORY,
    complete_values,
    lacks_poll_results,
)


def load(
    path: Path | str,
    format: str | None = None,
    *,
    split_key: bool = False,
    columns: str | Path | ColumnMapping | None = None,
) -> History:
    """Read the history in a file, a run directory or a Jepsen store.

    If no operation has a time, or all have the same time, they are ordered as in the file.

    Args:
        path: A history file, a run directory under results/, or the directory of a Jepsen test. A
            directory with a `latest` link stands for the target of that link. A file may be
            compressed with gzip, bzip2 or xz, or be a zip or tar archive of one test.
        format: "jsonl", "edn", "log" (Jepsen's) or "csv". None detects the format from the content.
        split_key: Split `[key value]` pairs, as written by `jepsen.independent`.
        columns: Maps the names in a file of any format to fields, like `weaklink check --columns`.

    Raises:
        HistoryError: If the content cannot be read. The message has the file and line.
        UserError: If the file is missing or the format is unknown.
    """
    if not Path(path).is_dir():
        return load_file(path, format, split_key=split_key, columns=columns)
    file = find_history_file(Path(path))
    if file is None:
        raise UserError(
            f"{path}: no {', '.join(HISTORY_FILES)} or `latest` link in this "
            "directory. Give the directory of one run or test"
        )
    if file.name == "history.jsonl" and (file.parent / "plan.yaml").is_file():
        mapping = columns if isinstance(columns, ColumnMapping) else ColumnMapping(columns or "")
        return apply_mapping(_load_run(file.parent), mapping, str(file))
    is_independent = (file.parent / "independent").is_dir()
    history = load_file(file, format, split_key=split_key or is_independent, columns=columns)
    history.assumptions += (f"read {file}",)
    text_files = (file.with_name(TEXT_HISTORY + suffix) for suffix in ("", *COMPRESSED_SUFFIXES))
    text_file = next(filter(Path.is_file, text_files), file)
    if text_file != file and lacks_poll_results(history):
        history = complete_values(history, load_file(text_file, columns=columns))
    if is_independent and not split_key:
        history.assumptions += (INDEPENDENT_NOTE,)
    if file.name.startswith("history.jsonl"):
        history.node_states = _load_final_states(file.parent)
    return history


def find_history_file(directory: Path) -> Path | None:
    """Return the history file of a run or a Jepsen test, following a `latest` link, or None."""
    candidates = (
        parent / name
        for parent in (directory, directory / "latest")
        for name in HISTORY_FILE_VARIANTS
    )
    return next((file for file in candidates if file.is_file()), None)


def _load_final_states(run_dir: Path) -> dict[str, NodeState]:
    from weaklink.harness.results.run_directory import load_log, load_node_states

    return load_node_states(run_dir) or {  # Other tools may have saved only the logs.
        path.parent.name: NodeState(load_log(path), None, "")
        for path in sorted(run_dir.glob("*/log.jsonl"))
    }


def _load_run(run_dir: Path) -> History:
    """Read the history in a run directory, with each node's final state if it was saved."""
    from weaklink.harness.results.run_directory import HISTORY_FILE, load_history

    history = load_history(run_dir, _load_final_states(run_dir))
    if not len(history):
        raise HistoryError(
            f"{run_dir / HISTORY_FILE}:1: the file is empty",
            path=str(run_dir / HISTORY_FILE),
            line=1,
        )
    return history
