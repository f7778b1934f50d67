"""Describe anomalous reads and dependency cycles, as messages and as edges for plots.

Cycles are classified by their steps, with the names from Adya 1999 as used by Elle (Kingsbury and
Alvaro, VLDB 2020).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from math import inf
from typing import Any

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.op_queries import completion_order
from weaklink.checker.base.violation import ConsistencyRule, Violation, make_edge
from weaklink.checker.transactions.cycle_proof import CycleProof, ProofStep
from weaklink.checker.transactions.isolation_levels import (
    REPEATABLE_READ,
    SERIALIZABLE,
    IsolationLevel,
)
from weaklink.checker.transactions.micro_ops import TransactionTable
from weaklink.checker.transactions.reads_from import WEAKEST_VIOLATED_LEVEL, ReadAnomaly
from weaklink.harness.base.durations import format_duration
from weaklink.harness.contracts.findings import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.values import value_key

MAX_STEPS_SHOWN = 6  # steps of a cycle that are described and plotted
MAX_ELEMENTS_SHOWN = 6  # Longer lists are abbreviated.

PLOT_EDGE_KINDS = {"time": "rt", "session": "process"}  # the names that plots use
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
    "stale-read": _make_rule(
        "stale read", "stale read: a transaction missed a write committed before it began"
    ),
    "own-write-missed": _make_rule(
        "a client missed its own write", "a client did not see its own earlier write"
    ),
    "lost-write": _make_rule("a lost write", "a committed write was lost"),
}
WRITER_TEMPLATES = {
    "phantom": "which was never written",
    "future-read": "before writing that value itself",
    "partial-append": "which {other} wrote, but without its earlier append of {before}",
    "G1a": "which {other} wrote, but that transaction aborted",
    "G1b": "which {other} wrote, but did not see that transaction's later write to the key",
}
READ_ANOMALY_TEMPLATES = WRITER_TEMPLATES | {
    "duplicate-elements": "which contains {element} more than once, but it was appended once",
    "incompatible-order": "and {other} read it as {before}: neither list is a prefix of the other",
    "internal": "though it had itself written {before} earlier",
    "unrepeatable": "but another of its reads returned {before}",
}


class AnomalyExplainer:
    """Describes one anomaly, labeling transactions T1, T2 and so on by first mention."""

    def __init__(self, txns: TransactionTable) -> None:
        self._txns, self._call = txns, txns.get_call
        self._labels: dict[int, str] = {}

    def explain_read(self, anomaly: ReadAnomaly) -> Violation:
        """Describe a read that is anomalous regardless of the order of transactions."""
        txns, read, other = self._txns, anomaly.read, anomaly.other
        reader, key = int(txns.txn[read]), int(txns.key[read])
        writer = int(txns.txn[other]) if other >= 0 else reader
        index = (
            txns.checked_indices(read)[anomaly.element_index] if anomaly.element_index >= 0 else -1
        )
        value = _format_value(txns.raw_value(read), *([index] if index >= 0 else []))
        before = _format_value(txns.raw_value(other)) if other >= 0 else ""
        element = _format_value(
            txns.raw_value(read)[index] if index >= 0 else self._last_value(read)
        )
        text = f"{self._label(reader)} read {self._format_key(key)} as {value}, "
        if txns.is_list_append and anomaly.name in WRITER_TEMPLATES:
            text += f"with {element}, "
        text += READ_ANOMALY_TEMPLATES[anomaly.name].format(
            other=self._label(writer), before=before, element=element
        )
        edges = []
        if writer != reader and anomaly.name in WRITER_TEMPLATES:
            edges = [(ProofStep(writer, reader, "wr"), f"{self._format_key(key)}: {element}")]
        return self._make_violation(
            anomaly.name,
            IsolationLevel(WEAKEST_VIOLATED_LEVEL[anomaly.name]),
            text,
            edges,
            [reader],
        )

    def explain_cycle(self, proof: CycleProof, level: IsolationLevel) -> Violation:
        """Describe a dependency cycle that violates `level`."""
        cycle = proof.simplified_cycle()
        first = min(range(len(cycle)), key=lambda i: self._txns.call[cycle[i].source])
        steps = [*cycle[first:], *cycle[:first]]  # Start with the earliest call.
        shown = steps[:MAX_STEPS_SHOWN]
        for step in shown:
            self._label(step.source)
        clauses, labels = zip(*map(self._describe_step, shown), strict=True)
        text = "; ".join(clauses)
        if len(steps) > MAX_STEPS_SHOWN:
            text += f"; the cycle continues back to T1, and has {len(steps)} transactions in all"
        anomaly, pattern = self._classify_cycle(steps)
        rw_steps = [step for step in shown if step.kind == "rw"]
        edges = list(zip(shown, labels, strict=True))
        suspects = [step.source for step in rw_steps or shown]
        violation = self._make_violation(anomaly, level, text, edges, suspects, pattern)
        return replace(
            violation, notes=[self._explain_overwrite(step) for step in rw_steps if step.premises]
        )

    def _classify_cycle(self, steps: Sequence[ProofStep]) -> tuple[str, str]:
        """Return a cycle's anomaly name, and a specific pattern such as "stale-read" (or "")."""
        kinds = [step.kind for step in steps]
        suffix = "-realtime" if "time" in kinds else "-process" if "session" in kinds else ""
        rw_steps = [step for step in steps if step.kind == "rw"]
        if len(steps) == 2 and not suffix and rw_steps and "wr" not in kinds:
            keys = [self._txns.parent_key(step.key) for step in rw_steps]
            if all(
                keys[0] == key and self._written_values(rw_steps[0].source, key) for key in keys
            ):
                return "lost-update", ""
        if len(rw_steps) > 1:
            if ("rw", "rw") in pairwise([*kinds, kinds[0]]):
                return "G2-item" + suffix, ""
            is_fork = len(kinds) == 4 and kinds.count("wr") == 2
            return "G-nonadjacent" + suffix, "long-fork" if is_fork else ""
        if rw_steps:
            patterns = {"-realtime": "stale-read", "-process": "own-write-missed"}
            return "G-single" + suffix, patterns.get(suffix, "") if len(steps) == 2 else ""
        if "wr" in kinds:
            return "G1c" + suffix, ""
        is_lost = any(
            step.kind == "ww" and step.rule != "replaced" and self._find_ordering_read(step)[2] < 0
            for step in steps
        )
        return "G0" + suffix, "lost-write" if is_lost else ""

    def _explain_overwrite(self, step: ProofStep) -> str:
        """Return a sentence that explains the write order behind a read-write dependency.

        In `step`, a transaction read a version of a key that `step.writer` wrote, and `step.target`
        overwrote that version. The sentence lists the dependencies that prove that `step.writer`
        wrote first.
        """
        label_count = len(self._labels)
        writer, target = self._label(step.writer), self._label(step.target)
        text = f"{writer} wrote {self._format_key(step.key)} before {target} did: "
        text += "; ".join(self._describe_step(other)[0] for other in step.premises)
        return text + self._format_legend(label_count)

    def _format_legend(self, skip: int = 0) -> str:
        """Format a legend such as " (T1 is process 3 at 2 s)" for the transactions named so far.

        The first `skip` transactions are left out.
        """
        entries = []
        for txn, label in list(self._labels.items())[skip:]:
            op = self._call(txn).invoke
            when = f" at {format_duration(op.time)}" if self._txns.history.is_timed else ""
            entries.append(f"{label} is process {op.process}{when}")
        return f" ({', '.join(entries)})" if entries else ""

    def _make_violation(
        self,
        anomaly: str,
        level: IsolationLevel,
        text: str,
        steps: Sequence[tuple[ProofStep, str]],
        suspects: Sequence[int],
        pattern: str = "",
    ) -> Violation:
        """Build the violation for an anomaly, involving all transactions that `text` has named.

        Args:
            anomaly: The anomaly's name, such as "G-single".
            level: The isolation level that it violates.
            text: The description of what the transactions did.
            steps: Each edge to plot, with its label.
            suspects: The transactions that may be at fault. The last to complete is highlighted.
            pattern: A more specific name for the cycle, such as "stale-read", or "".
        """
        edges = [
            make_edge(
                self._call(s.source),
                self._call(s.target),
                PLOT_EDGE_KINDS.get(s.kind, s.kind),
                label,
            )
            for s, label in steps
        ]
        violated = (
            level
            if level.isolation != REPEATABLE_READ
            else IsolationLevel(SERIALIZABLE, level.order)
        )
        order = next((suffix for suffix in ORDER_SUFFIXES if anomaly.endswith(suffix)), "")
        rule = ANOMALY_RULES[pattern or anomaly.removesuffix(order)]
        title = rule.name if pattern else rule.name + ORDER_SUFFIXES.get(order, "")
        message = f"{anomaly} ({title}), so not {violated.name}: {text}{self._format_legend()}"
        marked = max(map(self._call, suspects), key=completion_order)
        calls = sorted(map(self._call, self._labels), key=completion_order)
        others = [call for call in calls if call != marked]
        fields = {"anomaly": anomaly, "pattern": pattern or None, "level": violated.name}
        return Violation(rule, message, marked, others, edges, kind=anomaly, fields=fields)

    def _describe_step(self, step: ProofStep) -> tuple[str, str]:
        """Describe one dependency of a cycle, as `(clause for the message, label for the plot)`."""
        a, b = self._label(step.source), self._label(step.target)
        if step.kind == "session":
            return f"{a} ran before {b} in the same process", ""
        if step.kind == "time":
            gap = self._call(step.target).invoke.time - self._call(step.source).end_time
            when = f"{format_duration(gap)} " if self._txns.history.is_timed else ""
            return f"{a} had returned {when}before {b} was called", when.strip()
        if step.rule == "replaced":
            key = self._format_key(step.key)
            _, seen = self._format_read(step.target, step.key, step.source)
            written = _format_value(self._written_values(step.target, step.key)[-1])
            clause = f"{b} wrote {written} to {key} after reading {a}'s {seen}"
            return clause, f"{key}: {seen}, then {written}"
        if step.kind == "ww":
            return self._describe_write_order(
                step, a, b
            ), f"both wrote {self._format_shared_key(step)}"
        key, is_list_append = self._format_key(step.key), self._txns.is_list_append
        if step.kind == "wr":
            value, element = self._format_read(step.target, step.key, step.source)
            origin = f"with {a}'s {element}" if is_list_append else f"which {a} wrote"
            return f"{b} read {key} as {value}, {origin}", f"{key}: {element}"
        value, _ = self._format_read(step.source, step.key, step.writer)
        missed = _format_value(self._written_values(step.target, step.key)[0])
        detail = f", without {b}'s {missed}" if is_list_append else f" before {b} overwrote it"
        return f"{a} read {key} as {value}{detail}", f"{key} was still {value}"

    def _describe_write_order(self, step: ProofStep, a: str, b: str) -> str:
        """Explain why the transaction labeled `a` wrote a key before the one labeled `b`."""
        if step.rule in ("guess", "refuted"):
            text = f"{a} wrote {self._format_shared_key(step)} before {b}"
            inner = step.refutation.simplified_cycle() if step.refutation else []
            reasons = [self._describe_step(other)[0] for other in inner if other.rule != "guess"]
            return f"{text} did, because {' and '.join(reasons)}" if reasons else text
        key = self._format_key(step.key)
        if step.rule == "apart":
            return f"{a} and {b} both wrote {key}, and {a} began before {b} committed"
        if step.rule == "order":
            _, value = self._format_read(step.reader, step.key, step.target)
            reader = self._label(step.reader)
            return (
                f"{a} wrote {key} before {b} did, because {reader} came after {a} and read {b}'s "
                f"{value}"
            )
        read, first, second = self._find_ordering_read(step)
        elements, reader = self._ordered_elements(read), self._label(int(self._txns.txn[read]))
        seen = _format_value(elements[first])
        text = f"{a} appended {seen} to {key} before {b}"
        if second < 0:
            unread = _format_value(self._written_values(step.target, step.key)[-1])
            return (
                f"{text} appended {unread}, because {reader} read {seen} and no transaction read "
                f"{unread}"
            )
        return (
            f"{text} appended {_format_value(elements[second])}, because {reader} read "
            f"{_format_value(elements, first, second)}"
        )

    def _find_ordering_read(self, step: ProofStep) -> tuple[int, int, int]:
        """Find the first list read that shows `step.source` appending before `step.target`.

        Returns:
            `(read, i, j)`: the read's micro-operation index, and the positions of the two
                transactions' elements in the list. If no read has the target's element, this is the
                last read with the source's element, and `j` is -1.
        """
        txns, key = self._txns, step.key
        a, b = (
            set(map(value_key, self._written_values(txn, key)))
            for txn in (step.source, step.target)
        )
        reads = np.flatnonzero((txns.key == key) & ~txns.is_write)
        found = -1, -1, -1
        for read in reads[np.argsort(txns.ret[txns.txn[reads]], kind="stable")].tolist():
            elements = [value_key(element) for element in self._ordered_elements(read)]
            first = next((i for i, element in enumerate(elements) if element in a), -1)
            if first >= 0:
                found = (
                    read,
                    first,
                    next((i for i in range(first, len(elements)) if elements[i] in b), -1),
                )
                if found[2] >= 0:
                    break
        return found

    # Looking up the reads and writes of a key.

    def _format_read(self, reader: int, key: int, writer: int) -> tuple[str, str]:
        """Format the read in which transaction `reader` saw `writer`'s write to `key`.

        Returns the whole value that was read, and the list element that `writer` appended. For a
        register, the two are the same.
        """
        txns = self._txns
        initial = txns.initial_values[key] if txns.initial_values else None
        written = set(
            map(value_key, self._written_values(writer, key) if writer >= 0 else [initial])
        )
        reads = [i for i in txns.micro_ops(reader) if txns.key[i] == key and not txns.is_write[i]]
        for read in reads:
            if value_key(element := self._last_value(read)) in written:
                return _format_value(txns.raw_value(read)), _format_value(element)
        raise AssertionError("no such read")

    def _last_value(self, read: int) -> Any:
        """Return a register read's value, or a list read's last element from another writer.

        `read` is the index of the micro-operation. Returns None if the list has no such element.
        """
        txns = self._txns
        return (
            [None, *self._elements_from_others(read)][-1]
            if txns.is_list_append
            else txns.raw_value(read)
        )

    def _elements_from_others(self, read: int) -> Sequence[Any]:
        """Return the elements that a list read returned, except the reader's own earlier appends.

        Elements that the check ignores because of `--allow-anomalies` are also left out.
        """
        txns = self._txns
        own = set(map(value_key, self._written_values(txns.txn[read], txns.key[read], read)))
        elements = txns.raw_value(read)
        return [
            elements[i] for i in txns.checked_indices(read) if value_key(elements[i]) not in own
        ]

    def _ordered_elements(self, read: int) -> Sequence[Any]:
        """Return the elements of a list read that show the order of the key's appends.

        These include the reader's own appends only if another transaction's element follows one.
        """
        txns, others = self._txns, self._elements_from_others(read)
        elements = [txns.raw_value(read)[i] for i in txns.checked_indices(read)]
        return others if others == elements[: len(others)] else elements

    def _written_values(self, txn: int, key: int, before: float = inf) -> list[Any]:
        """Return the values that `txn` wrote to `key` before micro-operation index `before`."""
        txns = self._txns
        writes = [i for i in txns.micro_ops(txn) if txns.is_write[i] and txns.key[i] == key]
        return [txns.raw_value(i) for i in writes if i < before]

    def _format_shared_key(self, step: ProofStep) -> str:
        """Format the name of a key that both `step.source` and `step.target` wrote."""
        if step.key >= 0:
            return self._format_key(step.key)
        txns = self._txns
        keys = (int(txns.key[i]) for i in txns.micro_ops(step.source) if txns.is_write[i])
        return self._format_key(min(key for key in keys if self._written_values(step.target, key)))

    def _format_key(self, key: int) -> str:
        return formatting.format_value(self._txns.key_names[key])

    def _label(self, txn: int) -> str:
        return self._labels.setdefault(txn, f"T{len(self._labels) + 1}")


def _format_value(value: Any, *indices: int) -> str:
    """Format a value, abbreviating a long list to the part around `indices`, or to its end.

    >>> _format_value(None), _format_value([1, 2]), _format_value(list(range(9)))
    ('null', '[1, 2]', '[.. 3, 4, 5, 6, 7, 8]')
    >>> _format_value(list(range(20)), 2, 4), _format_value(list(range(20)), 2, 17)
    ('[.. 2, 3, 4 ..]', '[.. 2 .. 17 ..]')
    """
    if not isinstance(value, (list, tuple)):
        return "null" if value is None else formatting.format_value(value)
    if len(value) <= MAX_ELEMENTS_SHOWN:
        return f"[{', '.join(map(formatting.format_value, value))}]"
    first, last = (
        (min(indices), max(indices))
        if indices
        else (len(value) - MAX_ELEMENTS_SHOWN, len(value) - 1)
    )
    if last - first >= MAX_ELEMENTS_SHOWN:
        shown = f"{formatting.format_value(value[first])} .. {formatting.format_value(value[last])}"
    else:
        shown = ", ".join(map(formatting.format_value, value[first : last + 1]))
    return f"[{'.. ' if first else ''}{shown}{' ..' if last < len(value) - 1 else ''}]"
