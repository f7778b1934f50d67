"""The cases of the checker benchmark, and their generated histories."""

from __future__ import annotations

import heapq
import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

VALUES = 5  # Operations use the values 0 to 4.
STALE_VALUE = 7  # This is written exactly once.
MEAN_LATENCY_NS = 1_000_000  # Of the request, and of the response.
MEAN_PAUSE_NS = 100_000  # Between two operations of a client.


class CheckCase(NamedTuple):
    """A history of a compare-and-set register.

    Attributes:
        ops: The number of operations. Each has two lines.
        clients: The number of concurrent clients.
        has_stale_read: Whether the history is invalid, because of one stale read.
        unknown_percent: The percentage of operations whose outcome is unknown.
    """

    ops: int
    clients: int
    has_stale_read: bool
    unknown_percent: int = 0

    @property
    def name(self) -> str:
        kind = "stale read" if self.has_stale_read else "valid"
        unknown = f"{self.unknown_percent}% unknown, " if self.unknown_percent else ""
        return f"{self.ops:,} operations, {self.clients} clients, {unknown}{kind}"


CASES = (
    CheckCase(1_000, 5, False),
    CheckCase(1_000, 5, True),
    CheckCase(10_000, 5, False),
    CheckCase(10_000, 5, True),
    CheckCase(10_000, 10, True),
    CheckCase(10_000, 50, False),
    CheckCase(100_000, 5, False),
    CheckCase(100_000, 5, True),
    CheckCase(1_000_000, 5, False),
    CheckCase(1_000, 5, False, unknown_percent=2),
    CheckCase(1_000, 5, True, unknown_percent=2),
    CheckCase(10_000, 5, False, unknown_percent=2),
    CheckCase(10_000, 5, True, unknown_percent=2),
    CheckCase(1_000, 5, False, unknown_percent=10),
    CheckCase(1_000, 5, True, unknown_percent=10),
    CheckCase(10_000, 5, False, unknown_percent=10),
    CheckCase(10_000, 5, True, unknown_percent=10),
)


def write_history(case: CheckCase, path: Path, seed: int = 1) -> None:
    """Write the history of `case` as JSON Lines.

    The stale read comes after 90% of the operations, and returns a value that was written after
    80% of them.
    """
    needs_stale_read = case.has_stale_read
    invoked = 0
    with path.open("w") as file:
        for event in _simulate_register(case, Random(seed)):
            if event["type"] == "invoke":
                invoked += 1
            is_read_result = (event["type"], event["f"]) == ("ok", "read")
            if needs_stale_read and is_read_result and invoked >= case.ops * 9 // 10:
                event["value"] = STALE_VALUE
                needs_stale_read = False
            file.write(f"{json.dumps(event)}\n")


def _simulate_register(case: CheckCase, rng: Random) -> Iterator[dict[str, Any]]:
    """Yield the events of a correct register, in time order.

    As in Jepsen, a client continues as a new process after an unknown outcome.
    """
    state = None
    now = 0
    op_numbers = count(1)
    # Each client's next step: (time, process, step, operation).
    steps: list[tuple[int, int, str, dict[str, Any]]] = sorted(
        (rng.randrange(1, 1000), process, "invoke", {}) for process in range(case.clients)
    )
    while steps:
        time, process, step, op = heapq.heappop(steps)
        now = max(time, now + 1)
        if step == "invoke":
            if (number := next(op_numbers)) > case.ops:
                continue
            op = _choose_operation(rng)
            if number == case.ops * 8 // 10:
                op = {"f": "write", "value": STALE_VALUE}
            yield {"time": now, "process": process, "type": "invoke", **op}
            step = "apply"
            mean_delay = MEAN_LATENCY_NS
        elif step == "apply":
            if _times_out(case, op, rng):
                if rng.random() < 0.5:  # Only the response was lost.
                    state, _ = _apply(state, op)
                op = {"type": "info", **op}
            else:
                state, op = _apply(state, op)
            step = "complete"
            mean_delay = MEAN_LATENCY_NS
        else:
            yield {"time": now, "process": process, **op}
            if op["type"] == "info":
                process += case.clients
            step = "invoke"
            mean_delay = MEAN_PAUSE_NS
        heapq.heappush(steps, (now + 1 + int(rng.expovariate(1 / mean_delay)), process, step, op))


def _choose_operation(rng: Random) -> dict[str, Any]:
    f = rng.choice(("read", "write", "cas"))
    if f == "cas":
        return {"f": f, "value": [rng.randrange(VALUES), rng.randrange(VALUES)]}
    return {"f": f, "value": rng.randrange(VALUES) if f == "write" else None}


def _times_out(case: CheckCase, op: dict[str, Any], rng: Random) -> bool:
    """Choose whether the outcome of `op` is unknown.

    The write of STALE_VALUE is always acknowledged. Otherwise, no read of that value is stale.
    """
    if not case.unknown_percent or op["value"] == STALE_VALUE:
        return False
    return rng.random() < case.unknown_percent / 100


def _apply(state: int | None, op: dict[str, Any]) -> tuple[int | None, dict[str, Any]]:
    """Return the register's next state, and the completion of `op`."""
    completion = {"type": "ok", **op}
    if op["f"] == "read":
        return state, completion | {"value": state}
    if op["f"] == "write":
        return op["value"], completion
    expected, new = op["value"]
    return (new, completion) if state == expected else (state, completion | {"type": "fail"})
