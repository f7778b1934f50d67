"""The accepted failures of earlier releases, which did not tell cells or episodes apart."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.input_limits import MAX_YAML_BYTES
from weaklink.harness.plan.migration.versions import find_format_comment, read_if_regular
from weaklink.harness.plan.yaml_source import parse_yaml_file

EVERY_CELL = "*"
EVERY_EPISODE = "*"
_IN_EPISODE = "in episode "
_FORMAT_1_HEADER = b"# Findings that do not fail a search."


def migrate_accepted_failures(entries: Any, path: Path, plan_file: Path) -> None:
    """Let the `campaign_failures` of the file `path` apply to the runs that they used to."""
    if not isinstance(entries, list):
        return
    mappings = [entry for entry in entries if isinstance(entry, dict)]
    _add_cells(mappings, path, plan_file)
    for entry in mappings:
        with suppress(AttributeError, LookupError, TypeError):  # The caller reports such errors.
            entry["seen"] += _list_missing_episodes(entry["seen"])


def _list_missing_episodes(seen: list[Any]) -> list[Any]:
    """Return a line of `seen` for each episode that a line without a `plan_digest` has counted.

    Format 2 counted episodes among the `faults`, if it knew when the failure had occurred.
    """
    listed = {(line["configuration"], line.get("episode")) for line in seen}
    added = []
    for line in seen:
        if line.get("plan_digest") or line.get("episode") or not line.get("failed"):
            continue
        faults = line.get("faults") or {_IN_EPISODE + EVERY_EPISODE: line["failed"]}
        for phrase, failed in faults.items():
            episode = phrase.removeprefix(_IN_EPISODE)
            if episode != phrase and (line["configuration"], episode) not in listed:
                counts = {"episode": episode, "runs": line["runs"], "failed": failed}
                added.append({"configuration": line["configuration"], **counts})
    return added


def _add_cells(mappings: list[dict[str, Any]], path: Path, plan_file: Path) -> None:
    """Let the entries of the prerelease apply to every cell.

    Release 0.1.0 wrote the same format, but named a cell whenever the plan had a matrix.
    """
    text = read_if_regular(path, MAX_YAML_BYTES)
    if _FORMAT_1_HEADER not in text or find_format_comment(text):
        return
    if mappings and not any("cell" in entry for entry in mappings) and _has_matrix(plan_file):
        for entry in mappings:
            entry["cell"] = EVERY_CELL


def migrate_cell(cell: str, plan_file: Path, version: int) -> str:
    """Return the cells that `cell` meant for a search of `plan_file` in the given format."""
    return EVERY_CELL if version == 1 and not cell and _has_matrix(plan_file) else cell


def _has_matrix(plan_file: Path) -> bool:
    with suppress(UserError):  # Whatever reads the plan reports its errors.
        return plan_file.is_file() and bool(parse_yaml_file(plan_file, {}, []).child("matrix"))
    return False
