"""The kinds of object, and what they say about a violation."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.cells import CellView
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.key_violation import get_bundled_name
from weaklink.checker.linearizability.prove.messages import generic
from weaklink.checker.linearizability.prove.objects import (
    counters_and_lists,
    ids,
    locks,
    queues,
    registers,
    sets,
    versions,
)
from weaklink.checker.linearizability.prove.objects.kind import ObjectKind
from weaklink.checker.models.base import Model

# A model such as `kv` has several kinds, depending on its operations. The first answer is used.
OBJECT_KINDS = (
    *registers.KINDS,
    *counters_and_lists.KINDS,
    *sets.KINDS,
    *queues.KINDS,
    *locks.KINDS,
    *ids.KINDS,
    *versions.KINDS,
)


def select_cell_view(model: Model, ops: Sequence[Operation]) -> type[CellView] | None:
    """Return the class that views an object as cells, or None if there is none."""
    for kind in _list_kinds(model):
        if kind.cells and kind.cells.is_applicable(model, ops):
            return kind.cells
    return None


def format_headline(explanation: Explanation) -> str:
    """Summarize a violation in one line, in the words of its kind of object if any fit."""
    if explanation.headline:
        return explanation.headline
    for kind in _list_kinds(explanation.violation.model):
        if kind.format_headline and (headline := kind.format_headline(explanation)):
            return headline
    return generic.format_headline(explanation)


def list_arguments(explanation: Explanation) -> tuple[str, ...]:
    """Return the sentences that prove a violation without a cycle, or none if no argument fits."""
    if explanation.is_shown(explanation.culprit):
        for kind in _list_kinds(explanation.violation.model):
            if kind.argue and (sentences := tuple(kind.argue(explanation))):
                return sentences
    return ()


def _list_kinds(model: Model) -> list[ObjectKind]:
    return [kind for kind in OBJECT_KINDS if get_bundled_name(model) in kind.models]
