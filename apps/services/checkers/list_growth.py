"""Tell a list that stopped growing, as a page does, from one that lost elements to a fault."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import Call

MIN_MISSING = 3  # Fewer missing elements do not show that a list has stopped growing.


def has_stopped_growing(
    acknowledged: Sequence[Call],
    missing_count: int,
    missing: Sequence[Call],
    fault_times: Sequence[Nanos],
) -> bool:
    """Return whether a limit on the size of a list may explain what it lacks.

    A page in the order of time has only the oldest or the newest elements. So has a list that a
    fault emptied or froze, but it is cut exactly at that fault. A page in another order is
    recognized if it lacks most elements, including some that no fault followed.

    Args:
        acknowledged: The operations whose elements the list should have.
        missing_count: How many of these elements it lacks.
        missing: The operations whose values it lacks. They are ignored unless there are
            `missing_count` of them.
        fault_times: When each fault was applied or healed.
    """
    listed_count = len(acknowledged) - missing_count
    if missing_count < MIN_MISSING or listed_count <= 0:
        return False
    if len(missing) == missing_count:
        indexes = {call.invoke.index for call in missing}
        listed = [call for call in acknowledged if call.invoke.index not in indexes]
        for older, newer in ((listed, missing), (missing, listed)):
            earliest_cut = max(call.invoke.time for call in older)
            latest_cut = min(call.end_time for call in newer)
            if earliest_cut <= latest_cut:
                return not any(earliest_cut <= time <= latest_cut for time in fault_times)
    last_fault = max(fault_times, default=0)
    undisturbed = [call for call in acknowledged if call.invoke.time >= last_fault]
    return listed_count < min(missing_count, len(undisturbed))
