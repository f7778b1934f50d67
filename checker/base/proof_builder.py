"""Assemble the proof of a violation: its operations, its cycle, and what else the plot must show.

A proof is usually a chain of orders that were observed, closed by one that a guarantee requires.
Some violations have no such cycle, such as a write that is missing from the log. Their proofs have
no edges. They quote the log entries that they need, and argue in their notes.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from weaklink.checker.base.violation import Violation, make_edge
from weaklink.checker.proof.exhibits import Exhibit
from weaklink.checker.proof.proof import ProofEdge, name_operations
from weaklink.checker.proof.rules import Rule
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op


class ProofBuilder:
    """Collects the parts of one proof. Add the edges in the sequence of their cycle.

    Args:
        culprit: The offending operation.
        *related: The other operations of the proof. None is skipped.
        position_noun: The system's word for a position in its log: "zxid" or "revision".

    Attributes:
        notes: Sentences that state what the proof needs apart from its operations and events.
        events: The events to draw.
        exhibits: What else to draw, such as entries of the servers' logs.
    """

    def __init__(
        self, culprit: Call | None, *related: Call | None, position_noun: str = "zxid"
    ) -> None:
        self.notes: list[str] = []
        self.events: list[Op] = []
        self.exhibits: list[Exhibit] = []
        self._culprit = culprit
        self._related = [call for call in related if call and call is not culprit]
        self._names = name_operations(call.invoke.index for call in (culprit, *related) if call)
        self._position_noun = position_noun
        self._edges: list[ProofEdge] = []
        self._position_labels: dict[int, str] = {}
        self._session_labels: dict[int, str] = {}

    @property
    def has_cycle(self) -> bool:
        """Whether any edge has been added."""
        return bool(self._edges)

    def has_call(self, call: Call) -> bool:
        """Return whether an operation is part of this proof."""
        return call.invoke.index in self._names

    def name(self, call: Call) -> str:
        """Return the letter of an operation in the plot."""
        return self._names[call.invoke.index]

    def cite_position(self, call: Call, position: int | None = None, action: str = "") -> str:
        """Label an operation with a position in the log, and return a text such as "zxid 1:5".

        Args:
            call: The operation.
            position: The position, if it is not the one in the operation's response.
            action: What the operation did there, such as "entered", if it has several positions.
        """
        if position is None:
            position = call.position
        text = f"{self._position_noun} {format_zxid(position)}"
        self._position_labels[call.invoke.index] = f"{action} at {text}" if action else text
        return text

    def cite_session(self, call: Call) -> str:
        """Label an operation with its session instead of a position, and return that label."""
        text = f"session {call.last_op.session}"
        self._session_labels[call.invoke.index] = text
        return text

    def cite_event(self, event: Op) -> str:
        """Draw an event with its position in the log, and return a text such as "zxid 1:5"."""
        text = f"{self._position_noun} {format_zxid(event.position)}"
        self.events.append(event)
        self._position_labels[event.index] = text
        return text

    def add_edge(
        self,
        source: Call | Op,
        target: Call | Op,
        kind: str,
        reason: str,
        evidence: Iterable[Call | Op] = (),
    ) -> None:
        """Add the next edge of the cycle. The arguments are those of `make_edge`."""
        self._edges.append(make_edge(source, target, kind, reason, evidence))

    def add_real_time(self, first: Call, second: Call) -> None:
        """Add the edge which says that `first` returned before `second` was invoked."""
        reason = f"{self.name(first)} finished before {self.name(second)} began."
        self.add_edge(first, second, "rt", reason)

    def add_log_order(self, first: Call, second: Call) -> None:
        """Add the edge which says that `first` has a lower position in the log than `second`."""
        reason = (
            f"{self.name(first)} took effect at {self.cite_position(first)}, and "
            f"{self.name(second)} later, at {self.cite_position(second)}."
        )
        self.add_edge(first, second, self._position_noun, reason)

    def note_shared_position(self, first: Call, second: Call, objection: str) -> None:
        """State that two operations have the same position in the log, so neither is first.

        `objection` says in whole sentences why that is wrong.
        """
        self.cite_position(first)
        self.notes.append(
            f"{self.name(first)} and {self.name(second)} both took effect at "
            f"{self.cite_position(second)}, so neither came before the other."
        )
        self.notes.append(objection)

    def build(
        self,
        rule: Rule,
        message: str,
        *,
        exhibits: Iterable[Exhibit] = (),
        **fields: Any,
    ) -> Violation:
        """Return the violation of `rule` that this proof shows. `fields` are its other fields."""
        return Violation(
            rule,
            message,
            self._culprit,
            self._related,
            self._edges,
            notes=self.notes,
            position_labels=sorted((self._position_labels | self._session_labels).items()),
            events=self.events,
            exhibits=[*self.exhibits, *exhibits],
            **fields,
        )
