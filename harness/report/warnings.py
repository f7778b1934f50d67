"""What to know beside the verdicts: planted bugs, a run that was stopped, missing pictures."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from weaklink.harness.analysis.fault_intervals import intervals, minorities
from weaklink.harness.base.durations import SECOND, show
from weaklink.harness.base.errors import WeaklinkError, shortened
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import Result, Verdict
from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SystemInfo, Variant
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.store.run_result import Judged

INVARIANTS = "invariants"
SAID = ("single-leader", "logs", "assertions")  # the checkers of what nodes say
ENOUGH = 10  # operations of a kind, that all of them have come out alike
BRIEF = SECOND // 2  # a time in which nobody misses anything


def planted(
    plan: Plan, system: SystemInfo, results: Mapping[str, Judged], program: str = "weaklink"
) -> tuple[str, ...]:
    """A line for each variant of the run, and one more for a bug that no checker has accused: how
    to hunt it. Nothing is said to be unseen where nothing was judged."""
    lines = []
    for name, variant in system.seeded_bugs.items():
        if variant.kind == CORRECT:
            lines.append(f"planted: {name} (harmless, no bug: {variant.breaks})")
            continue
        lines.append(f"planted: {name} ({variant.breaks})")
        if results and not _is_seen(variant, results):
            hunt = f"{program} bugs {plan.system.name} {name}"
            slows = "; it only slows" if variant.kind == LIVENESS else ""
            lines.append(f"not seen with seed {plan.seed}{slows}; hunt it with: {hunt}")
    return tuple(lines)


def _is_seen(variant: Variant, results: Mapping[str, Judged]) -> bool:
    """Whether a checker has found something that the plan does not expect, or the checker that is
    to catch the bug (any, where none is named) has found something at all."""
    return any(
        judged.verdict == Verdict.INVALID
        and (judged.expected != Verdict.INVALID or variant.caught_by in ("", name))
        for name, judged in results.items()
    )


def is_stopped(results: Mapping[str, Judged]) -> bool:
    """Whether an invariant was broken, which ends a simulated run at once: other verdicts cover
    only the time until then."""
    judged = results.get(INVARIANTS)
    return judged is not None and judged.verdict == Verdict.INVALID


def first_things_first(results: Mapping[str, Judged]) -> dict[str, Judged]:
    """The results, with a broken invariant before all others."""
    if not is_stopped(results):
        return dict(results)
    return {INVARIANTS: results[INVARIANTS], **results}


def follows(judged: Judged, results: Mapping[str, Judged]) -> bool:
    """Whether a verdict is unknown only because the run was stopped: what is missing may have been
    still to come."""
    return judged.verdict == Verdict.UNKNOWN and is_stopped(results)


def cause_in(judged: Judged, results: Mapping[str, Judged]) -> str:
    """The cause of a verdict, with the words that the run was stopped where it may be due to
    that."""
    cause = judged.cause or ""
    return f"the run was stopped early: {cause}" if cause and follows(judged, results) else cause


def one_sided(history: History) -> list[RunNote]:
    """What looks like a mistake in how clients ask, not like one of the system: all operations of a
    kind or through a node failed, or no read found what was written."""
    ended: dict[str, list[Op]] = defaultdict(list)
    through: dict[str, list[Op]] = defaultdict(list)
    for call in history.calls:
        if call.completion is not None:
            ended[call.completion.f].append(call.completion)
            if call.completion.node:
                through[call.completion.node].append(call.completion)
    lines = [
        RunNote(NoteCode.OPERATION_ALWAYS_FAILED, f"every {f} failed: {why}")
        for f, ops in ended.items()
        if (why := _failed(ops))
    ]
    failed = {node: why for node, ops in through.items() if (why := _failed(ops))}
    if len(failed) < len(through):
        lines += [
            RunNote(
                NoteCode.NODE_ALWAYS_FAILED,
                f"every operation through {node} failed: {failed[node]}",
            )
            for node in sorted(failed)
        ]
    read, written = ([op for op in ended[f] if op.type == OK] for f in ("read", "write"))
    if min(len(read), len(written)) >= ENOUGH and all(op.value is None for op in read):
        message = (
            f"all {len(read)} reads found nothing, though {len(written)} writes were acknowledged: "
            "do clients read where they write?"
        )
        lines.append(RunNote(NoteCode.READS_ALWAYS_EMPTY, message))
    return lines


def unread(history: History) -> list[RunNote]:
    """How many reads were answered, but not with a value: no checker has seen what they found, and
    it may be a file whose contents were lost. Where no read succeeded, `one_sided` says so."""
    odd = [op for op in history.ops if op.type == FAIL and op.code == "odd-answer"]
    working = {op.f for op in history.ops if op.type == OK}
    odd = [op for op in odd if op.f in working]
    if not odd:
        return []
    were = "1 read was" if len(odd) == 1 else f"{len(odd)} reads were"
    error = odd[0].error
    first = shortened(_said(error[1:] if isinstance(error, (list, tuple)) else error))
    message = f"{were} NOT JUDGED, since the answer had no value that clients understand: {first}"
    return [RunNote(NoteCode.READS_NOT_CHECKED, message)]


def taken_twice(results: Mapping[str, Result]) -> list[RunNote]:
    """How many values a queue handed out again, where its check allows that."""
    queue = results.get("queue")
    if queue is None or queue.verdict == Verdict.INVALID:
        return []
    found = queue.data.get("results", {"": queue.data}).values()
    twice = sum(data.get("duplicated-count", 0) for data in found)
    if not twice:
        return []
    what = "1 value was" if twice == 1 else f"{twice:,} values were"
    message = (
        f"{what} taken from a queue again. If that is wrong, say "
        "`workload: {name: queue, duplicates: false}`"
    )
    return [RunNote(NoteCode.DUPLICATE_DELIVERIES, message)]


def unable(history: History, nodes: Sequence[NodeId]) -> list[RunNote]:
    """When nobody could be served, since faults had left no majority of the nodes."""
    oks = sorted(op.time for op in history.ops if op.type == OK)
    times = [
        time
        for time in minorities(intervals(history), nodes)
        if time.end - time.start >= BRIEF
        and bisect_left(oks, time.start) == bisect_right(oks, time.end)
    ]
    if not times:
        return []
    when = f"from {show(times[0].start)} to {show(times[0].end)}"
    more = len(times) - 1
    again = f" (and {'once more' if more == 1 else f'{more} more times'})" if more else ""
    message = f"no majority was up {when}, so nobody was served: {times[0].words}{again}"
    return [RunNote(NoteCode.NO_MAJORITY, message)]


def _failed(ops: Sequence[Op]) -> str:
    """With which errors these operations failed; "" where some did not, or they are few."""
    if len(ops) < ENOUGH or any(op.type == OK for op in ops):
        return ""
    errors = Counter(_said(op.error) for op in ops).most_common(2)
    return "; ".join(f"{count} with {error}" for error, count in errors)


def _said(error: Any) -> str:
    text = ": ".join(map(str, error)) if isinstance(error, (list, tuple)) else str(error)
    return " ".join(text.split())


class Notes:
    """Collects a line for each picture that failed."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def try_(self, what: str, make: Callable[[], object]) -> bool:
        """Whether `make` succeeded; if not, a line says why. Never raises an Exception: a picture
        must not end a run whose history is already judged."""
        try:
            make()
        except Exception as error:
            why = "" if isinstance(error, WeaklinkError) else f"{type(error).__name__}: "
            self.lines.append(f"{what} could not be drawn: {why}{error}")
            return False
        return True
