"""Classify a violation, in a way that does not depend on the proof that is shown.

A finding's code and fields are stable, so they are defined by the minimal subset, which every
violation has. In particular, a violation that a search found is a `real-time-conflict` if that
subset has an operation that returned before the last one was called. Most violations can be
classified without finding the subset.
"""

from __future__ import annotations

from weaklink.checker.base.violation import location_fields
from weaklink.checker.linearizability.prove.explanation import Explanation
from weaklink.checker.linearizability.prove.messages.phrases import get_call
from weaklink.checker.linearizability.prove.minimal_subset import find_minimal_subset
from weaklink.checker.linearizability.prove.objects import registers
from weaklink.checker.models.base import READ_OPS
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.history.history import Call


def classify_violation(claim: Explanation, proof: Explanation, message: str) -> Finding:
    """Return the finding for a violation, given its claim and its proof."""
    code = _infer_code(claim, proof)
    culprit = claim.culprit
    if code is None or _may_blame_another_kind(claim, code):
        subset = find_minimal_subset(claim)
        code = subset.code
        culprit = subset.culprit
    elif proof.newer_op and proof.culprit.f == culprit.f:
        culprit = proof.culprit  # An earlier read was the stale one.
    return make_op_finding(code, message, get_call(claim.violation.history, culprit.op_id))


def make_op_finding(code: FindingCode, message: str, call: Call) -> Finding:
    """Create the finding for an operation that cannot be linearized."""
    fields = {"operation": call.invoke.f, "outcome": call.last_op.type, **location_fields(call)}
    return code.finding(message, **fields)


def _infer_code(claim: Explanation, proof: Explanation) -> FindingCode | None:
    """Return the code of the minimal subset, or None if only finding the subset can tell."""
    if not claim.is_from_search or claim.code != FindingCode.NOT_LINEARIZABLE:
        return claim.code
    violation = claim.violation
    last_op = violation.last_op
    if any(op.ret < last_op.call for op in proof.ops):
        index = violation.history.op_index(last_op.op_id)
        is_stale = any(edge.kind == "rt" and edge.target.op == index for edge in proof.edges)
        if is_stale and not violation.is_short:
            return FindingCode.REAL_TIME_CONFLICT  # A recheck of a long history is slow.
        cuts = violation.cuts
        concurrent = cuts.by_return[: cuts.count_unreturned(last_op.call)]
        if not violation.responses.suffice([op.op_id for op in concurrent], with_failures=True):
            return FindingCode.REAL_TIME_CONFLICT
    # A transaction that is invalid alone may still depend on another, which has its own code.
    if last_op.f != "txn" and violation.responses.suffice([last_op.op_id]):
        return FindingCode.NOT_LINEARIZABLE
    return None


def _may_blame_another_kind(claim: Explanation, code: FindingCode) -> bool:
    """Return whether the signature would change if the subset blamed an earlier, stale read."""
    last_op = claim.violation.last_op
    if code == FindingCode.REAL_TIME_CONFLICT and last_op.f in READ_OPS:
        return False
    has_reads = claim.is_from_search or any(op.f in READ_OPS for op in claim.other_ops)
    return has_reads and registers.may_have_seen_newest(claim.violation, last_op)
