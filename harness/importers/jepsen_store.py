"""Complete the history.edn of a Jepsen test from its history.txt.

In Maelstrom's `kafka` workload, history.edn can show the final polls without their results, and
their `assign` with the keys of the generator. history.txt has the real values, but neither times
nor fields such as `seek-to-beginning?`.
"""

from __future__ import annotations

from msgspec.structs import replace

from weaklink.harness.history.history import History
from weaklink.harness.history.op import OK

TEXT_HISTORY = "history.txt"


def lacks_poll_results(history: History) -> bool:
    """Return whether a poll succeeded, but only repeats its request."""
    if history.columns is not None and "poll" not in history.columns.f_names:
        return False
    return any(op.f == "poll" and op.type == OK and op.value == [["poll"]] for op in history)


def complete_values(history: History, text_history: History) -> History:
    """Return `history` with the values of `text_history`, if both have the same events."""
    events, text_events = (
        [(op.process, op.type, op.f) for op in each if op.is_client]
        for each in (history, text_history)
    )
    if events != text_events:
        return history
    values = (op.value for op in text_history if op.is_client)
    ops = [replace(op, value=next(values)) if op.is_client else op for op in history]
    completed = History(ops, line_numbers=history.line_numbers, is_timed=history.is_timed)
    completed.copy_annotations(history)
    completed.assumptions += (f"some polls have no result: taking the values from {TEXT_HISTORY}",)
    return completed
