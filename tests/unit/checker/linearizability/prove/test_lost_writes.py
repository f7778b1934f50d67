"""Lost writes, and the other kinds of violation that a run's first one must not hide."""

from __future__ import annotations

from collections import Counter
from random import Random
from typing import Any

import pytest

from tests.support.generators.inspected_runs import RunRecorder
from tests.support.oracles.lost_writes import count_lost_writes
from tests.support.seeds import Seeds
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import CheckResult
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.kv import KvModel
from weaklink.checker.models.register import CasRegisterModel
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.symptoms import classify_finding
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, OK, Op
from weaklink.harness.interfaces.service_check import (
    STAGE_F,
    RunStage,
    ServiceFailure,
    ServiceReport,
    ServiceSymptom,
)
from weaklink.nemesis.recorded.episodes import EPISODE_START_F


def check(history: History, model: Any = None) -> CheckResult:
    return LinearizabilityChecker(model or CasRegisterModel()).check(history, UnlimitedBudget())


def count_losses(result: CheckResult) -> int:
    losses = (finding for finding in result.findings if finding.code == FindingCode.LOST_WRITE)
    return sum(finding.details["count"] for finding in losses)


def list_symptoms(result: CheckResult) -> list[str]:
    names = (classify_finding("linearizable", finding).name for finding in result.findings)
    return list(dict.fromkeys(names))


def write_twice(run: RunRecorder | None = None, key: int = 1) -> RunRecorder:
    run = run or RunRecorder()
    run.update("write", 1, key)
    run.update("write", 2, key)
    return run


def record_random_workload(run: RunRecorder, rng: Random) -> list[Any]:
    """Record a few operations on a correct register, and return the values that it had."""
    states: list[Any] = [None]
    waiting: list[Op] = []
    unanswered: list[tuple[Op, str, Any]] = []
    values = iter(range(1, 8))
    remaining = rng.randint(1, 6)
    while remaining or waiting or unanswered:
        step = rng.randrange(3)
        if step == 0 and remaining:
            remaining -= 1
            f = rng.choice(["write", "write", "cas", "delete", "read"])
            arguments = {"write": next(values)}
            arguments["cas"] = (states[-1], arguments["write"])  # type: ignore[assignment]
            waiting.append(run.begin(f, arguments.get(f)))
        elif step == 1 and waiting:
            op = waiting.pop(rng.randrange(len(waiting)))
            outcome = rng.choice([OK, OK, OK, INFO])
            if rng.random() < 0.1 or (op.f == "cas" and op.value[0] != states[-1]):
                outcome = rng.choice([FAIL, INFO])
            elif op.f != "read":
                states.append(op.value[1] if op.f == "cas" else op.value)
            unanswered.append((op, outcome, states[-1] if op.f == "read" else op.value))
        elif step == 2 and unanswered:
            op, outcome, value = unanswered.pop(rng.randrange(len(unanswered)))
            run.end(op, outcome, value=value)
    return states


def test_count_agrees_with_brute_force(seeds: Seeds) -> None:
    counts = Counter[int]()
    for seed in seeds(400):
        rng = Random(seed)
        run = RunRecorder()
        states = record_random_workload(run, rng)
        calls = run.finish().calls
        final_values = [rng.choice(states) for _ in range(rng.randint(1, 3))]
        run.rest()
        run.inspect(*final_values)
        expected = count_lost_writes(calls, final_values)
        assert count_losses(check(run.finish())) == expected, seed
        counts[min(expected, 2)] += 1
    assert min(counts[0], counts[1], counts[2]) >= 5


def test_store_whose_replicas_only_lag_loses_nothing(seeds: Seeds) -> None:
    verdicts = set()
    for seed in seeds(100):
        rng = Random(seed)
        run = RunRecorder()
        states = record_random_workload(run, rng)
        run.rest()
        run.inspect(*(rng.choice(states) for _ in range(3)))  # Even all of them, for a while.
        run.inspect(*rng.sample([states[-1], rng.choice(states), rng.choice(states)], 3))
        result = check(run.finish())
        assert "lost writes" not in list_symptoms(result), seed
        verdicts.add(result.verdict)
    assert "invalid" in verdicts


@pytest.mark.parametrize("model", [CasRegisterModel(), KvModel()])
def test_loss_is_one_symptom_and_keeps_the_signature_of_its_conflict(model: Any) -> None:
    run = RunRecorder()
    for key in range(8):
        write_twice(run, key)
    run.rest()
    for key in range(8):
        run.inspect(1, None, 1, key=key)
    result = check(run.finish(), model)

    assert [finding.code for finding in result.findings] == ["lost-write", "real-time-conflict"]
    assert list_symptoms(result) == ["lost writes"]
    assert result.summary.startswith("8 acknowledged writes cannot be read through any node")
    (anomaly,) = result.anomalies
    assert anomaly.finding == result.findings[0]
    assert [edge.kind for edge in anomaly.proof.cycle] == ["rt", "rw"]
    assert len(anomaly.proof.ops) == 5


def test_loss_is_found_although_every_key_had_a_stale_read_before() -> None:
    run = RunRecorder()
    for key in range(8):
        write_twice(run, key)
        run.read(1, key)
        run.read(2, key)
    run.rest()
    for key in range(8):
        run.inspect(*[1 if key == 7 else 2] * 3, key=key)
    result = check(run.finish())
    assert list_symptoms(result) == ["stale read", "lost writes"]
    assert [anomaly.key for anomaly in result.anomalies[:2]] == [0, 7]


@pytest.mark.parametrize(("error", "count"), [("not-leader", 1), ("timeout", 0), ("disk", 0)])
def test_only_a_node_that_refuses_reads_needs_no_witness(error: str, count: int) -> None:
    run = write_twice()
    run.read(2, node="n2")
    run.rest()
    run.inspect(1)
    run.end(run.begin("read", node="n2"), FAIL, error=error)
    result = check(run.finish(ServiceReport(measured_refusals={"read": ["not-leader"]})))
    assert (result.verdict, count_losses(result)) == ("invalid", count)


def test_young_write_is_not_lost() -> None:
    run = write_twice()
    run.rest(0)
    run.inspect(1, 1, 1)
    assert list_symptoms(check(run.finish())) == ["stale read"]


def test_write_that_a_later_read_finds_is_not_lost() -> None:
    run = write_twice()
    run.rest()
    run.inspect(1, 1, 1)
    run.read(2)
    assert list_symptoms(check(run.finish())) == ["stale read"]


def test_later_write_of_the_service_check_does_not_hide_a_loss() -> None:
    run = write_twice()
    run.rest()
    run.inspect(1, 1, 1)
    run.enter(RunStage.SERVICE_CHECK)
    run.update("write", 3)
    run.read(3)
    assert count_losses(check(run.finish())) == 1


def test_system_that_has_not_recovered_proves_no_loss() -> None:
    run = write_twice()
    run.rest()
    run.inspect(1, 1, 1)
    failure = ServiceFailure(ServiceSymptom.ERROR, operation="write", nodes=("n1",))
    assert list_symptoms(check(run.finish(ServiceReport(failure=failure)))) == ["stale read"]


@pytest.mark.parametrize("missing", [STAGE_F, EPISODE_START_F])
def test_history_without_stages_or_episodes_has_no_lost_writes(missing: str) -> None:
    run = write_twice()
    run.rest()
    run.inspect(1, 1, 1)
    history = History([op for op in run.finish().ops if op.f != missing])
    assert [finding.code for finding in check(history).findings] == ["real-time-conflict"]


@pytest.mark.parametrize("has_stale_read", [False, True])
def test_rare_kinds_come_before_the_repetitions_of_a_common_one(has_stale_read: bool) -> None:
    run = RunRecorder()
    for key in range(300):
        write_twice(run, key)
        if key < 298 or has_stale_read:
            run.read(1, key)
    run.update("write", 3, 298, FAIL)
    run.read(3, 298)
    for call in [run.begin("cas", (2, value), 299) for value in (3, 4)]:
        run.end(call)
    result = check(run.finish())

    assert list_symptoms(result) == ["stale read", "failed write applied", "wrong cas"]
    assert [anomaly.key for anomaly in result.anomalies] == [0, 298, 299, 1, 2, 3, 4]
    assert tuple(anomaly.finding for anomaly in result.anomalies) == result.findings


def test_failed_write_has_its_symptom_on_a_key_with_deletes() -> None:
    run = write_twice()
    run.update("delete")
    run.update("write", 3, outcome=FAIL)
    run.read(3)
    assert list_symptoms(check(run.finish())) == ["failed write applied"]


def test_failed_delete_that_took_effect_is_no_lost_write() -> None:
    run = write_twice()
    run.update("delete", outcome=FAIL)
    run.update("write", 3, key=2, outcome=FAIL)
    run.rest()
    run.inspect(None, None)
    run.inspect(3, 3, key=2)
    assert list_symptoms(check(run.finish())) == ["failed write applied"]


@pytest.mark.parametrize(("value", "symptom"), [(3, "wrong cas"), (1, "stale read")])
def test_read_that_reveals_a_race_of_updates_is_not_stale(value: int, symptom: str) -> None:
    run = RunRecorder()
    run.update("write", 1)
    for call in [run.begin("write", 2), run.begin("cas", (1, 3))]:
        run.end(call)
    run.read(value)
    assert list_symptoms(check(run.finish())) == [symptom]
