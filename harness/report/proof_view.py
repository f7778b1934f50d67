"""The one view of a proof from which the text, the page and the plots are made.

A proof refers to operations and events by their indices. The view looks them up in the history,
puts them into words, and finds the period and the faults that belong to them.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from itertools import islice, permutations
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.codes import FindingCode, find_rule
from weaklink.checker.proof.exhibits import ClientPeriod, SpaceTimeDiagram
from weaklink.checker.proof.proof import OTHER_VALUE, ProofEdge
from weaklink.checker.proof.transaction_rules import state_transaction_rule
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import (
    join_truncated,
    join_with_conjunction,
    pluralize,
    sanitize_line,
)
from weaklink.harness.history.formatting import (
    READ_OPS,
    format_call_label,
    format_route,
    format_unquoted,
    format_value,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import value_key
from weaklink.harness.report.edge_kinds import get_edge_kind
from weaklink.harness.report.swimlanes import (
    describe_observation,
    distance_to_time,
    get_return_time,
    index_calls,
)
from weaklink.harness.report.transaction_text import (
    ArrowMeaning,
    format_conclusion,
    format_sentence,
    format_transaction,
    list_arrow_meanings,
)
from weaklink.nemesis.recorded.intervals import FaultInterval

MAX_OPS_WITHOUT_CYCLE = 26  # To plot. A cycle is always drawn with all its operations.
MAX_START_STATES = 6  # More possible start states than this are not listed.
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


class ProofView:
    """An anomaly's proof, with what the history knows about it.

    Attributes:
        is_timed: Whether times are real. Otherwise they are indices in the history.
        calls: The proof's operations that the history has, by invocation index, in that order.
        events: The proof's events, such as watch events, in order.
    """

    def __init__(self, anomaly: Anomaly, history: History) -> None:
        self.anomaly = anomaly
        self.proof = anomaly.proof
        self.is_timed = history.is_timed
        self.calls = dict(sorted(index_calls(history, set(self.proof.ops)).items()))
        self.events = _find_events(history, set(self.proof.events))

    # The operations and events

    @cached_property
    def items(self) -> dict[int, ProofItem]:
        """The description of each operation and event, by its index in the history."""
        names = self.proof.names
        positions = self.proof.positions
        calls = list(self.calls.values())
        has_several_keys = len({value_key(call.invoke.key) for call in calls}) > 1
        elements = _list_disputed_elements(self.anomaly, calls)
        items = {}
        for index, call in self.calls.items():
            text = format_call_label(call, _MAX_VALUE_WIDTH, _MAX_STEPS)
            if self.is_about_transactions:  # It must have the keys on which they conflict.
                text = format_transaction(self.proof, call)
            elif elements and _is_collection_read(call) and "[..., " in text:
                text = _summarize_read(call, elements)
            if has_several_keys and call.invoke.key is not UNSET:
                text += f" (key {format_unquoted(call.invoke.key)})"
            origin = " · ".join(filter(None, (format_route(call), positions.get(index))))
            items[index] = ProofItem(names[index], text, sanitize_line(origin))
        for event in self.events:
            subject = "session" if event.f == "session" else "notification:"
            text = f"{subject} {describe_observation(event)}"
            items[event.index] = ProofItem("", text, sanitize_line(positions.get(event.index, "")))
        return items

    @property
    def op_count(self) -> int:
        """The number of operations in the contradiction, including those that are not listed."""
        return len(self.proof.ops) + self.proof.omitted_op_count

    def select_calls(self, max_count: int) -> dict[int, Call]:
        """Return the `max_count` of `calls` that are nearest to the culprit, or else the last."""
        indices = list(self.calls)
        culprit = self.proof.culprit
        if culprit is not None and culprit in self.calls:
            time = self.calls[culprit].invoke.time
            indices.sort(key=lambda i: (i == culprit, -distance_to_time(self.calls[i], time), i))
        return {index: self.calls[index] for index in sorted(indices[-max_count:])}

    # The argument

    @property
    def diagram(self) -> SpaceTimeDiagram | None:
        """The steps of the nodes, if the proof is about those instead of operations."""
        return next(iter(self.proof.list_exhibits(SpaceTimeDiagram)), None)

    @cached_property
    def is_about_transactions(self) -> bool:
        """Whether the proof is shown as a graph of transactions, with numbered `sentences`."""
        return self.proof.cites_micro_ops

    @property
    def cycle(self) -> tuple[ProofEdge, ...]:
        """The cycle, if it is shown as a sequence of `items`, and not as such a graph."""
        return () if self.is_about_transactions else self.proof.cycle

    def describe_order(self, edge: ProofEdge) -> str:
        """Say which kind of order an edge of `cycle` is, in plain words and with its term."""
        return get_edge_kind(edge.kind).title

    @property
    def sentences(self) -> list[str]:
        """The sentence for each edge of a proof about transactions."""
        return [format_sentence(self.proof, edge) for edge in self.proof.edges]

    @property
    def conclusion(self) -> str:
        """The contradiction to which `sentences` lead."""
        return format_conclusion(self.proof)

    @property
    def arrow_meanings(self) -> list[ArrowMeaning]:
        """The legend of the graph of transactions."""
        return list_arrow_meanings(self.proof)

    @property
    def level(self) -> str:
        """The consistency level that the transactions violate."""
        assert self.anomaly.finding is not None
        return str(self.anomaly.finding.details["level"])

    @property
    def rule(self) -> str:
        """The broken rule in a few sentences, or "" if the anomaly's code has no single rule."""
        if self.anomaly.finding is None:
            return ""
        if self.is_about_transactions:
            return state_transaction_rule(self.anomaly, self.level)
        rule = find_rule(self.anomaly.finding.code)
        return rule.statement if rule else ""

    @property
    def label(self) -> str:
        """What is wrong with the culprit, or ""."""
        return sanitize_line(self.proof.label)

    @property
    def optional_note(self) -> str:
        """What it means that an operation of this proof is optional."""
        if self.proof.start_states:
            return "may already have taken effect"
        return "its result does not matter"

    @property
    def start_clause(self) -> str:
        """A clause that names the states in which the operations may start, or ""."""
        return describe_start_states(self.proof.start_states)

    # The period

    @cached_property
    def plotted_calls(self) -> list[Call]:
        """The operations that a plot has space for."""
        calls = self.calls if self.proof.edges else self.select_calls(MAX_OPS_WITHOUT_CYCLE)
        return list(calls.values())

    @cached_property
    def times(self) -> list[Nanos]:
        """When a plotted operation, an event or a client's period begins or ends, in order."""
        times = {event.time for event in self.events}
        for call in self.plotted_calls:
            times.add(call.invoke.time)
            if (return_time := get_return_time(call)) is not None:
                times.add(return_time)
        for period in self.proof.list_exhibits(ClientPeriod):
            times.update((period.start, period.end))
        return sorted(times)

    @property
    def window(self) -> tuple[Nanos, Nanos]:
        """The period of `times` and of the fault after a lost write, with 10% on each side."""
        times = list(self.times)
        if self.anomaly.next_fault_time is not None:
            times.append(self.anomaly.next_fault_time)
        first = min(times, default=self.anomaly.window[0])
        last = max(times, default=self.anomaly.window[1])
        padding = max((last - first) // 10, 1)
        return first - padding, max(last, first) + padding

    def select_nearest(self, bands: Sequence[FaultInterval], count: int) -> list[FaultInterval]:
        """Return the `count` intervals that are nearest to any of `times`, in their order.

        The fault that lost a write follows it, and may be long before the read that shows it.
        Of equally near intervals, those nearest to the operation that is wrong are preferred.
        """
        culprit = self.calls.get(-1 if self.proof.culprit is None else self.proof.culprit)
        anomaly_times = [culprit.end_time] if culprit else self.times[-1:]

        def measure_distance(band: FaultInterval, times: Sequence[Nanos]) -> Nanos:
            return min((max(band.start - time, time - band.end, 0) for time in times), default=0)

        def rank(band: FaultInterval) -> tuple[Nanos, Nanos]:
            return measure_distance(band, self.times), measure_distance(band, anomaly_times)

        nearest = sorted(bands, key=rank)[:count]
        return [band for band in bands if band in nearest]


def _find_events(history: History, indices: set[int]) -> list[Op]:
    if not indices:
        return []
    return [
        replace(history.ops[position], index=history.op_index(position))
        for position in range(len(history))
        if history.op_index(position) in indices
    ]


def describe_start_states(start_states: Sequence[str]) -> str:
    """Format a clause that names the states from which a counterexample cannot be linearized.

    Returns "" if the counterexample starts at the beginning of the history.

    >>> describe_start_states(["4", OTHER_VALUE])
    ', from any starting state'
    >>> describe_start_states(["[1]"])
    ', beginning with [1]'
    >>> describe_start_states(["1", "2", "3", "4"])
    ', beginning with 1, 2, 3 or 4'
    """
    if not start_states:
        return ""
    if OTHER_VALUE in start_states or len(start_states) > MAX_START_STATES:
        return ", from any starting state"
    return f", beginning with {join_with_conjunction(start_states, 'or')}"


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
