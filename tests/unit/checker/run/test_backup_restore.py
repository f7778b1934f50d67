"""Runs in which a backup was restored: what it undid is no loss, and all else is."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import call, h, merged, ok
from tests.support.seeds import Seeds
from weaklink import CasRegister, Linearizable
from weaklink.checker.base.budget import Unlimited
from weaklink.checker.etcd.revisions import Revisions
from weaklink.checker.run.backup_restore import Branched, branches
from weaklink.checker.run.lost_writes import Lost
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.history.history import History


def step(start: float, end: float, f: str) -> list[Any]:
    state = "installed" if f == "backup" else "healed"
    report = {"fault": "restore", "state": state, "proof": {"restored": 3}}
    return [(start, "nemesis", "info", f, None), (end, "nemesis", "info", f, report)]


BACKUP, RESTORE = step(10, 12, "backup"), step(20, 22, "restore")


def verdict(history: History) -> str:
    return (
        Branched(Linearizable(CasRegister()), at_the_end=False).check(history, Unlimited()).verdict
    )


@pytest.mark.parametrize(
    ("written", "read", "expected"),
    [
        ((14, 15), 1, Verdict.VALID),  # after the backup, and lost
        ((14, 15), 2, Verdict.INVALID),  # after the backup, and still there
        ((11, 15), 1, Verdict.VALID),  # while it was taken: either way
        ((11, 15), 2, Verdict.VALID),
        ((5, 6), 1, Verdict.INVALID),  # before it
        ((5, 6), 2, Verdict.VALID),
        ((18, 21), 2, Verdict.VALID),  # while it was restored: perhaps by those who came after
        ((25, 26), 1, Verdict.INVALID),  # after all
    ],
)
def test_what_a_restore_may_undo(written: tuple[int, int], read: int, expected: str) -> None:
    first = ok(0, 1, 0, "write", 1)
    second = ok(*written, 0, "write", 2)
    history = merged(first, second, BACKUP, RESTORE, ok(30, 31, 1, "read", read))
    assert verdict(history) == expected


def test_what_was_wrong_before_the_restore_stays_wrong() -> None:
    wrong = merged(ok(13, 14, 0, "write", 1), ok(15, 16, 1, "read", None), BACKUP, RESTORE)
    assert verdict(wrong) == Verdict.INVALID


def test_history_without_a_restore_is_left_alone() -> None:
    history = merged(ok(0, 1, 0, "write", 1), BACKUP, ok(30, 31, 1, "read", None))
    assert len([*branches(history)]) == 1 and verdict(history) == Verdict.INVALID


def test_final_reads_need_only_what_the_backup_had() -> None:
    adds = [ok(0, 1, 0, "add", 1, key=1), ok(14, 15, 0, "add", 2, key=1)]

    def check(there: list[int]) -> str:
        history = merged(*adds, BACKUP, RESTORE, ok(30, 31, 1, "elements", there, key=1))
        return Branched(Lost(), at_the_end=True).check(history, Unlimited()).verdict

    assert (check([1]), check([2])) == (Verdict.VALID, Verdict.INVALID)


def store(rng: Random, *, forgets: bool) -> History:
    """What clients see of a register that is backed up and restored twice; of one that `forgets`,
    a backup is 20 ms old when it is taken."""
    rows: list[tuple[Any, ...]] = []
    values: list[int | None] = []  # by time
    value = saved = None
    open_: dict[int, tuple[str, Any]] = {}
    for time in range(300):
        if time in (60, 160):
            saved = values[time - 20] if forgets else value
            rows += step(time - 1, time + 1, "backup")
        elif time in (100, 220):
            value = saved
            rows += step(time - 1, time + 1, "restore")
        process = rng.randrange(4)
        if process in open_:
            rows.append((time, process, "ok", *open_.pop(process)))
        elif rng.random() < 0.5:
            value = time
            rows.append((time, process, "invoke", "write", time))
            open_[process] = "write", time
        else:
            rows.append((time, process, "invoke", "read", None))
            open_[process] = "read", value
        values.append(value)
    return h(*sorted(rows, key=lambda row: row[0]))


def test_only_a_backup_of_all_that_was_acknowledged_is_right(seeds: Seeds) -> None:
    found = set()
    for seed in seeds(30):
        assert verdict(store(Random(seed), forgets=False)) == Verdict.VALID
        found.add(verdict(store(Random(seed), forgets=True)))
    assert Verdict.INVALID in found


def revisions(*lines: tuple[str, Any, int]) -> Any:
    rows = [
        row
        for i, (f, value, revision) in enumerate(lines)
        for row in call(
            2 * i, 2 * i + 1, i, f, value if f != "read" else None, value, position=revision
        )
    ]
    return Revisions().check(h(*rows), Unlimited())


def test_revision_stands_for_one_value() -> None:
    assert revisions(("write", 1, 7), ("read", 1, 7), ("cas", [1, 2], 8)).verdict == Verdict.VALID
    found = revisions(("write", 1, 7), ("cas", [1, 2], 8), ("write", 3, 8), ("read", 3, 8))
    assert found.verdict == Verdict.INVALID and found.data["broken"] == {"revision given twice": 1}
    assert found.cause == (
        "revision given twice: revision 8 of key 1 was 2 to process 1, and is 3 to process 2"
    )
    assert revisions(("read", None, 0)).verdict == Verdict.UNKNOWN
