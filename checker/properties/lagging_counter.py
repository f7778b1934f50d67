"""The checker of a counter whose reads may be stale."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from msgspec.structs import replace

from weaklink.checker.base.op_queries import filter_calls, group_by
from weaklink.checker.base.violation import Violation
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.counter import explain_out_of_bounds, list_read_bounds
from weaklink.checker.properties.per_key_base import IndependentChecker, KeyResult, parse_amount
from weaklink.harness.analysis.replica_lag import LAG_REMEDY, QUIET_PERIOD, is_delayed
from weaklink.harness.base.text import join_with_conjunction
from weaklink.harness.history.history import Call, History

BoundedRead = tuple[Call, list[int]]  # With `[lowest possible, value, highest]`.
_STATEMENT = "In the end, every node must count every acknowledged add."


class LaggingCounterChecker(IndependentChecker):
    """Checks a counter that only grows, and whose nodes may show an add late.

    `add` takes a positive amount, and `read` returns the sum; null means 0. A final read is a
    node's last read, if it was invoked after all adds had completed.

    - No read may exceed the adds that were invoked before it returned, and did not fail.
    - Each final read must reach the sum of the acknowledged adds.

    The verdict is unknown if there is no final read, or if only nodes that were still catching up
    fall short. docs/verdicts.md defines that, under "Replicas that lag".
    """

    name = "counter"
    operations = ("add", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check one counter. The result's `data` counts all `reads`, and the `stale` ones."""
        reads = list_read_bounds(calls)
        stale_count = sum(value < lowest for _, (lowest, value, _) in reads)
        data = {"reads": len(reads), "stale": stale_count}
        if too_high := [(read, bounds) for read, bounds in reads if bounds[1] > bounds[2]]:
            return KeyResult(data, explain_out_of_bounds(*too_high[0], calls, len(too_high)))

        adds_end = max((add.end_time for add in filter_calls(calls, "add")), default=-1)
        late_reads = [row for row in reads if row[0].invoke.time > adds_end]
        by_node = group_by(late_reads, lambda row: row[0].served_by)
        if not by_node:
            message = "the counter was not read after all adds had completed"
            return KeyResult(data, unknown_reason=FindingCode.NO_FINAL_READ.finding(message))

        short = {node: rows for node, rows in by_node.items() if _is_too_low(rows[-1])}
        settled = [
            rows[-1] for node, rows in short.items() if not _is_catching_up(history, node, rows)
        ]
        if settled:
            return KeyResult(data, _explain(settled, calls, is_lost=len(settled) == len(by_node)))
        if short:
            message = f"{', '.join(sorted(short))} had not caught up at the end"
            behind = FindingCode.REPLICA_BEHIND.finding(message, nodes=sorted(short))
            return KeyResult(data, unknown_reason=behind)
        return KeyResult(data)


def _is_too_low(row: BoundedRead) -> bool:
    lowest, value, _ = row[1]
    return value < lowest


def _is_catching_up(history: History, node: str, rows: Sequence[BoundedRead]) -> bool:
    """Return whether a node's count has only risen, and rose recently, or a fault delays it."""
    reads = [read for read, _ in rows]
    end = reads[-1].end_time
    rose_at = None
    for before, after in pairwise(reads):
        change = parse_amount(after.last_op) - parse_amount(before.last_op)
        if change < 0:
            return False
        if change > 0:
            rose_at = after.end_time
    return (rose_at is not None and end < rose_at + QUIET_PERIOD) or is_delayed(history, node, end)


def _explain(finals: Sequence[BoundedRead], calls: Sequence[Call], *, is_lost: bool) -> Violation:
    """Build the violation for the final reads that are too low, as all are if `is_lost`."""
    read, bounds = max(finals, key=lambda row: row[1][1])
    lowest, value, _ = bounds
    violation = explain_out_of_bounds(read, bounds, calls, len(finals))
    if is_lost:
        code = FindingCode.ELEMENT_LOST
        headline = f"no node counts more than {value}, but {lowest} had been added"
        fields = violation.fields
    else:
        code = FindingCode.ELEMENT_MISSING_ON_NODE
        nodes = join_with_conjunction(sorted(read.served_by for read, _ in finals), "and")
        headline = f"the count at {nodes} stays at {value} or less, but {lowest} had been added"
        fields = {**violation.fields, "extent": "some" if value else "all"}
    rule = replace(code.rule, label="too low", headline=headline, statement=_STATEMENT)
    return replace(violation, rule=rule, fields=fields, remedy=LAG_REMEDY)
