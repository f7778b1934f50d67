"""Restoring a backup may undo the writes after the backup, and no others."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, history_from_rows, keyed_op, ok_op
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, LinearizabilityChecker
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.etcd.unique_revisions import UniqueRevisionChecker
from weaklink.checker.interface import Verdict
from weaklink.checker.run.backup_restore import RestoreAwareChecker, split_at_restores
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness.history.history import History


def nemesis_step(start: float, end: float, f: str) -> list[Any]:
    state = "installed" if f == "backup" else "healed"
    report = {"fault": "restore", "state": state, "evidence": {"restored": 3}}
    return [(start, "nemesis", "info", f, None), (end, "nemesis", "info", f, report)]


BACKUP = nemesis_step(10, 12, "backup")
RESTORE = nemesis_step(20, 22, "restore")


def check_verdict(history: History) -> str:
    return (
        RestoreAwareChecker(LinearizabilityChecker(CasRegisterModel()), last_branch_only=False)
        .check(history, UnlimitedBudget())
        .verdict
    )


@pytest.mark.parametrize(
    ("written", "read", "expected"),
    [
        ((14, 15), 1, Verdict.VALID),  # After the backup, and undone.
        ((14, 15), 2, Verdict.INVALID),  # After the backup, but not undone.
        ((11, 15), 1, Verdict.VALID),  # During the backup: either value is legal.
        ((11, 15), 2, Verdict.VALID),
        ((5, 6), 1, Verdict.INVALID),  # Before the backup.
        ((5, 6), 2, Verdict.VALID),
        ((18, 21), 2, Verdict.VALID),  # During the restore: it may have taken effect afterwards.
        ((25, 26), 1, Verdict.INVALID),  # After the restore.
    ],
)
def test_restore_undoes_only_writes_after_the_backup(
    written: tuple[int, int], read: int, expected: str
) -> None:
    first = ok_op(0, 1, 0, "write", 1)
    second = ok_op(*written, 0, "write", 2)
    history = build_history(first, second, BACKUP, RESTORE, ok_op(30, 31, 1, "read", read))
    assert check_verdict(history) == expected


def test_violation_before_restore_is_still_reported() -> None:
    wrong = build_history(
        ok_op(13, 14, 0, "write", 1), ok_op(15, 16, 1, "read", None), BACKUP, RESTORE
    )
    assert check_verdict(wrong) == Verdict.INVALID


def test_history_without_restore_is_not_branched() -> None:
    history = build_history(ok_op(0, 1, 0, "write", 1), BACKUP, ok_op(30, 31, 1, "read", None))
    assert len(list(split_at_restores(history))) == 1 and check_verdict(history) == Verdict.INVALID


def test_final_reads_need_only_what_the_backup_had() -> None:
    adds = [ok_op(0, 1, 0, "add", 1, key=1), ok_op(14, 15, 0, "add", 2, key=1)]

    def check(elements: list[int]) -> str:
        history = build_history(
            *adds, BACKUP, RESTORE, ok_op(30, 31, 1, "elements", elements, key=1)
        )
        return (
            RestoreAwareChecker(LostWritesChecker(), last_branch_only=True)
            .check(history, UnlimitedBudget())
            .verdict
        )

    assert (check([1]), check([2])) == (Verdict.VALID, Verdict.INVALID)


def simulate_restored_register(rng: Random, *, stale_backup: bool) -> History:
    """Simulate a register that is backed up and restored twice.

    With `stale_backup`, each backup holds the value from 20 ms before it was taken.
    """
    rows: list[tuple[Any, ...]] = []
    values: list[int | None] = []  # Indexed by time.
    value = saved = None
    pending: dict[int, tuple[str, Any]] = {}
    for time in range(300):
        if time in (60, 160):
            saved = values[time - 20] if stale_backup else value
            rows += nemesis_step(time - 1, time + 1, "backup")
        elif time in (100, 220):
            value = saved
            rows += nemesis_step(time - 1, time + 1, "restore")
        process = rng.randrange(4)
        if process in pending:
            rows.append((time, process, "ok", *pending.pop(process)))
        elif rng.random() < 0.5:
            value = time
            rows.append((time, process, "invoke", "write", time))
            pending[process] = "write", time
        else:
            rows.append((time, process, "invoke", "read", None))
            pending[process] = "read", value
        values.append(value)
    return history_from_rows(*sorted(rows, key=lambda row: row[0]))


@pytest.mark.slow
def test_backup_must_contain_all_acknowledged_writes(seeds: Seeds) -> None:
    verdicts = set()
    for seed in seeds(30):
        assert (
            check_verdict(simulate_restored_register(Random(seed), stale_backup=False))
            == Verdict.VALID
        )
        verdicts.add(check_verdict(simulate_restored_register(Random(seed), stale_backup=True)))
    assert Verdict.INVALID in verdicts


def check_revisions(*lines: tuple[str, Any, int]) -> Any:
    rows = [
        row
        for i, (f, value, revision) in enumerate(lines)
        for row in keyed_op(
            2 * i, 2 * i + 1, i, f, value if f != "read" else None, value, position=revision
        )
    ]
    return UniqueRevisionChecker().check(history_from_rows(*rows), UnlimitedBudget())


def test_revision_identifies_one_value() -> None:
    assert (
        check_revisions(("write", 1, 7), ("read", 1, 7), ("cas", [1, 2], 8)).verdict
        == Verdict.VALID
    )
    result = check_revisions(("write", 1, 7), ("cas", [1, 2], 8), ("write", 3, 8), ("read", 3, 8))
    assert result.verdict == Verdict.INVALID and result.data["violations"] == {"revision reused": 1}
    assert result.message == (
        "revision reused: revision 8 of key 1 had the value 2 for process 1, but 3 for process 2"
    )
    assert check_revisions(("read", None, 0)).verdict == Verdict.UNKNOWN
