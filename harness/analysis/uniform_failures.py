"""Find the patterns of failed operations that suggest misconfigured clients."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence

from weaklink.harness.analysis.ledger import get_ledger
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.clients.served import Outcome
from weaklink.harness.history.formatting import format_error_line
from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK, Op

MIN_SAMPLE_SIZE = 10  # Fewer operations with the same outcome are not suspicious.
# How servers usually answer a compare-and-set that finds another value.
_LIKELY_MISMATCHES = (
    "status-409", "status-412", "status-ABORTED", "status-FAILED_PRECONDITION", "refused",
)  # fmt: skip


def warn_uniform_failures(history: History) -> list[RunNote]:
    """Return notes on patterns that suggest misconfigured clients rather than a system bug.

    The patterns are: all operations of one type failed, all operations through one node failed, or
    every read was empty although writes succeeded.
    """
    by_f: dict[str, list[Op]] = defaultdict(list)
    by_node: dict[str, list[Op]] = defaultdict(list)
    ledger = get_ledger(history)
    for request in ledger.requests:
        completion = request.call.completion
        # The refusal of a conditional operation looks like a rejection.
        is_refused = request.outcome is Outcome.REFUSED or (
            request.outcome is Outcome.REJECTED and ledger.is_refusal(request)
        )
        if completion is not None and not is_refused:
            by_f[completion.f].append(completion)
            if completion.node:
                by_node[completion.node].append(completion)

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
                node,
            )
            for node in sorted(failed_nodes)
        ]

    reads = [op for op in by_f["read"] if op.type == OK]
    writes = [op for op in by_f["write"] if op.type == OK]
    if min(len(reads), len(writes)) >= MIN_SAMPLE_SIZE and all(op.value is None for op in reads):
        message = (
            f"all {len(reads)} reads found nothing, though {len(writes)} writes were "
            "acknowledged: check that clients read and write the same location"
        )
        notes.append(RunNote(NoteCode.READS_ALWAYS_EMPTY, message))
    return notes + _warn_undeclared_mismatches(by_f["cas"])


def _warn_undeclared_mismatches(completions: Sequence[Op]) -> list[RunNote]:
    """Return a note if compare-and-sets seem to find other values, but none is recorded so."""
    codes = [str(op.code) for op in completions]
    rejections = [code for code in codes if code in _LIKELY_MISMATCHES]
    if len(rejections) < MIN_SAMPLE_SIZE or "precondition-failed" in codes:
        return []
    message = (
        f"{len(rejections):,} compare-and-sets got `{rejections[0]}`; if that means that the value "
        "differed, declare it with `client.mismatch_if`, so that it is checked"
    )
    return [RunNote(NoteCode.MISMATCH_NOT_DECLARED, message)]


def _describe_if_all_failed(ops: Sequence[Op]) -> str:
    """Return the two most common errors of `ops`, or "" if any succeeded or there are too few."""
    if len(ops) < MIN_SAMPLE_SIZE or any(op.type == OK for op in ops):
        return ""
    counts = Counter(format_error_line(op.error) for op in ops)
    text = "; ".join(f"{count} with {error}" for error, count in counts.most_common(2))
    return f"{text}; the rest with other errors" if len(counts) > 2 else text
