"""The `rising-versions` checker agrees with a search of all orders and versions."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any, NamedTuple

from tests.support.builders.histories import history_from_rows
from tests.support.seeds import Seeds
from weaklink import History, check

STEP = 4  # Reported versions are multiples of this, which leaves room for unreported ones.
VERSIONS = range(1, 5 * STEP)


class Operation(NamedTuple):
    start: int
    end: int
    f: str
    value: Any
    outcome: str
    result: Any = None


def generate_operation(rng: Random) -> Operation:
    start = rng.randrange(8)
    times = start, start + rng.randint(1, 5)
    value = rng.randint(1, 2)
    version = STEP * rng.randint(1, 3)
    expected = STEP * rng.randrange(3)
    return rng.choice(
        [
            Operation(*times, "write", value, "ok", rng.choice([version, version, None])),
            Operation(*times, "write", value, "info"),
            Operation(*times, "read", None, "ok", rng.choice([[value, version], [None, 0]])),
            Operation(*times, "cas", [expected, value], "ok", version),
            Operation(*times, "cas", [expected, value], rng.choice(["info", "fail"])),
        ]
    )


def list_next_states(op: Operation, value: Any, version: int) -> list[tuple[Any, int]]:
    if op.f == "read":
        return [(value, version)] if op.result == [value, version] else []
    if op.outcome == "fail":
        return [] if op.value[0] == version else [(value, version)]
    if op.f == "cas" and op.value[0] != version:
        return []
    written = op.value[1] if op.f == "cas" else op.value
    return [(written, new) for new in VERSIONS if new > version and op.result in (None, new)]


def is_linearizable(ops: Sequence[Operation], value: Any = None, version: int = 0) -> bool:
    deadlines = [op.end for op in ops if op.outcome != "info"]
    return not deadlines or any(
        is_linearizable([*ops[:i], *ops[i + 1 :]], *state)
        for i, op in enumerate(ops)
        if op.start <= min(deadlines)
        for state in list_next_states(op, value, version)
    )


def to_history(ops: Sequence[Operation]) -> History:
    rows: list[Any] = []
    for process, op in enumerate(ops):
        error = {"error": "bad-version"} if op.outcome == "fail" else {}
        rows.append((op.start, process, "invoke", op.f, op.value))
        rows.append((op.end, process, op.outcome, op.f, op.result, error))
    return history_from_rows(*sorted(rows, key=lambda row: row[0]))


def test_verdicts_agree_with_brute_force(seeds: Seeds) -> None:
    verdicts = Counter[str]()
    for seed in seeds(200):
        rng = Random(seed)
        ops = [generate_operation(rng) for _ in range(rng.randint(2, 4))]
        verdict = check(to_history(ops), "rising-versions").verdict
        assert verdict == ("valid" if is_linearizable(ops) else "invalid"), ops
        verdicts[verdict] += 1
    assert min(verdicts["valid"], verdicts["invalid"]) > 40


def test_many_concurrent_writes_are_ordered_by_their_versions() -> None:
    versions = Random(0).sample(range(1, 1000), 60)
    writes = [Operation(0, 1, "write", version % 4, "ok", version) for version in versions]
    for version, verdict in ((max(versions), "valid"), (min(versions), "invalid")):
        history = to_history([*writes, Operation(2, 3, "read", None, "ok", [version % 4, version])])
        assert check(history, "rising-versions", explain=False).verdict == verdict
