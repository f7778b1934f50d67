"""Translate the file names and JSON fields that earlier releases wrote in a results directory.

Files are translated as they are read, so no other module knows the old names. Histories are not
translated, because their fields have not changed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

# The former name of each renamed file or directory.
FORMER_NAMES = {
    "failure.md": "brief.md",
    "failure.json": "brief.json",
    "failure.html": "brief.html",
    "trace.json": "trail.json",
    "sessions": "nights",
}
# What brief.json has at its start. The two other formats are recognized like current ones.
FORMER_FAILURE_JSON = re.compile(rb'\A\{\s*"headline":.*"blame":', re.DOTALL)

# Maps the location of objects in a document to their old and new field names. A location is a
# dotted path of new names, in which "*" is any key. Lists are traversed implicitly. An object's
# entry must precede those of the objects inside it.
_FieldRenames = Mapping[str, Mapping[str, str]]

_RUN_FIELDS = {"exit": "exit_code", "command": "reproduce", "headline": "summary"}
_RESULTS: _FieldRenames = {
    "": {
        **_RUN_FIELDS,
        "failure": "signature",
        "figures": "metrics",
        "stopped": "stop_reason",
        "reached": "assertion_coverage",
    },
    "results.*": {
        "cause": "message",
        "headline": "summary",
        "quotes": "log_excerpts",
        "attempts": "partial_linearizations",
    },
    "results.*.partial_linearizations": {
        "refusals": "illegal_next_ops",
        "earlier": "omitted_steps",
        "whole": "covers_full_prefix",
    },
    "results.*.partial_linearizations.illegal_next_ops": {"why": "reason", "place": "position"},
}
_TALLY: _FieldRenames = {
    "": {
        "began": "started",
        "exits": "exit_codes",
        "seen": "failures",
        "folders": "directories",
        "reached": "assertion_coverage",
    },
    "failures.*": {**_RUN_FIELDS, "settings": "configurations", "folder": "directory"},
}
_TRACE: _FieldRenames = {
    "steps": {
        "got": "input",
        "did": "effects",
        "changed": "state_changes",
        "ran": "functions",
        "why": "reason",
    }
}
_SHRINK_FIELDS = {"gain": "reduction", "first": "original_run", "smallest": "shrunk_run"}
_FAILURE_REPORT: _FieldRenames = {
    "": {
        "headline": "summary",
        "blame": "attribution",
        "command": "reproduce",
        "picture": "plot",
        "also": "other_failures",
        "contradiction": "conflict_edges",
        "moment": "cluster_state",
    },
    "attribution": {"who": "component", "why": "reason"},
    "shrinking": _SHRINK_FIELDS,
    "operations": {
        "what": "description",
        "when": "interval",
        "wrong": "violation",
        "moment": "cluster_state",
    },
    "faults": {"what": "description", "proof": "evidence"},
    **_TRACE,
}
_RENAMES_BY_FILE: Mapping[str, _FieldRenames] = {
    "results.json": _RESULTS,
    "shrunk.json": {"": _SHRINK_FIELDS},
    FORMER_NAMES["failure.json"]: _FAILURE_REPORT,
    FORMER_NAMES["trace.json"]: _TRACE,
}


def former_path(path: Path) -> Path:
    """Return the path that earlier releases used for a file or directory."""
    return path.with_name(FORMER_NAMES.get(path.name, path.name))


def current_or_former_path(path: Path) -> Path:
    """Return `path`, or its former path if only that exists."""
    former = former_path(path)
    return former if not path.exists() and former.exists() else path


def translate_fields(path: Path, data: bytes) -> bytes:
    """Rename the fields in an earlier release's JSON file to their current names.

    `data` is the content of `path`, whose name determines which fields are renamed.

    Raises:
        msgspec.DecodeError: If `data` may have old names, and is not valid JSON.
    """
    is_former_tally = path.parent.name == FORMER_NAMES["sessions"]
    renames = _TALLY if is_former_tally else _RENAMES_BY_FILE.get(path.name, {})
    old_names = "|".join(old for fields in renames.values() for old in fields)
    if not renames or not re.search(f'"(?:{old_names})"'.encode(), data):
        return data  # Avoid decoding current files twice.
    document = msgspec.json.decode(data)
    for location, fields in renames.items():
        _rename_fields(document, location.split(".") if location else [], fields)
    return msgspec.json.encode(document)


def _rename_fields(value: Any, location: list[str], fields: Mapping[str, str]) -> None:
    """Rename keys in place, by the old-to-new map `fields`, in the JSON objects at `location`.

    `location` is a path of keys within `value`, in which "*" matches any key. Values of an
    unexpected type are left for validation to reject.
    """
    if isinstance(value, list):
        for item in value:
            _rename_fields(item, location, fields)
    elif isinstance(value, dict) and location:
        key, *rest = location
        _rename_fields([*value.values()] if key == "*" else value.get(key), rest, fields)
    elif isinstance(value, dict):
        renamed = {fields.get(name, name): item for name, item in value.items()}
        value.clear()
        value.update(renamed)


def current_generated_name(name: str) -> str:
    """Return the current name of a plan that `fuzz` generated, possibly in an earlier release.

    >>> current_generated_name("explore-raft"), current_generated_name("fuzz-raft")
    ('fuzz-raft', 'fuzz-raft')
    """
    return f"fuzz-{name.removeprefix('explore-')}" if name.startswith("explore-") else name
