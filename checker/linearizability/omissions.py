"""Find what a linearizable history did not record, although it could reveal a violation.

Each omission here has a legitimate meaning, so it is no reason to reject the history, and a
violation among the recorded facts stands. But a pass would rest on a guess, so each is a gap.
"""

from __future__ import annotations

from collections import deque

from msgspec import UNSET

from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict
from weaklink.checker.linearizability.decide.scheduler import KeyScheduler, make_key_jobs
from weaklink.checker.linearizability.encode.operations import EncodedHistory
from weaklink.checker.models.base import Model
from weaklink.checker.models.kv import CompleteReadsModel, MultiKeyModel, is_unrestricted_read
from weaklink.checker.models.lock import FencedLockModel, get_fencing_token
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.harness.history.history import History


def find_omissions(
    history: History,
    model: Model,
    encoded: EncodedHistory,
    memory_limit: int,
    budget: CheckBudget,
    *,
    is_imported: bool,
) -> tuple[Gap, ...]:
    """Return the gaps of a history that is linearizable under `model`.

    Unless the history `is_imported`, an operation without a key was also sent without one.
    """
    gaps = []
    if is_imported:
        gaps.append(_find_missing_key(history, encoded))
    if isinstance(model, FencedLockModel):
        gaps.append(_find_missing_tokens(encoded))
    if isinstance(model, MultiKeyModel):
        gaps.append(_find_partial_read(history, model, encoded, memory_limit, budget))
    return tuple(filter(None, gaps))


def _find_missing_key(history: History, encoded: EncodedHistory) -> Gap | None:
    """Return a gap if only some operations lack a key. They were checked as a separate object."""
    if len(encoded.keys) < 2:
        return None
    # A recorded null is a key like any other, but is also listed as None.
    op_ids = (encoded.ops_by_key[i][0].op_id for i, key in enumerate(encoded.keys) if key is None)
    first = next((op_id for op_id in op_ids if history.ops[op_id].key is UNSET), None)
    if first is None:
        return None
    message = (
        f"line {history.line_number(first)}: this operation has no key, but others do, and it was "
        "not compared with them"
    )
    return Gap(GapCode.CHECK_SKIPPED, message, "Record the key of every operation.")


def _find_missing_tokens(encoded: EncodedHistory) -> Gap | None:
    """Return a gap if a lock was acquired repeatedly, and no operation has a fencing token."""
    has_successor = False
    for ops in encoded.ops_by_key:
        for f, (_, argument), result in ops.classes:
            if get_fencing_token(result if f == "acquire" else argument) is not None:
                return None
        has_successor |= sum(op.f == "acquire" and op.is_certain for op in ops) > 1
    if not has_successor:
        return None
    remedy = (
        "Record the token as the result of each `acquire`, or as its field `fence`. For a lock "
        "without tokens, use the model owner-mutex."
    )
    return Gap(GapCode.CHECK_SKIPPED, "no operation has a fencing token", remedy)


def _find_partial_read(
    history: History,
    model: MultiKeyModel,
    encoded: EncodedHistory,
    memory_limit: int,
    budget: CheckBudget,
) -> Gap | None:
    """Return a gap unless the history is also valid if each read that names no key asks for all."""
    classes = (op_class for ops in encoded.ops_by_key for op_class in ops.classes)
    if not any(is_unrestricted_read(*op_class) for op_class in classes):
        return None
    verdicts: dict[int, KeyVerdict] = {}
    jobs = make_key_jobs(CompleteReadsModel(model), dict(enumerate(encoded.ops_by_key)))
    scheduler = KeyScheduler(jobs, memory_limit, verdicts.__setitem__)
    deque(scheduler.iter_decided(budget), maxlen=0)

    if invalid := [verdict for verdict in verdicts.values() if not verdict.valid]:
        message = (
            f"line {history.line_number(invalid[0].op_id)}: the history is invalid here if a read "
            "that names no key asks for all keys"
        )
    elif scheduler.stop_reason:
        message = f"{scheduler.stop_reason}: a read that names no key may have omitted some"
    else:
        return None
    remedy = 'Name the keys in the argument of each read, as in {"a": null, "b": null}.'
    return Gap(GapCode.CHECK_SKIPPED, message, remedy)
