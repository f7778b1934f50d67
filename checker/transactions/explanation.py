"""Name anomalous reads and dependency cycles, and report each as a violation with its proof.

Cycles are classified by their steps, with the names from Adya 1999 as used by Elle (Kingsbury and
Alvaro, VLDB 2020).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from weaklink.checker.base.op_queries import completion_order
from weaklink.checker.base.violation import ConsistencyRule, Violation
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.isolation_levels import (
    MONOTONIC_ATOMIC_VIEW,
    REPEATABLE_READ,
    SERIALIZABLE,
    IsolationLevel,
)
from weaklink.checker.transactions.micro_ops import TransactionTable
from weaklink.checker.transactions.proof_statements import ProofWriter
from weaklink.checker.transactions.reads_from import WEAKEST_VIOLATED_LEVEL, ReadAnomaly
from weaklink.harness.base.durations import format_duration
from weaklink.harness.contracts.checker import CONFLICT, DependencyEdge, ProofStatement
from weaklink.harness.contracts.findings import FindingCode

MAX_STEPS_IN_MESSAGE = 6  # The proof has all steps of a longer cycle.

ORDER_SUFFIXES = {"-realtime": " by real time", "-process": " by process order"}  # of anomaly names


def _make_rule(name: str, headline: str) -> ConsistencyRule:
    return ConsistencyRule(FindingCode.TRANSACTION_ANOMALY, name, headline)


ANOMALY_RULES = {  # keyed by anomaly name, or by a more specific pattern of cycle
    "phantom": _make_rule(
        "read of an unwritten value", "a transaction read a value that was never written"
    ),
    "duplicate-elements": _make_rule(
        "one append took effect twice", "one append took effect twice"
    ),
    "future-read": _make_rule(
        "a read from the future", "a transaction read its own write before it made it"
    ),
    "partial-append": _make_rule(
        "an append is visible without an earlier one from its transaction",
        "a transaction saw only part of another's appends",
    ),
    "incompatible-order": _make_rule(
        "two orders of one key", "two transactions saw the appends to a key in different orders"
    ),
    "internal": _make_rule(
        "a transaction contradicts itself", "a transaction did not see its own write"
    ),
    "unrepeatable": _make_rule(
        "two reads of one key differ", "a transaction read one key twice and got different values"
    ),
    "lost-update": _make_rule(
        "one of two writes did not see the other",
        "lost update: two transactions changed a key, and one did not see the other's write",
    ),
    "G0": _make_rule(
        "dirty write", "the writes of transactions took effect in contradictory orders"
    ),
    "G1a": _make_rule("aborted read", "a transaction read what an aborted one had written"),
    "G1b": _make_rule(
        "intermediate read",
        "a transaction read a value that another transaction wrote and then overwrote",
    ),
    "G1c": _make_rule(
        "circular information flow", "transactions read each other's writes in an impossible order"
    ),
    "G-single": _make_rule("read skew", "a transaction missed a write that it should have seen"),
    "G-nonadjacent": _make_rule(
        "inconsistent snapshots", "transactions saw snapshots that contradict each other"
    ),
    "G2-item": _make_rule("write skew", "write skew: transactions each missed what another wrote"),
    "long-fork": _make_rule(
        "long fork", "long fork: two transactions saw two writes in opposite orders"
    ),
    "non-monotonic-view": _make_rule(
        "non-monotonic view", "a transaction saw one write of another, and then missed a second"
    ),
    "stale-read": _make_rule(
        "stale read", "stale read: a transaction missed a write committed before it began"
    ),
    "own-write-missed": _make_rule(
        "a client missed its own write", "a client did not see its own earlier write"
    ),
    "lost-write": _make_rule("a lost write", "a committed write was lost"),
}
ANOMALY_NAMES = frozenset(ANOMALY_RULES) | {
    cycle + suffix
    for cycle in ("G0", "G1c", "G-single", "G-nonadjacent", "G2-item")
    for suffix in ORDER_SUFFIXES
}


class AnomalyExplainer:
    """Describes one anomaly."""

    def __init__(self, txns: TransactionTable) -> None:
        self._txns = txns
        self._writer = ProofWriter(txns)

    def explain_read(self, anomaly: ReadAnomaly) -> Violation:
        """Describe a read that is anomalous regardless of the order of transactions."""
        level = IsolationLevel(WEAKEST_VIOLATED_LEVEL[anomaly.name])
        statement = self._writer.state_read_anomaly(anomaly)
        reader = int(self._txns.txn[anomaly.read])
        return self._make_violation(anomaly.name, level, [statement], [reader])

    def explain_cycle(self, proof: CycleProof, level: IsolationLevel) -> Violation:
        """Describe a dependency cycle that violates `level`."""
        cycle = proof.simplified_cycle(self._writer.is_evident)
        first = min(range(len(cycle)), key=lambda i: self._txns.call[cycle[i].source])
        steps = [*cycle[first:], *cycle[:first]]  # Start with the earliest call.
        anomaly, pattern = self.classify_cycle(steps, level)
        rw_steps = [step for step in steps if step.kind == "rw"]
        suspects = [step.source for step in rw_steps or steps]
        statements = self._writer.state_cycle(steps)
        return self._make_violation(anomaly, level, statements, suspects, pattern)

    def classify_cycle(self, steps: Sequence[ProofStep], level: IsolationLevel) -> tuple[str, str]:
        """Return a cycle's anomaly name, and a specific pattern such as "stale-read" (or "").

        `level` is a level that forbids the cycle.
        """
        kinds = [step.kind for step in steps]
        suffix = ""
        if "time" in kinds:
            suffix = "-realtime"
        elif "session" in kinds:
            suffix = "-process"

        rw_steps = [step for step in steps if step.kind == "rw"]
        if len(steps) == 2 and not suffix and rw_steps and "wr" not in kinds:
            keys = [self._txns.parent_key(step.key) for step in rw_steps]
            if all(
                keys[0] == key and self._writer.list_writes(rw_steps[0].source, key) for key in keys
            ):
                return "lost-update", ""
        if len(rw_steps) > 1:
            if ("rw", "rw") in pairwise([*kinds, kinds[0]]):
                return "G2-item" + suffix, ""
            is_fork = len(kinds) == 4 and kinds.count("wr") == 2
            return "G-nonadjacent" + suffix, "long-fork" if is_fork else ""
        if sorted(kinds) == ["rw", "wr"] and level.isolation == MONOTONIC_ATOMIC_VIEW:
            return "G-single", "non-monotonic-view"
        if rw_steps:
            patterns = {"-realtime": "stale-read", "-process": "own-write-missed"}
            return "G-single" + suffix, patterns.get(suffix, "") if len(steps) == 2 else ""
        if "wr" in kinds:
            return "G1c" + suffix, ""
        is_lost = any(
            step.kind == "ww"
            and step.rule != "replaced"
            and len(self._writer.find_ordering_read(step)[1]) < 2
            for step in steps
        )
        return "G0" + suffix, "lost-write" if is_lost else ""

    def _summarize(self, statements: Sequence[ProofStatement]) -> str:
        """Join the first statements, and add a legend such as "(T1 is process 3 at 2 s)"."""
        shown = statements[:MAX_STEPS_IN_MESSAGE]
        text = "; ".join(statement.text for statement in shown)
        if len(shown) < len(statements):
            text += (
                f"; the cycle continues back to T1, and has {len(statements)} transactions in all"
            )
        mentioned = {citation.op for statement in shown for citation in statement.citations}
        legend = []
        for index, name in self._writer.names.items():
            if index in mentioned:
                op = self._writer.calls[index].invoke
                when = f" at {format_duration(op.time)}" if self._txns.history.is_timed else ""
                legend.append(f"{name} is process {op.process}{when}")
        return f"{text} ({', '.join(legend)})"

    def _make_violation(
        self,
        anomaly: str,
        level: IsolationLevel,
        proof: Sequence[ProofStatement],
        suspects: Sequence[int],
        pattern: str = "",
    ) -> Violation:
        """Build the violation for an anomaly, involving all transactions that `proof` names.

        Args:
            anomaly: The anomaly's name, such as "G-single".
            level: The isolation level that it violates.
            proof: See `Anomaly.proof`.
            suspects: The transactions that may be at fault. The last to complete is highlighted.
            pattern: A more specific name for the cycle, such as "stale-read", or "".
        """
        statements = [statement for statement in proof if not statement.is_premise]
        edges = [
            DependencyEdge(statement.source.op, statement.target.op, statement.kind, statement.text)
            for statement in statements
            if statement.kind not in ("", CONFLICT)
        ]
        notes = []
        if self._writer.omits_premises:
            notes.append("The proof is too long to show the premises of all its statements.")

        violated = (
            level
            if level.isolation != REPEATABLE_READ
            else IsolationLevel(SERIALIZABLE, level.order)
        )
        order = next((suffix for suffix in ORDER_SUFFIXES if anomaly.endswith(suffix)), "")
        rule = ANOMALY_RULES[pattern or anomaly.removesuffix(order)]
        title = rule.name if pattern else rule.name + ORDER_SUFFIXES.get(order, "")
        message = f"{anomaly} ({title}), so not {violated.name}: {self._summarize(statements)}"

        marked = max(map(self._txns.get_call, suspects), key=completion_order)
        calls = sorted(self._writer.calls.values(), key=completion_order)
        others = [call for call in calls if call != marked]
        fields = {"anomaly": anomaly, "pattern": pattern or None, "level": violated.name}
        return Violation(
            rule,
            message,
            marked,
            others,
            edges,
            notes=notes,
            all_keys=True,
            kind=anomaly,
            fields=fields,
            op_names=tuple(self._writer.names.items()),
            proof=proof,
        )
