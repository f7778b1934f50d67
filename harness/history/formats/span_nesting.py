"""Merge the OpenTelemetry spans that describe the same operation.

One request often produces several spans: the client's, one for each attempt, and the server's. A
history records what the client observed, so the outermost span stands for the operation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.history.values import values_equal

_SYNONYMS = {"get": "read", "put": "write"}
_REMOTE_KINDS = ("server", "consumer")  # These may start after their parent has ended.

SpanCells = Mapping[str, Any]


class SpanOperation(Struct, eq=False):
    """A span that records an operation. A missing key, value or end time is None.

    Attributes:
        cells: The span's fields and attributes.
        nested: The other spans of the same operation. Filled in by `merge_nested_spans`.
    """

    cells: SpanCells
    f: str
    key: Any
    value: Any
    start: int
    end: int | None
    nested: list[SpanOperation] = []


def merge_nested_spans(
    operations: Sequence[SpanOperation], all_spans: Sequence[SpanCells]
) -> list[SpanOperation]:
    """Return the outermost span of each operation, with the others in its `nested` list.

    `all_spans` includes the spans that are not operations, because they link the others.
    """
    spans_by_id: dict[str, list[SpanCells]] = {}
    for cells in all_spans:
        spans_by_id.setdefault(cells["span.id"], []).append(cells)
    by_cells = {id(operation.cells): operation for operation in operations}
    ancestors = {
        inner: [
            outer
            for cells in _iter_ancestors(inner.cells, spans_by_id)
            if (outer := by_cells.get(id(cells))) and _is_same_kind(outer.f, inner.f)
        ]
        for inner in operations
    }
    merged = {
        outer for inner in operations for outer in ancestors[inner] if _is_wrapper(outer, inner)
    }
    for inner in sorted(operations, key=lambda operation: len(ancestors[operation])):
        candidates = (outer for outer in reversed(ancestors[inner]) if outer not in merged)
        if outer := next((outer for outer in candidates if _repeats(outer, inner)), None):
            outer.nested.append(inner)
            merged.add(inner)
    return [operation for operation in operations if operation not in merged]


def _iter_ancestors(
    span: SpanCells, spans_by_id: Mapping[str, list[SpanCells]]
) -> Iterator[SpanCells]:
    """Yield the spans that caused `span`, nearest first."""
    seen = {id(span)}
    queue = [span]
    for child in queue:
        # In Zipkin's model, a server span shares the ID of its client span.
        parents = []
        if child["span.id"] and child["span.kind"] == "server":
            parents = [
                other
                for other in spans_by_id[child["span.id"]]
                if other["span.kind"] == "client" and other["span.trace"] == child["span.trace"]
            ]
        for parent_id in filter(None, (child["span.parent"], *child["span.links"])):
            matches = spans_by_id.get(parent_id, [])
            in_trace = [other for other in matches if other["span.trace"] == child["span.trace"]]
            parents += matches if len(matches) == 1 else in_trace
        for parent in parents:
            if id(parent) not in seen:
                seen.add(id(parent))
                queue.append(parent)
                yield parent


def _is_same_kind(f: str, other_f: str) -> bool:
    return _SYNONYMS.get(f, f) == _SYNONYMS.get(other_f, other_f)


def _is_wrapper(outer: SpanOperation, inner: SpanOperation) -> bool:
    """Return whether only the inner span says what the operation was, as in a batch."""
    if outer.value is not None:
        return False
    if outer.key is None and inner.key is not None:
        return True
    return inner.value is not None and not _is_same_kind(outer.f, "read")


def _repeats(outer: SpanOperation, inner: SpanOperation) -> bool:
    """Return whether a descendant with the same name describes the same operation as `outer`."""
    is_later = outer.end is not None and inner.start > outer.end
    if is_later and inner.cells["span.kind"] not in _REMOTE_KINDS:
        return False
    has_same_value = _is_missing_or_equal(inner.value, outer.value) or _is_same_kind(
        outer.f, "read"
    )
    return _is_missing_or_equal(inner.key, outer.key) and has_same_value


def _is_missing_or_equal(inner: Any, outer: Any) -> bool:
    return inner is None or values_equal(inner, outer)
