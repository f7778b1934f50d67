"""Verify a transaction verdict independently, by replaying its order or checking its proof."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from typing import Any

from tests.support.oracles.isolation_levels import OracleTransaction, is_valid_schedule
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.isolation_levels import (
    CAUSAL,
    MONOTONIC_ATOMIC_VIEW,
    NO_ORDER,
    PARALLEL_SNAPSHOT,
    PREFIX,
    READ_ATOMIC,
    READ_COMMITTED,
    READ_UNCOMMITTED,
    REAL_TIME_ORDER,
    SNAPSHOT,
    IsolationLevel,
)
from weaklink.checker.transactions.reads_from import WEAKEST_VIOLATED_LEVEL, ReadsFrom
from weaklink.checker.transactions.solver import LevelResult, check_level

OBSERVED_EDGE_KINDS = {"wr", "session", "time"}
TxnEvent = tuple[int, int]  # (transaction, 0 for its start or 1 for its commit)


def check_and_verify(
    txns: Sequence[OracleTransaction],
    reads_from: ReadsFrom,
    level: IsolationLevel,
    keys: Sequence[Any] = (),
) -> LevelResult:
    """Run the checker, verify its schedule or proof, and return its result."""
    result = check_level(reads_from, level, UnlimitedBudget())
    if result.verdict == Verdict.VALID:
        assert is_valid_schedule(txns, level, result.order.tolist())
    elif result.anomaly is not None:
        assert result.anomaly.name in WEAKEST_VIOLATED_LEVEL
    else:
        assert result.verdict == Verdict.INVALID and result.proof is not None
        RegisterProofVerifier(txns, level, keys).verify(result.proof)
    return result


class RegisterProofVerifier:
    """A verifier of cycle proofs over register transactions."""

    def __init__(
        self, txns: Sequence[OracleTransaction], level: IsolationLevel, keys: Sequence[Any] = ()
    ) -> None:
        """Initialize the verifier.

        `keys` maps the proof's key numbers to keys. The default is the order of first appearance.
        """
        self.txns = txns
        self.level = level
        self.keys = list(keys or dict.fromkeys(key for txn in txns for _, key, _ in txn.micro_ops))
        self.has_start_and_commit = level.isolation in (PREFIX, SNAPSHOT)

    def verify(self, proof: CycleProof) -> None:
        """Assert that every step follows, and that no assumption is left undischarged."""
        assert self.verify_steps(proof) == set()

    def verify_steps(self, proof: CycleProof) -> set[tuple[int, int]]:
        """Verify the steps and the cycle, and return the edges that the proof assumes."""
        assumptions = set()
        for i, step in enumerate(proof.steps):
            assert set(map(id, step.premises)) <= set(map(id, proof.steps[:i]))
            if step.rule == "guess":
                assert self.has_write_conflict(step)
                assumptions.add((step.source, step.target))
            elif step.rule == "refuted":
                assert self.has_write_conflict(step) and step.refutation is not None
                assumptions |= self.verify_steps(step.refutation) - {(step.target, step.source)}
            else:
                getattr(self, step.rule or "given")(step, step.premises)
        assert set(map(id, proof.cycle)) <= set(map(id, proof.steps))
        self.assert_cycle(proof.cycle)
        return assumptions

    # Facts from the history

    def final_write(self, t: int, key: Any) -> Any:
        values = [v for f, k, v in self.txns[t].micro_ops if (f, k) == ("w", key)]
        assert values, f"transaction {t} did not write {key!r}"
        return values[-1]

    def assert_read(self, t: int, key: Any, value: Any) -> None:
        assert self.txns[t].outcome == "ok" and ("r", key, value) in self.txns[t].micro_ops

    def has_write_conflict(self, step: ProofStep) -> bool:
        keys = [
            {k for f, k, _ in self.txns[t].micro_ops if f == "w"}
            for t in (step.source, step.target)
        ]
        return bool(keys[0] & keys[1])

    def given(self, step: ProofStep, _: Sequence[ProofStep]) -> None:
        a = self.txns[step.source]
        b = self.txns[step.target]
        if step.kind == "wr":
            assert step.source != step.target
            assert self.level.isolation != READ_UNCOMMITTED or b.ret < a.call
            key = self.keys[step.key]
            self.assert_read(step.target, key, self.final_write(step.source, key))
        elif step.kind == "session":
            assert self.level.order != NO_ORDER
            assert a.process == b.process and a.call < b.call and a.ret != FOREVER
        else:
            assert step.kind == "time" and self.level.order == REAL_TIME_ORDER and a.ret < b.call

    # Inference rules

    def order(self, step: ProofStep, premises: Sequence[ProofStep]) -> None:
        key = self.keys[step.key]
        self.final_write(step.source, key)
        self.assert_read(step.reader, key, self.final_write(step.target, key))
        assert step.kind == "ww" and len({step.source, step.target, step.reader}) == 3
        self.assert_path(premises, (step.source, 1), (step.reader, 0))
        self.assert_visibility_premise(
            step.reader, premises, key, self.final_write(step.target, key)
        )

    def replaced(self, step: ProofStep, _: Sequence[ProofStep]) -> None:
        key = self.keys[step.key]
        a = self.txns[step.source]
        b = self.txns[step.target]
        assert step.kind == "ww" and a is not b and a.outcome == b.outcome == "ok"
        written = {v for f, k, v in a.micro_ops if f != "r" and k == key}
        accesses = [(f, v) for f, k, v in b.micro_ops if k == key]
        assert any(
            written.intersection(seen if isinstance(seen, (list, tuple)) else [seen])
            for (first, seen), (second, _) in combinations(accesses, 2)
            if first == "r" and second != "r"
        )

    def overwritten(self, step: ProofStep, premises: Sequence[ProofStep]) -> None:
        key = self.keys[step.key]
        self.final_write(step.target, key)
        assert step.kind == "rw" and step.source != step.target
        if step.writer < 0:
            self.assert_read(step.source, key, None)
            assert not premises
            return
        assert self.level.isolation not in (
            MONOTONIC_ATOMIC_VIEW,
            READ_ATOMIC,
            CAUSAL,
            PARALLEL_SNAPSHOT,
        )
        self.assert_read(step.source, key, self.final_write(step.writer, key))
        target_event = 1 if self.level.isolation == PREFIX else 0
        self.assert_path(premises, (step.writer, 1), (step.target, target_event))

    def apart(self, step: ProofStep, premises: Sequence[ProofStep]) -> None:
        assert self.level.isolation == SNAPSHOT and self.has_write_conflict(step)
        self.assert_path(premises, (step.source, 0), (step.target, 1))

    def assert_visibility_premise(
        self, reader: int, premises: Sequence[ProofStep], key: Any, value: Any
    ) -> None:
        """Assert that the premises make a writer visible to `reader` at this level."""
        kinds = {step.kind for step in premises}
        isolation = self.level.isolation
        assert isolation not in (READ_UNCOMMITTED, READ_COMMITTED)
        if isolation in (MONOTONIC_ATOMIC_VIEW, READ_ATOMIC):
            assert len(premises) == 1 and kinds <= OBSERVED_EDGE_KINDS
        if isolation == MONOTONIC_ATOMIC_VIEW:
            (step,) = premises
            assert kinds == {"wr"}
            read_key = self.keys[step.key]
            micro_ops = list(self.txns[reader].micro_ops)
            first = micro_ops.index(("r", read_key, self.final_write(step.source, read_key)))
            assert ("r", key, value) in micro_ops[first:]
        if isolation == CAUSAL:
            assert kinds <= OBSERVED_EDGE_KINDS
        if isolation == PARALLEL_SNAPSHOT:
            assert "rw" not in kinds

    # Paths and cycles

    def edge_endpoints(self, step: ProofStep) -> tuple[TxnEvent, TxnEvent]:
        source, target = (0, 1) if step.kind == "rw" else (1, 0)
        if step.kind == "ww" and self.level.isolation == PREFIX:
            target = 1
        return (step.source, source), (step.target, target)

    def is_connected(self, a: TxnEvent, b: TxnEvent) -> bool:
        return a[0] == b[0] and (a[1] <= b[1] or not self.has_start_and_commit)

    def assert_path(self, steps: Sequence[ProofStep], start: TxnEvent, end: TxnEvent) -> None:
        current = start
        for step in steps:
            source, target = self.edge_endpoints(step)
            assert self.is_connected(current, source)
            current = target
        assert self.is_connected(current, end)

    def assert_cycle(self, steps: Sequence[ProofStep]) -> None:
        assert steps
        start = self.edge_endpoints(steps[0])[0]
        self.assert_path(steps, start, start)
        anti_dependencies = [i for i, step in enumerate(steps) if step.kind == "rw"]
        if (
            self.level.isolation in (MONOTONIC_ATOMIC_VIEW, READ_ATOMIC, CAUSAL, PARALLEL_SNAPSHOT)
            and anti_dependencies
        ):
            (i,) = anti_dependencies
            key = self.keys[steps[i].key]
            rest = [*steps[i + 1 :], *steps[:i]]
            self.assert_visibility_premise(steps[i].source, rest, key, None)


class ListProofVerifier(RegisterProofVerifier):
    """A verifier for list-append transactions, whose reads also reveal the version order."""

    def appended_values(self, t: int, key: Any) -> list[Any]:
        return [value for f, k, value in self.txns[t].micro_ops if (f, k) == ("append", key)]

    def external_reads(self, t: int, key: Any) -> list[list[Any]]:
        """Return the lists that `t` read from `key`, without its own appends.

        A list in which another element follows one of these appends is returned whole.
        """
        own_appends: list[Any] = []
        reads = []
        for f, k, value in self.txns[t].micro_ops:
            if (f, k) == ("append", key):
                own_appends.append(value)
            elif k == key and self.txns[t].outcome == "ok":
                others = [element for element in value if element not in own_appends]
                reads.append(others if others == list(value[: len(others)]) else list(value))
        return reads

    def final_write(self, t: int, key: Any) -> Any:
        assert self.appended_values(t, key), f"transaction {t} did not append to {key!r}"
        return self.appended_values(t, key)[-1]

    def assert_read(self, t: int, key: Any, value: Any) -> None:
        assert any((elements or [None])[-1] == value for elements in self.external_reads(t, key))

    def is_read_after_own_append(self, step: ProofStep) -> bool:
        """Return whether the target read an element of the source after one of its own."""
        key = self.keys[step.key]
        assert step.source != step.target
        if self.level.isolation == READ_UNCOMMITTED:
            return False
        own = self.appended_values(step.target, key)
        other = self.appended_values(step.source, key)
        return any(
            a in own and b in other
            for elements in self.external_reads(step.target, key)
            for a, b in combinations(elements, 2)
        )

    def has_write_conflict(self, step: ProofStep) -> bool:
        return any(
            self.appended_values(step.source, key) and self.appended_values(step.target, key)
            for key in self.keys
        )

    def given(self, step: ProofStep, premises: Sequence[ProofStep]) -> None:
        if step.kind != "ww":
            if not (step.kind == "wr" and self.is_read_after_own_append(step)):
                super().given(step, premises)
            return
        key = self.keys[step.key]
        reads = (read for t in range(len(self.txns)) for read in self.external_reads(t, key))
        longest_read = max(reads, key=len, default=[])
        a = self.appended_values(step.source, key)
        b = self.appended_values(step.target, key)
        source_positions = [longest_read.index(element) for element in a if element in longest_read]
        # Elements that were never read come after all elements that were.
        target_positions = [
            longest_read.index(element) if element in longest_read else len(longest_read)
            for element in b
        ]
        assert (
            source_positions and target_positions and min(source_positions) < max(target_positions)
        ), "no list shows this order"

    def assert_visibility_premise(
        self, reader: int, premises: Sequence[ProofStep], key: Any, value: Any
    ) -> None:
        """Do nothing: the register tests cover the visibility premises."""
