"""Messages for locks and ID generators: concurrent holders, and reused tokens or IDs."""

from __future__ import annotations

from weaklink.checker.linearizability.decide.monitors.bad_prefix import Contradiction
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.counterexample import (
    ViolationExplanation,
    build_explanation,
)
from weaklink.checker.linearizability.prove.messages import phrases
from weaklink.checker.linearizability.prove.messages.phrases import HeadlineContext
from weaklink.checker.models.lock import get_fencing_token
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

MUTEX_MODEL_NAMES = ("mutex", "owner-mutex", "reentrant-mutex")
MODEL_NAMES = (*MUTEX_MODEL_NAMES, "fenced-lock", "leased-lock", "semaphore", "unique-ids")


def format_headline(context: HeadlineContext) -> str | None:
    """Summarize a violation of a lock, semaphore or ID generator in one line.

    Returns None if no specific description fits.
    """
    name = context.model_name
    ops = context.ops
    culprit = context.culprit
    if name == "unique-ids":
        return f"the id {formatting.format_value(culprit.result)} was given out twice"
    if name == "semaphore":
        return "the semaphore gave out more permits than it has" if culprit.f == "acquire" else None
    is_fenced = name in ("fenced-lock", "leased-lock")
    if culprit.f == "release":
        token_text = " with that token" if is_fenced else ""
        return f"the lock was released by a client that did not hold it{token_text}"
    if culprit.f != "acquire":
        return None

    token = get_fencing_token(culprit.result) if is_fenced else None
    if token is not None:
        acquires = [
            op for op in ops if op.f == "acquire" and op.call < culprit.ret and op != culprit
        ]
        higher = {
            other_token: op
            for op in acquires
            if (other_token := get_fencing_token(op.result)) is not None and other_token >= token
        }
        if token in higher:
            return f"the fencing token {token} was given out twice"
        if earlier := [other_token for other_token, op in higher.items() if op.ret < culprit.call]:
            return f"the fencing token went back from {max(earlier)} to {token}"
        if higher or token < 1 or any(get_fencing_token(op.result) is None for op in acquires):
            return None  # The only problem may be the order of the tokens.
    return None if name == "leased-lock" else "the lock was granted while it was still held"


def explain_violation(
    history: History, violation: Contradiction, last_op: Operation
) -> ViolationExplanation:
    """Explain a violation in which an ID generator returned the same ID twice.

    `violation.ops` are the two operations that received the ID. `last_op` is unused.
    """
    first, second = violation.ops
    sentence = phrases.format_after(history, second, first)
    return build_explanation(FindingCode.DUPLICATE_RESULT, violation.ops, sentence, violation.kind)
