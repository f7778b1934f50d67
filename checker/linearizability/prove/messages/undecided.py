"""Messages for undecided keys: how much is proved linearizable, and what was expensive."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec import Struct

from weaklink.checker.linearizability.decide.scheduler import KeyProgress
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.linearizability.prove.messages.phrases import describe_op_at
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

MAX_LISTED = 3  # Keys, and expensive operations, named in the message.


class UndecidedKey(Struct, frozen=True):
    """A summary of the progress on an undecided key.

    Attributes:
        key: The key.
        operations: The number of operations on the key.
        proved: The number of operations that returned in the prefix that is proved linearizable.
        proved_until: The time of the last return in that prefix, in nanoseconds since the start of
            the run. None if nothing is proved.
        hard: The invocation indices of the operations with the most orders to try, indeterminate
            ones first.
        hardest: Descriptions of the first few of these.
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
    """Summarize for the user how far the check of an undecided key got, and what slowed it."""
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
    """Describe in one sentence why the check stopped, and how far it got on each undecided key.

    `reason` names the limit that was reached. `key_count` includes the keys that were decided.
    """
    decided_count = key_count - len(undecided_keys)
    if key_count == 1:
        progress = _format_progress(history, undecided_keys[0])
        return f"{reason}: not decided; {progress}{_format_hard_ops(undecided_keys[0])}"
    decided = f"{decided_count} of {key_count} keys decided"
    if decided_count:
        decided += ", all linearizable"
    parts = [
        f"key {formatting.format_value(key.key)}: {_format_progress(history, key)}"
        for key in undecided_keys[:MAX_LISTED]
    ]
    unlisted_count = len(undecided_keys) - MAX_LISTED
    more = f" (and {pluralize(unlisted_count, 'more key')})" if unlisted_count > 0 else ""
    return f"{reason}: {decided}; {'; '.join(parts)}{more}{_format_hard_ops(undecided_keys[0])}"


def _format_progress(history: History, key: UndecidedKey) -> str:
    """Describe how much of an undecided key's history has been proved linearizable."""
    if key.proved_until is None:
        return f"nothing is proved yet ({key.operations:,} operations)"
    until = f"until {format_duration(key.proved_until)}" if history.is_timed else "so far"
    return f"linearizable {until} ({key.proved:,} of {key.operations:,} operations)"


def _format_hard_ops(key: UndecidedKey) -> str:
    """Return a suffix that lists the operations that made the search expensive, or ""."""
    if not key.hardest:
        return ""
    more = len(key.hard) - len(key.hardest)
    return f"; hardest to order: {', '.join(key.hardest)}" + (f" and {more} more" if more else "")
