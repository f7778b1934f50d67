"""Write long histories that once took far more time or memory than their verdicts need."""

from __future__ import annotations

import json
from pathlib import Path
from random import Random
from typing import Any

ONCE_WRITTEN_VALUE = 7


def write_stale_read(path: Path, op_count: int, *, stale_value: int = ONCE_WRITTEN_VALUE) -> Path:
    """Write a cas-register history of five clients, with the values 0 to 4 and one stale read.

    ONCE_WRITTEN_VALUE is written after 80% of the operations. After 90%, one client writes 0 and
    then reads `stale_value`. Otherwise the clients work in rounds of concurrent operations.
    """
    rng = Random(0)
    state = None
    rounds = op_count // 5
    with path.open("w") as file:
        time = 0

        def run_round(requests: list[tuple[str, Any]], stale: bool = False) -> None:
            nonlocal state, time
            events = [(process, "invoke", *request) for process, request in enumerate(requests)]
            for process, (f, value) in rng.sample(list(enumerate(requests)), len(requests)):
                is_ok = f != "cas" or state == value[0]
                result = value
                if f == "read":
                    result = stale_value if stale else state
                elif f == "write":
                    state = value
                elif is_ok:
                    _, state = value
                events.append((process, "ok" if is_ok else "fail", f, result))
            for process, kind, f, value in events:
                time += 1000
                file.write(
                    f'{{"time": {time}, "process": {process}, "type": "{kind}", "f": "{f}", '
                    f'"value": {"null" if value is None else value}}}\n'
                )

        for index in range(rounds):
            if index == rounds * 8 // 10:
                run_round([("write", ONCE_WRITTEN_VALUE)])
            elif index == rounds * 9 // 10:
                run_round([("write", 0)])
                run_round([("read", None)], stale=True)
            run_round([_draw_request(rng) for _ in range(5)])
    return path


def _draw_request(rng: Random) -> tuple[str, Any]:
    old = rng.randrange(5)
    new = rng.randrange(5)
    return rng.choice([("read", None), ("write", new), ("cas", [old, new])])


def write_forgotten_appends(path: Path, txn_count: int) -> Path:
    """Write list-append transactions of one client against a store that forgets every append."""
    rng = Random(0)
    append_counts = [0] * 10
    with path.open("w") as file:
        for index in range(txn_count):
            request: list[list[Any]] = []
            for slot in rng.choices(range(10), [1] * 7 + [4, 8, 16], k=rng.randint(1, 4)):
                generation, element = divmod(append_counts[slot], 32)  # A full list is replaced.
                key = 10 * generation + slot
                if rng.random() < 0.5:
                    append_counts[slot] += 1
                    request.append(["append", key, element])
                else:
                    request.append(["r", key, None])
            response = [[f, key, [] if f == "r" else value] for f, key, value in request]
            for offset, (kind, value) in enumerate([("invoke", request), ("ok", response)]):
                event = {"time": 2 * index + offset, "process": 0, "type": kind, "f": "txn"}
                print(json.dumps(event | {"value": value}), file=file)
    return path
