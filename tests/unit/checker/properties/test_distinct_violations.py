"""A checker reports each kind of violation, however often another kind occurs."""

from tests.support.generators.inspected_runs import RunRecorder
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Checker
from weaklink.checker.proof.symptoms import classify_finding
from weaklink.checker.properties.bank import BankChecker
from weaklink.checker.properties.counter import CounterBoundsChecker
from weaklink.checker.properties.queues import QueueChecker
from weaklink.checker.run.lost_writes import LostWritesChecker
from weaklink.harness.history.op import FAIL


def list_symptoms(checker: Checker, run: RunRecorder) -> list[str]:
    result = checker.check(run.finish(), UnlimitedBudget())
    assert tuple(anomaly.finding for anomaly in result.anomalies) == result.findings
    return [classify_finding(checker.name, finding).name for finding in result.findings]


def test_counter_that_is_too_high_only_on_a_late_key() -> None:
    run = RunRecorder()
    for key in range(8):
        run.update("add", 2, key)
        run.read(0, key)
    run.read(4, 7)
    expected = ["count too low", "count too high", *["count too low"] * 4]
    assert list_symptoms(CounterBoundsChecker(), run) == expected


def test_queue_with_a_failed_enqueue_a_duplicate_and_a_loss() -> None:
    run = RunRecorder()
    run.update("enqueue", 1, outcome=FAIL)
    run.update("enqueue", 2)
    run.update("enqueue", 3)
    for value in (1, 2, 2, None):
        run.end(run.begin("dequeue"), value=value)
    assert list_symptoms(QueueChecker(), run) == [
        "failed write applied",
        "duplicate",
        "lost writes",
    ]


def test_set_with_a_loss_a_failed_add_and_a_duplicate() -> None:
    run = RunRecorder()
    run.update("add", 1, outcome=FAIL)
    run.update("add", 2)
    run.update("add", 3)
    run.end(run.begin("elements"), value=[1, 2, 2])
    expected = ["lost writes", "failed write applied", "duplicate"]
    assert list_symptoms(LostWritesChecker(), run) == expected


def test_bank_with_a_wrong_total_and_a_negative_balance() -> None:
    run = RunRecorder()
    run.read({"a": 5, "b": 6})
    run.read({"a": 11, "b": -1})
    assert list_symptoms(BankChecker(10), run) == ["wrong total", "wrong balance"]
