"""Put the picture of a saved failure into words, for screens on which it is too small to read."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.results.headlines import capitalize_sentence
from weaklink.harness.results.run_directory import FAILURE_JSON_FILE, safe_read_json

MAX_OPERATIONS = 12


class _SavedOperation(Struct, frozen=True):
    description: str
    name: str = ""
    client: str = ""
    node: str = ""
    interval: str = ""


class _SavedProof(Struct, frozen=True):
    """The fields of failure.json that state its proof."""

    details: str = ""
    operations: tuple[_SavedOperation, ...] = ()
    conflict_edges: tuple[str, ...] = ()


def load_caption(run_dir: Path | None) -> list[str]:
    """Return the lines of the proof of a run's failure, or else the check's message."""
    if run_dir is None:
        return []
    try:
        proof = safe_read_json(run_dir / FAILURE_JSON_FILE, _SavedProof)
    except UserError:
        return []
    lines = [capitalize_sentence(proof.details)]
    if proof.conflict_edges:
        lines = [*map(_describe_operation, proof.operations[:MAX_OPERATIONS])]
        if omitted := len(proof.operations[MAX_OPERATIONS:]):
            lines.append(f"Further operations: {omitted:,}.")
        lines += proof.conflict_edges
    return [sanitize_line(line) for line in lines if line]


def _describe_operation(op: _SavedOperation) -> str:
    label = ": ".join(filter(None, (op.name, op.description)))
    route = " through ".join(filter(None, (op.client, op.node)))
    return ", ".join(filter(None, (label, route, op.interval)))
