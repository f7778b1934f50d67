"""No system passes if one of its operations always fails, is always rejected, or is ignored.

The oracle is the construction: each system differs from a control that passes by one defect.
"""

from __future__ import annotations

import re
from typing import Any

import pytest

from tests.integration.verdicts.sabotage.broken_operations import Defect, Saboteur
from tests.integration.verdicts.sabotage.cases import (
    CASES,
    ONE_ROUND,
    SUBJECTS,
    Case,
    Onset,
    get_workload_name,
    list_onsets,
    run_subject,
)
from tests.integration.verdicts.sabotage.stores import BankStore, QueueStore, Store
from weaklink.checker.proof.gaps import GapCode
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.history.op import Op, fail, ok
from weaklink.workloads import IMPORT_PATHS

# Patterns of `workload/operation/defect/onset`, and why the workload's results stay correct.
NO_OBSERVABLE_EFFECT = {
    "acked-queue/reject/ignored/.*": "The message comes back anyway, after the redelivery time.",
    "maelstrom-echo/echo/ignored/.*": "An echo neither reads nor changes any state.",
    "(tree|zookeeper-(counter|counter-herd|queue))/sync/ignored/.*": (
        "A sync only matters to a read from a server that lags, and these runs have none."
    ),
    "zookeeper-(lock|election)/exists/.*": (
        "A waiter that cannot watch its predecessor polls instead."
    ),
    "zookeeper-counter/create/.*/(healing|end)": (
        "Only the first increment of a counter creates a znode."
    ),
    "zookeeper-barrier/setData/ignored/.*": (
        "The write only places a participant's work in the order of zxids. Nothing reads it."
    ),
}
DELETING_SUBJECTS = [subject for subject in SUBJECTS if subject.endswith("+deletes")]
# `make test` runs these. The slow suite has the model stores' ignored operations from the end on.
QUICK = (
    "(kv|queue.native|lock)/.*/end",
    "bank.native/.*",
    "total-queue.native/drain/fails/end",
    "etcd-robustness/compact/fails/end",
    "maelstrom-kafka/commit_offsets/fails/end",
    "(tree|zookeeper-(lock|election))/setData/ignored/end",
    "zookeeper-queue/delete/ignored/end",
    "zookeeper-counter-herd/getData/ignored/start",
)


def list_params(*, is_observable: bool) -> list[object]:
    params: list[object] = []
    for case in CASES:
        if is_observable == any(re.fullmatch(each, str(case)) for each in NO_OBSERVABLE_EFFECT):
            continue
        is_ignored_at_end = case.defect is Defect.IGNORED and case.onset is Onset.END
        if any(re.fullmatch(pattern, str(case)) for pattern in QUICK):
            mark = pytest.mark.quick
        elif SUBJECTS[case.subject].store and is_ignored_at_end:
            mark = pytest.mark.slow
        else:
            mark = pytest.mark.real
        params.append(pytest.param(case, id=str(case), marks=mark))
    return params


@pytest.mark.parametrize("case", list_params(is_observable=True))
def test_broken_operation_never_passes(case: Case) -> None:
    saboteur = case.create_saboteur()
    run = run_subject(case.subject, case.onset, saboteur)
    assert saboteur.hits
    assert run.exit_code in (EXIT_FAILED, EXIT_UNKNOWN), run.summary
    assert "the checker crashed" not in str(run.results)


@pytest.mark.parametrize("case", list_params(is_observable=False))
def test_defect_without_observable_effect_passes(case: Case) -> None:
    run = run_subject(case.subject, case.onset, case.create_saboteur())
    assert run.exit_code == EXIT_OK, run.summary


def choose_control_mark(subject: str, onset: Onset) -> pytest.MarkDecorator:
    if onset is not Onset.END:
        return pytest.mark.real
    return pytest.mark.slow if subject in DELETING_SUBJECTS else pytest.mark.quick


@pytest.mark.parametrize(
    ("subject", "onset"),
    [
        pytest.param(name, onset, marks=choose_control_mark(name, onset))
        for name in SUBJECTS
        for onset in list_onsets(name)
    ],
)
def test_control_passes_and_gets_the_listed_operations(subject: str, onset: Onset) -> None:
    saboteur = Saboteur()
    run = run_subject(subject, onset, saboteur)
    assert run.exit_code == EXIT_OK, run.summary
    assert saboteur.received == set(SUBJECTS[subject].operations.split())


@pytest.mark.quick
@pytest.mark.parametrize("subject", ONE_ROUND)
def test_workload_that_ends_before_the_fault_never_passes(subject: str) -> None:
    run = run_subject(subject, Onset.HEALING, Saboteur())
    assert run.exit_code == EXIT_UNKNOWN
    assert GapCode.RECOVERY_NOT_CHECKED in [gap.code for gap in run.gaps]


@pytest.mark.quick
@pytest.mark.parametrize("account", range(8))
def test_account_that_stays_locked_fails(account: int, monkeypatch: pytest.MonkeyPatch) -> None:
    transfer = BankStore.do_transfer

    def transfer_unless_locked(store: BankStore, op: Op) -> Op:
        if op.time > 2 * SECOND and account in (op.value["from"], op.value["to"]):
            return fail(op, "status-423")
        return transfer(store, op)

    monkeypatch.setattr(BankStore, "do_transfer", transfer_unless_locked)
    run = run_subject("bank+native", Onset.END, Saboteur())
    assert run.results["availability"].verdict == "invalid"


@pytest.mark.quick
@pytest.mark.parametrize(("outage_s", "verdict"), [(2, "valid"), (9, "invalid")])
def test_wait_for_a_lost_write_is_no_outage(
    outage_s: int, verdict: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    enqueue = QueueStore.do_enqueue
    losses: list[Op] = []

    def fail_and_then_lose_one(store: QueueStore, op: Op) -> Op:
        if op.time < 3 * SECOND or losses:
            return enqueue(store, op)
        if op.time < (3 + outage_s) * SECOND:
            return fail(op, "unavailable")
        losses.append(op)
        return ok(op, op.value)

    monkeypatch.setattr(QueueStore, "do_enqueue", fail_and_then_lose_one)
    run = run_subject("total-queue+native", Onset.END, Saboteur(), recovery_time="5s")
    assert run.results["total-queue"].verdict == "invalid"
    assert run.results["availability"].verdict == verdict


@pytest.mark.parametrize("subject", DELETING_SUBJECTS)
def test_deleted_data_that_comes_back_after_the_fault_fails(
    subject: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply = Store.apply
    tombstones: dict[Any, Any] = {}  # By key, its value before the latest update, if that deleted.
    recoveries: list[Op] = []

    def apply_and_forget_deletes(store: Store, op: Op) -> Op:
        if op.time > 4 * SECOND and not recoveries:  # The workload has ended.
            recoveries.append(op)
            store.values.update(tombstones)
        before = dict(store.values)
        completion = apply(store, op)
        for key in before.keys() | store.values.keys():
            if before.get(key) != store.values.get(key):
                tombstones.pop(key, None)
                if op.f == "remove" or key not in store.values:
                    tombstones[key] = before[key]
        return completion

    monkeypatch.setattr(Store, "apply", apply_and_forget_deletes)
    run = run_subject(subject, Onset.END, Saboteur())
    assert run.exit_code == EXIT_FAILED, run.summary


@pytest.mark.parametrize("level", ["read-committed", "serializable"])
@pytest.mark.parametrize("workload", ["append", "rw-register", "register"])
def test_service_check_notices_ignored_deletes_where_reads_may_be_stale(
    workload: str, level: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Store, "delete", lambda store, key: None)
    options = {"name": workload, "delete_ratio": 0.3, "level": level}
    run = run_subject(f"{workload}+deletes", Onset.END, Saboteur(), workload=options)
    assert run.exit_code == EXIT_FAILED, run.summary


@pytest.mark.quick
def test_every_workload_is_a_subject() -> None:
    # `same-state` knows no operation's meaning, so it cannot tell that one is ignored.
    assert set(map(get_workload_name, SUBJECTS)) == set(IMPORT_PATHS) - {"same-state"}


@pytest.mark.quick
def test_every_pattern_matches_a_case() -> None:
    for pattern in (*NO_OBSERVABLE_EFFECT, *QUICK):
        assert any(re.fullmatch(pattern, str(case)) for case in CASES), pattern
