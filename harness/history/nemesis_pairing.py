"""Pair the invocations and completions of nemesis operations, which may overlap.

Both events have the process "nemesis" and the type info, as in Jepsen. A nemesis package runs one
operation at a time, so the name of the package tells overlapping operations apart.
"""

from __future__ import annotations

from weaklink.harness.history.op import Op


def is_fault_report(event: Op) -> bool:
    """Return whether the value of a nemesis event is a `FaultReport`, as in a completion."""
    return isinstance(event.value, dict) and "state" in event.value


def find_package_name(event: Op) -> str:
    """Return the package that a nemesis event names, or "" if it names none."""
    if not isinstance(event.value, dict):
        return ""
    # A report omits a name that equals the kind of its fault.
    default = event.value.get("fault") if is_fault_report(event) else ""
    return str(event.value.get("package") or default or "")


class NemesisPairing:
    """Follows the nemesis events of a history, in order.

    An event completes the pending invocation with the same `f` and package. Other tools name no
    packages, so their events with the same `f` alternate between invocation and completion.

    Attributes:
        pending: The position of each pending invocation, by its `f` and package.
    """

    def __init__(self) -> None:
        self.pending: dict[tuple[str, str], int] = {}

    def record(self, event: Op, position: int = 0) -> int | None:
        """Return the position of the invocation that `event` completes, or None if it is one."""
        package = find_package_name(event)
        if (event.f, package) in self.pending:
            return self.pending.pop((event.f, package))
        for f, other in self.pending:
            if f == event.f and (not package or not other or is_fault_report(event)):
                return self.pending.pop((f, other))
        self.pending[event.f, package] = position
        return None
