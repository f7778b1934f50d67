"""What to know beside the verdicts: planted bugs, a run that was stopped, missing pictures."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from weaklink.harness.analysis.fault_intervals import find_fault_intervals, find_quorum_losses
from weaklink.harness.base.durations import SECOND, format_duration
from weaklink.harness.base.errors import WeaklinkError, truncate_middle
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.contracts.checker import CheckResult, Verdict
from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SeededVariant, SystemInfo
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, OK, Op
from weaklink.harness.plan.schema import Plan
from weaklink.harness.store.run_result import CheckOutcome

INVARIANTS_CHECK = "invariants"
NODE_REPORT_CHECKS = ("single-leader", "logs", "assertions")  # the checkers of what nodes say
MIN_SAMPLE_SIZE = 10  # operations of a kind, that all of them have come out alike
MIN_QUORUM_LOSS = SECOND // 2  # a time in which nobody misses anything


def describe_seeded_bugs(
    plan: Plan,
    system: SystemInfo,
    outcomes: Mapping[str, CheckOutcome],
) -> tuple[str, ...]:
    """A line for each variant of the run, and one more for a bug that no checker has accused: how
    to hunt it. Nothing is said to be unseen where nothing was judged."""
    lines = []
    for name, variant in system.seeded_bugs.items():
        if variant.kind == CORRECT:
            lines.append(f"planted: {name} (harmless, no bug: {variant.description})")
            continue
        lines.append(f"planted: {name} ({variant.description})")
        if outcomes and not _is_detected(variant, outcomes):
            search_command = f"python -m bench.bugs {plan.system.name} {name}"
            liveness_note = "; it only slows" if variant.kind == LIVENESS else ""
            lines.append(
                f"not seen with seed {plan.seed}{liveness_note}; hunt it with: {search_command}"
            )
    return tuple(lines)


def _is_detected(variant: SeededVariant, outcomes: Mapping[str, CheckOutcome]) -> bool:
    """Whether a checker has found something that the plan does not expect, or the checker that is
    to catch the bug (any, where none is named) has found something at all."""
    return any(
        outcome.verdict == Verdict.INVALID
        and (outcome.expected != Verdict.INVALID or variant.detected_by in ("", name))
        for name, outcome in outcomes.items()
    )


def has_invariant_violation(outcomes: Mapping[str, CheckOutcome]) -> bool:
    """Whether an invariant was broken, which ends a simulated run at once: other verdicts cover
    only the time until then."""
    outcome = outcomes.get(INVARIANTS_CHECK)
    return outcome is not None and outcome.verdict == Verdict.INVALID


def order_invariants_first(outcomes: Mapping[str, CheckOutcome]) -> dict[str, CheckOutcome]:
    """The results, with a broken invariant before all others."""
    if not has_invariant_violation(outcomes):
        return dict(outcomes)
    return {INVARIANTS_CHECK: outcomes[INVARIANTS_CHECK], **outcomes}


def is_unknown_from_early_stop(outcome: CheckOutcome, outcomes: Mapping[str, CheckOutcome]) -> bool:
    """Whether a verdict is unknown only because the run was stopped: what is missing may have been
    still to come."""
    return outcome.verdict == Verdict.UNKNOWN and has_invariant_violation(outcomes)


def explain_outcome(outcome: CheckOutcome, outcomes: Mapping[str, CheckOutcome]) -> str:
    """The cause of a verdict, with the words that the run was stopped where it may be due to
    that."""
    message = outcome.cause or ""
    return (
        f"the run was stopped early: {message}"
        if message and is_unknown_from_early_stop(outcome, outcomes)
        else message
    )


def warn_uniform_failures(history: History) -> list[RunNote]:
    """What looks like a mistake in how clients ask, not like one of the system: all operations of a
    kind or through a node failed, or no read found what was written."""
    by_f: dict[str, list[Op]] = defaultdict(list)
    by_node: dict[str, list[Op]] = defaultdict(list)
    for call in history.calls:
        if call.completion is not None:
            by_f[call.completion.f].append(call.completion)
            if call.completion.node:
                by_node[call.completion.node].append(call.completion)
    notes = [
        RunNote(NoteCode.OPERATION_ALWAYS_FAILED, f"every {f} failed: {reason}")
        for f, ops in by_f.items()
        if (reason := _describe_if_all_failed(ops))
    ]
    failed_nodes = {
        node: reason for node, ops in by_node.items() if (reason := _describe_if_all_failed(ops))
    }
    if len(failed_nodes) < len(by_node):
        notes += [
            RunNote(
                NoteCode.NODE_ALWAYS_FAILED,
                f"every operation through {node} failed: {failed_nodes[node]}",
            )
            for node in sorted(failed_nodes)
        ]
    reads, writes = ([op for op in by_f[f] if op.type == OK] for f in ("read", "write"))
    if min(len(reads), len(writes)) >= MIN_SAMPLE_SIZE and all(op.value is None for op in reads):
        message = (
            f"all {len(reads)} reads found nothing, though {len(writes)} writes were acknowledged: "
            "do clients read where they write?"
        )
        notes.append(RunNote(NoteCode.READS_ALWAYS_EMPTY, message))
    return notes


def warn_unchecked_reads(history: History) -> list[RunNote]:
    """How many reads were answered, but not with a value: no checker has seen what they found, and
    it may be a file whose contents were lost. Where no read succeeded, `warn_uniform_failures` says so."""
    malformed = [op for op in history.ops if op.type == FAIL and op.code == "odd-answer"]
    succeeded_fs = {op.f for op in history.ops if op.type == OK}
    malformed = [op for op in malformed if op.f in succeeded_fs]
    if not malformed:
        return []
    subject = "1 read was" if len(malformed) == 1 else f"{len(malformed)} reads were"
    error = malformed[0].error
    first_error = truncate_middle(
        _format_error(error[1:] if isinstance(error, (list, tuple)) else error)
    )
    message = f"{subject} NOT JUDGED, since the answer had no value that clients understand: {first_error}"
    return [RunNote(NoteCode.READS_NOT_CHECKED, message)]


def warn_duplicate_deliveries(results: Mapping[str, CheckResult]) -> list[RunNote]:
    """How many values a queue handed out again, where its check allows that."""
    queue = results.get("queue")
    if queue is None or queue.verdict == Verdict.INVALID:
        return []
    key_results = queue.data.get("results", {"": queue.data}).values()
    duplicates = sum(data.get("duplicated-count", 0) for data in key_results)
    if not duplicates:
        return []
    subject = "1 value was" if duplicates == 1 else f"{duplicates:,} values were"
    message = (
        f"{subject} taken from a queue again. If that is wrong, say "
        "`workload: {name: queue, duplicates: false}`"
    )
    return [RunNote(NoteCode.DUPLICATE_DELIVERIES, message)]


def warn_lost_majority(history: History, nodes: Sequence[NodeId]) -> list[RunNote]:
    """When nobody could be served, since faults had left no majority of the nodes."""
    ok_times = sorted(op.time for op in history.ops if op.type == OK)
    outages = [
        outage
        for outage in find_quorum_losses(find_fault_intervals(history), nodes)
        if outage.end - outage.start >= MIN_QUORUM_LOSS
        and bisect_left(ok_times, outage.start) == bisect_right(ok_times, outage.end)
    ]
    if not outages:
        return []
    period = f"from {format_duration(outages[0].start)} to {format_duration(outages[0].end)}"
    more = len(outages) - 1
    repeats = f" (and {'once more' if more == 1 else f'{more} more times'})" if more else ""
    message = (
        f"no majority was up {period}, so nobody was served: {outages[0].description}{repeats}"
    )
    return [RunNote(NoteCode.NO_MAJORITY, message)]


def _describe_if_all_failed(ops: Sequence[Op]) -> str:
    """With which errors these operations failed; "" where some did not, or they are few."""
    if len(ops) < MIN_SAMPLE_SIZE or any(op.type == OK for op in ops):
        return ""
    errors = Counter(_format_error(op.error) for op in ops).most_common(2)
    return "; ".join(f"{count} with {error}" for error, count in errors)


def _format_error(error: Any) -> str:
    text = ": ".join(map(str, error)) if isinstance(error, (list, tuple)) else str(error)
    return " ".join(text.split())


class RenderErrorLog:
    """Collects a line for each picture that failed."""

    def __init__(self) -> None:
        self.messages: list[str] = []

    def try_render(self, name: str, render: Callable[[], object]) -> bool:
        """Whether `render` succeeded; if not, a line says why. Never raises an Exception: a picture
        must not end a run whose history is already judged."""
        try:
            render()
        except Exception as error:
            prefix = "" if isinstance(error, WeaklinkError) else f"{type(error).__name__}: "
            self.messages.append(f"{name} could not be drawn: {prefix}{error}")
            return False
        return True
