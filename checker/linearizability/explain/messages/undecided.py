"""A key that was not decided, in words: how far it is linearizable, and what was hard."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.dispatch.scheduler import KeyProgress
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.explain.messages.phrases import describe_op_at
from weaklink.harness.base.durations import format_duration
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

MAX_LISTED = 3  # keys, and hard operations, that are named in the one sentence


class UndecidedKey(Struct, frozen=True):
    """A key that was not decided.

    Its history is proved linearizable up to and with the return at `proved_until` (ns since the
    run's start; None where nothing is proved): what returned by then, `proved` of its `operations`,
    has an order. `hard` are the operations (index of the invocation) between which there were most
    orders to try, those without an answer first; `hardest` has the first few of them in words.
    """

    key: Any
    operations: int
    proved: int
    proved_until: int | None
    hard: tuple[int, ...]
    hardest: tuple[str, ...]


def summarize_undecided_key(
    history: History, key: Any, ops: Sequence[Operation], progress: KeyProgress
) -> UndecidedKey:
    """How far a key came, in the history's own times and indices."""
    proved_ops = [op for op in ops if op.ret <= progress.proved_rank]
    last_op = max(proved_ops, key=lambda op: op.ret, default=None)
    proved_until = history.ops[history.partner[last_op.op_id]].time if last_op else None
    hard = tuple(history.op_index(op_id) for op_id in progress.hard_op_ids)
    phrases = [describe_op_at(history, op_id) for op_id in progress.hard_op_ids[:MAX_LISTED]]
    hardest = tuple(f"{phrase} ({phrase.outcome})" for phrase in phrases)
    return UndecidedKey(key, len(ops), len(proved_ops), proved_until, hard, hardest)


def format_undecided(
    reason: str, history: History, key_count: int, undecided_keys: Sequence[UndecidedKey]
) -> str:
    """What was decided and what was not, and why, in one sentence."""
    decided_count = key_count - len(undecided_keys)
    if key_count == 1:
        return f"{reason}: not decided; {_format_progress(history, undecided_keys[0])}{_format_hard_ops(undecided_keys[0])}"
    decided = f"{decided_count} of {key_count} keys decided" + (
        ", all linearizable" if decided_count else ""
    )
    parts = [
        f"key {formatting.format_value(key.key)}: {_format_progress(history, key)}"
        for key in undecided_keys[:MAX_LISTED]
    ]
    more = (
        f" (and {formatting.pluralize(len(undecided_keys) - MAX_LISTED, 'more key')})"
        if undecided_keys[MAX_LISTED:]
        else ""
    )
    return f"{reason}: {decided}; {'; '.join(parts)}{more}{_format_hard_ops(undecided_keys[0])}"


def _format_progress(history: History, key: UndecidedKey) -> str:
    if key.proved_until is None:
        return f"nothing is proved yet ({key.operations:,} operations)"
    until = f"until {format_duration(key.proved_until)}" if history.is_timed else "so far"
    return f"linearizable {until} ({key.proved:,} of {key.operations:,} operations)"


def _format_hard_ops(key: UndecidedKey) -> str:
    """The operations that made a key hard, in words."""
    if not key.hardest:
        return ""
    more = len(key.hard) - len(key.hardest)
    return f"; hard to place: {', '.join(key.hardest)}" + (f" and {more} more" if more else "")
