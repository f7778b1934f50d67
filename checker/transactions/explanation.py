"""Name anomalous reads and dependency cycles, and report each as a violation with its proof.

Cycles are classified by their steps, with the names from Adya 1999 as used by Elle (Kingsbury and
Alvaro, VLDB 2020).
"""

from __future__ import annotations

from collections.abc import Collection, Hashable, Sequence
from itertools import pairwise

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import completion_order
from weaklink.checker.base.violation import Violation, format_process
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.proof import ProofEdge
from weaklink.checker.proof.rules import Rule
from weaklink.checker.proof.transaction_rules import (
    ANOMALY_RULES,
    READ_BEFORE_WRITE,
    RULES_BY_SHAPE,
)
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.isolation_levels import (
    MONOTONIC_ATOMIC_VIEW,
    REPEATABLE_READ,
    SERIALIZABLE,
    IsolationLevel,
)
from weaklink.checker.transactions.micro_ops import TransactionTable
from weaklink.checker.transactions.proof_statements import (
    ProofOutline,
    ProofWriter,
    is_append_order,
)
from weaklink.checker.transactions.reads_from import WEAKEST_VIOLATED_LEVEL, ReadAnomaly
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history.history import Call

MAX_STEPS_IN_MESSAGE = 6  # The proof has all steps of a longer cycle.

ORDER_SUFFIXES = {"-realtime": " by real time", "-process": " by process order"}  # of anomaly names


ANOMALY_NAMES = frozenset(ANOMALY_RULES) | {
    cycle + suffix
    for cycle in ("G0", "G1c", "G-single", "G-nonadjacent", "G2-item")
    for suffix in ORDER_SUFFIXES
}


class ClassifiedCycle(Struct, frozen=True):
    """A cycle with its name and size, by which one is chosen before any is described.

    Attributes:
        proof: The cycle and its justification.
        level: An isolation level that it violates.
        steps: The steps to show, from the earliest call on.
        kind: The anomaly's name and pattern.
        outline: What its description will state, or None if that would be too long.
    """

    proof: CycleProof
    level: IsolationLevel
    steps: list[ProofStep]
    kind: tuple[str, str]
    outline: ProofOutline | None


class AnomalyExplainer:
    """Describes one anomaly."""

    def __init__(self, txns: TransactionTable) -> None:
        self._txns = txns
        self._writer = ProofWriter(txns)

    def explain_read(self, anomaly: ReadAnomaly, level: IsolationLevel | None = None) -> Violation:
        """Describe a read that is anomalous regardless of the order of transactions.

        `level` is the level that it violates. The default is the weakest one for its name.
        """
        level = level or IsolationLevel(WEAKEST_VIOLATED_LEVEL[anomaly.name])
        statement = self._writer.state_read_anomaly(anomaly)
        reader = self._txns.get_call(int(self._txns.txn[anomaly.read]))
        violation = _make_violation(
            anomaly.name,
            "",
            ANOMALY_RULES[anomaly.name],
            level,
            reader,
            is_plain=self._txns.is_plain,
        )
        return self._add_proof(violation, [statement])

    @property
    def mentioned(self) -> set[int]:
        """The transactions that the explanation names."""
        return self._writer.mentioned

    @property
    def uses_implied_reads(self) -> bool:
        """Whether the explanation relies on the list that some append extended."""
        return self._writer.uses_implied_reads

    def prepare_cycle(
        self, proof: CycleProof, level: IsolationLevel, readers: Collection[int] | None = None
    ) -> ClassifiedCycle:
        """Classify a dependency cycle that violates `level`, and outline its proof.

        `readers` are the transactions whose lists may show an order. The default is all.
        """
        cycle = proof.simplified_cycle(self._writer.is_evident)
        first = min(range(len(cycle)), key=lambda i: self._txns.call[cycle[i].source])
        proof_steps = [*cycle[first:], *cycle[:first]]
        steps = list(map(self._classify_step, proof_steps))
        outline = self._writer.outline_cycle(proof_steps, readers)
        return ClassifiedCycle(proof, level, steps, self.classify_cycle(steps, level), outline)

    def explain_cycle(self, proof: CycleProof, level: IsolationLevel) -> Violation:
        """Describe a dependency cycle that violates `level`, as it is."""
        return self.describe_cycle(self.prepare_cycle(proof, level))

    def describe_cycle(self, cycle: ClassifiedCycle) -> Violation:
        """Write the sentences of a cycle."""
        steps = cycle.steps
        anomaly, pattern = cycle.kind
        rule = _choose_cycle_rule(anomaly, pattern, steps)
        suspects = [step.source for step in steps if step.kind == "rw"]
        if rule == READ_BEFORE_WRITE:
            suspects = [step.target for step in steps if step.kind == "wr"]
        elif pattern == "lost-write":
            suspects = [self._list_unread_appends(steps)[0].target]
        calls = map(self._txns.get_call, suspects or [step.source for step in steps])
        culprit = max(calls, key=completion_order)
        violation = _make_violation(
            anomaly, pattern, rule, cycle.level, culprit, is_plain=self._txns.is_plain
        )
        if cycle.outline is None:
            return self._add_transactions(violation, cycle.proof)
        violation = self._add_proof(violation, self._writer.state_cycle(cycle.outline))
        note = ""
        if pattern == "lost-write":
            note = self._writer.describe_lost_append(self._list_unread_appends(steps)[0])
        elif anomaly == "lost-update":
            rw_step = next(step for step in steps if step.kind == "rw")
            note = self._writer.describe_shared_write(rw_step)
        return replace(violation, notes=(note,)) if note else violation

    def _classify_step(self, step: ProofStep) -> ProofStep:
        """Turn a step that rests on an implied read into the order of writes that it is."""
        if not self._writer.is_implied(step):
            return step
        return replace(step, kind="ww", rule="skipped" if step.kind == "rw" else "extended")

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
        return "G0" + suffix, "lost-write" if self._list_unread_appends(steps) else ""

    def _list_unread_appends(self, steps: Sequence[ProofStep]) -> list[ProofStep]:
        """Return the ww steps for which no list has the target's append after the source's."""
        return [step for step in steps if step.kind == "ww" and self._is_unread_append(step)]

    def _is_unread_append(self, step: ProofStep) -> bool:
        if step.rule == "replaced":
            return False
        if self._txns.first_delete_call[step.key] < FOREVER:
            return step.rule == "skipped"
        return len(self._writer.find_ordering_read(step)[1]) < 2

    def _summarize(self, statements: Sequence[ProofEdge]) -> str:
        """Join the first statements, and add a legend such as "(T1 is process 3 at 2 s)"."""
        shown = statements[:MAX_STEPS_IN_MESSAGE]
        text = "; ".join(statement.reason for statement in shown)
        if len(shown) < len(statements):
            text += (
                f"; the cycle continues back to T1, and has {len(statements)} transactions in all"
            )
        mentioned = {citation.op for statement in shown for citation in statement.citations}
        legend = []
        for index, name in self._writer.names.items():
            if index in mentioned:
                call = self._writer.calls[index]
                when = (
                    f" at {format_duration(call.invoke.time)}"
                    if self._txns.history.is_timed
                    else ""
                )
                legend.append(f"{name} is {format_process(call)}{when}")
        return f"{text} ({', '.join(legend)})"

    def _add_proof(self, violation: Violation, proof: Sequence[ProofEdge]) -> Violation:
        """Add the edges of a proof to a violation, with the transactions they name."""
        calls = sorted(self._writer.calls.values(), key=completion_order)
        cycle = [statement for statement in proof if not statement.is_premise]
        return replace(
            violation,
            message=f"{violation.message}: {self._summarize(cycle)}",
            related=[call for call in calls if call != violation.culprit],
            edges=proof,
            op_names=self._writer.names,
        )

    def _add_transactions(self, violation: Violation, proof: CycleProof) -> Violation:
        """Add only the transactions of a proof that is too long to state."""
        involved = proof.transactions()
        for step in filter(is_append_order, proof.all_steps()):
            involved.add(int(self._txns.txn[self._writer.find_ordering_read(step)[0]]))
        calls = sorted(map(self._txns.get_call, involved), key=completion_order)
        reason = (
            f"no order of these {len(calls)} transactions explains their reads, but the proof has "
            "too many steps to show"
        )
        return replace(
            violation,
            message=f"{violation.message}: {reason}",
            related=[call for call in calls if call != violation.culprit],
        )


def get_cycle_kind(cycle: Violation) -> tuple[str, str]:
    """Return the anomaly name and the pattern of an explained cycle, as `classify_cycle` does."""
    return cycle.kind, cycle.fields["pattern"] or ""


def identify_cycle(violation: Violation) -> Hashable:
    """Return a key that is equal for explanations of the same cycle, whatever their levels."""
    edges = [edge for edge in violation.edges if not edge.is_premise]
    if len(edges) < 2:
        return ()
    return (*violation.op_names, *(edge.reason for edge in edges))


def _choose_cycle_rule(anomaly: str, pattern: str, steps: Sequence[ProofStep]) -> Rule:
    """Return the rule that describes a cycle best."""
    if pattern:
        return ANOMALY_RULES[pattern]
    kinds = tuple(step.kind for step in steps)
    for start in range(len(kinds)):
        if rule := RULES_BY_SHAPE.get(kinds[start:] + kinds[:start]):
            return rule
    for suffix, qualifier in ORDER_SUFFIXES.items():
        if anomaly.endswith(suffix):
            rule = ANOMALY_RULES[anomaly.removesuffix(suffix)]
            return rule.reword(label=rule.label + qualifier)
    return ANOMALY_RULES[anomaly]


def _make_violation(
    anomaly: str,
    pattern: str,
    rule: Rule,
    level: IsolationLevel,
    culprit: Call,
    *,
    is_plain: bool,
) -> Violation:
    """Build a violation that names an anomaly, but has no proof yet.

    Args:
        anomaly: The anomaly's name, such as "G-single".
        pattern: A more specific name for the cycle, such as "stale-read", or "".
        rule: The words for the anomaly.
        level: The isolation level that it violates.
        culprit: The transaction to highlight.
        is_plain: Whether the history has only plain reads and writes.
    """
    if level.isolation == REPEATABLE_READ:
        level = IsolationLevel(SERIALIZABLE, level.order)
    message = f"{anomaly} ({rule.label}), so not {level.format_name(is_plain=is_plain)}"
    fields = {"anomaly": anomaly, "pattern": pattern or None, "level": level.name}
    return Violation(rule, message, culprit, all_keys=True, kind=anomaly, fields=fields)
