"""The explanation of a violation: a claim at first, and a proof in the end."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import Counterexample
from weaklink.checker.linearizability.prove.key_violation import KeyViolation
from weaklink.checker.linearizability.prove.messages.phrases import get_call
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.proof import ProofEdge, name_operations
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.values import values_equal

SEARCH_VIOLATION_KIND = "no linearization"


class Explanation(Struct, frozen=True):
    """The operations, the sentence and the reasons that explain a violation.

    Attributes:
        violation: What it explains.
        code: The code of the finding.
        ops: The operations to show.
        culprit: The offending one.
        sentence: The description for the user.
        kind: The kind of violation, as its algorithm names it.
        headline: The headline, if the operations alone do not determine it.
        edges: The cycle that proves the violation, if any.
        notes: What else the proof states.
        named_ops: The operations that `sentence` mentions. None stands for all of `ops`.
        newer_op: The operation that shows which value the culprit should have seen.
        origin_id: A write whose value was observed, although it failed or had another key.
        required_ids: Further operations to show, on whose responses the violation depends.
        optional_ids: The operations that may or may not have taken effect.
        verified: Whether the operations are non-linearizable in isolation, or None if unknown.
        start_states: The formatted start states. Empty if it starts at the start of the history.
        omitted_count: The number of operations of the counterexample that are not in `ops`.
        example: The operations whose partial linearizations to show, if not the whole history's.
    """

    violation: KeyViolation
    code: FindingCode
    ops: tuple[Operation, ...]
    culprit: Operation
    sentence: str
    kind: str = SEARCH_VIOLATION_KIND
    headline: str = ""
    edges: tuple[ProofEdge, ...] = ()
    notes: tuple[str, ...] = ()
    named_ops: tuple[Operation, ...] | None = None
    newer_op: Operation | None = None
    origin_id: int | None = None
    required_ids: frozenset[int] = frozenset()
    optional_ids: frozenset[int] = frozenset()
    verified: bool | None = None
    start_states: tuple[str, ...] = ()
    omitted_count: int = 0
    example: Counterexample | None = None

    @property
    def is_from_search(self) -> bool:
        """Whether no specialized algorithm has named the kind of the violation."""
        return self.kind == SEARCH_VIOLATION_KIND

    @property
    def shown_ids(self) -> set[int]:
        """The IDs of all operations that the proof lists."""
        op_ids = {op.op_id for op in self.ops} | self.required_ids
        if self.origin_id is not None:
            op_ids.add(self.origin_id)
        return op_ids

    @property
    def other_ops(self) -> list[Operation]:
        """The operations that certainly took effect, except the culprit."""
        return [op for op in self.ops if op.op_id != self.culprit.op_id and op.is_certain]

    def is_shown(self, op: Operation) -> bool:
        """Return whether the proof lists an operation."""
        return op.op_id in self.shown_ids

    def name(self, op: Operation) -> str:
        """Return the letter of an operation that the proof lists."""
        op_index = self.violation.history.op_index
        return name_operations(map(op_index, self.shown_ids))[op_index(op.op_id)]

    def join_names(self, *ops: Operation) -> str:
        """Return the letters of some operations, as in "A, B and D"."""
        return join_with_conjunction(sorted(map(self.name, ops)), "and")

    def find_same_result(self) -> list[Operation]:
        """Return the other operations with the culprit's function and result."""
        culprit = self.culprit
        return [
            op
            for op in self.other_ops
            if op.f == culprit.f and values_equal(op.result, culprit.result)
        ]

    def serving_node(self, op: Operation | None = None) -> str:
        """Return the node that served `op` (default: the culprit), or "" if unknown."""
        return get_call(self.violation.history, (op or self.culprit).op_id).served_by

    def with_only(self, ops: Iterable[Operation]) -> Explanation:
        """Return a copy that shows exactly `ops`, which contradict each other from the start."""
        return replace(
            self,
            ops=tuple(ops),
            verified=True,
            start_states=(),
            omitted_count=0,
            optional_ids=frozenset(),
            origin_id=None,
            required_ids=frozenset(),
        )


def build_explanation(
    violation: KeyViolation, code: FindingCode, ops: Iterable[Operation], sentence: str, kind: str
) -> Explanation:
    """Build an explanation that blames the last operation, and lists `ops` once each, in order."""
    by_id = {op.op_id: op for op in ops}
    listed = tuple(by_id[op_id] for op_id in sorted(by_id))
    return Explanation(violation, code, listed, violation.last_op, sentence, kind)
