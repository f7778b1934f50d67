"""Name the operations and events of an anomaly's proof, alike for every kind of report."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import islice, permutations
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.history.formatting import (
    READ_OPS,
    format_call_label,
    format_route,
    format_unquoted,
    format_value,
)
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import value_key
from weaklink.harness.report.swimlanes import describe_observation

# Labels are wrapped, and a proof may depend on any part of a value, so little is left out.
_MAX_VALUE_WIDTH = 64
_MAX_STEPS = 6
_MAX_ELEMENTS = 3  # Of those that one read has, and another lacks.
_ELEMENT_OPS = ("add", "append", "remove")
_MISSING_ELEMENT_CODES = (
    FindingCode.DIVERGENT_READS,
    FindingCode.ELEMENT_LOST,
    FindingCode.ELEMENT_MISSING_ON_NODE,
    FindingCode.ELEMENT_STALE,
)


class ProofItem(Struct, frozen=True):
    """An operation or an event to which a proof refers.

    Attributes:
        name: The letter of an operation, or the name of a transaction. An event has none.
        text: What happened, such as "read → 4".
        origin: Where it happened, such as "process 3 → n2 · zxid 1:35".
    """

    name: str
    text: str
    origin: str

    @property
    def label(self) -> str:
        """The name and the text, as in "B: read → 4"."""
        return ": ".join(filter(None, (self.name, self.text)))


def describe_proof_items(
    anomaly: Anomaly, calls: Mapping[int, Call], observations: Iterable[Op] = ()
) -> dict[int, ProofItem]:
    """Describe an anomaly's operations and events, by their indices in the history.

    Args:
        anomaly: The anomaly.
        calls: Client operations by invocation index. Those that are missing are not described.
        observations: The history's watch and session events.
    """
    names = anomaly.proof.names
    positions = anomaly.proof.positions
    indices = [i for i in sorted(anomaly.proof.ops) if i in calls]
    has_several_keys = len({value_key(calls[i].invoke.key) for i in indices}) > 1
    elements = _list_disputed_elements(anomaly, [calls[i] for i in indices])
    items = {}
    for index in indices:
        call = calls[index]
        text = format_call_label(call, _MAX_VALUE_WIDTH, _MAX_STEPS)
        if elements and _is_collection_read(call) and "[..., " in text:
            text = _summarize_read(call, elements)
        if has_several_keys and call.invoke.key is not UNSET:
            text += f" (key {format_unquoted(call.invoke.key)})"
        origin = " · ".join(filter(None, (format_route(call), positions.get(index))))
        items[index] = ProofItem(names.get(index, ""), text, sanitize_line(origin))
    for event in observations:
        if event.index in anomaly.proof.events:
            subject = "session" if event.f == "session" else "notification:"
            text = f"{subject} {describe_observation(event)}"
            items[event.index] = ProofItem("", text, sanitize_line(positions.get(event.index, "")))
    return items


def _is_collection_read(call: Call) -> bool:
    return call.is_ok and call.invoke.f in READ_OPS and type(call.result) in (list, tuple)


def _list_disputed_elements(anomaly: Anomaly, calls: Sequence[Call]) -> list[Any]:
    """Return the elements that `calls` add or remove, or else a few that only some of them read."""
    elements = [call.invoke.value for call in calls if call.invoke.f in _ELEMENT_OPS]
    if not elements and anomaly.finding and anomaly.finding.code in _MISSING_ELEMENT_CODES:
        for earlier, later in permutations(filter(_is_collection_read, calls), 2):
            seen = set(map(value_key, later.result))
            missing = (element for element in earlier.result if value_key(element) not in seen)
            elements += islice(missing, _MAX_ELEMENTS)
    return list({value_key(element): element for element in elements}.values())


def _summarize_read(call: Call, elements: Sequence[Any]) -> str:
    """Format a long result by which of `elements` it has: "read → 68 items, with 3, without 56"."""
    wanted = set(map(value_key, elements))
    present = [element for element in call.result if value_key(element) in wanted]
    seen = set(map(value_key, present))
    absent = [element for element in elements if value_key(element) not in seen]
    parts = [f"{call.invoke.f} → {pluralize(len(call.result), 'item')}"]
    for word, group in (("with", present), ("without", absent)):
        if group:
            parts.append(f"{word} {join_truncated(list(map(format_value, group)), _MAX_STEPS)}")
    return ", ".join(parts)
