"""The backlog and the drain of the `queue` workload."""

from __future__ import annotations

from collections import deque
from random import Random

import pytest

from tests.support.fakes.workload_runner import NODES, run_workload
from tests.support.options import build_workload
from tests.support.seeds import Seeds
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.workloads import REGISTRY


class FakeQueue:
    """A queue that is down from second 2 to second 4, and may have a defect or a quirk."""

    def __init__(self, trait: str = "") -> None:
        self.trait = trait
        self.values: deque[tuple[Nanos, int]] = deque()

    def __call__(self, op: Op, rng: Random) -> Op:
        if 2 * SECOND <= op.time < 4 * SECOND:
            if self.trait == "forgets-all":
                self.values.clear()
            return info(op, "timeout")
        if op.f == "enqueue":
            if not (self.trait == "discards-new" and op.time >= 4 * SECOND):
                self.values.append((op.time, op.value))
            return ok(op)
        delay = 3 * SECOND if self.trait == "delays" else 0
        is_skipped = self.trait == "polls-briefly" and rng.random() < 0.5
        if not self.values or is_skipped or op.time < self.values[0][0] + delay:
            return fail(op, "empty")
        return ok(op, self.values.popleft()[1])


@pytest.mark.parametrize("trait", ["", "delays", "polls-briefly"])
def test_correct_queue_is_valid(trait: str, seeds: Seeds) -> None:
    for seed in seeds(2):
        result, _ = run_workload("queue", FakeQueue(trait), seed, seconds=5)
        assert result.verdict == "valid", result.message


@pytest.mark.parametrize(("trait", "seconds"), [("forgets-all", 5), ("discards-new", 4)])
def test_unknown_dequeues_do_not_excuse_a_loss(trait: str, seconds: int, seeds: Seeds) -> None:
    for seed in seeds(2):
        result, _ = run_workload("queue", FakeQueue(trait), seed, seconds)
        assert [finding.code for finding in result.findings] == [FindingCode.ELEMENT_LOST]


def test_outage_leaves_few_dequeues_unknown_unless_the_plan_sets_the_mix() -> None:
    def count_unknown_dequeues(**options: float) -> int:
        _, history = run_workload("queue", FakeQueue(), 0, 5, **options)
        return sum(call.invoke.f == "dequeue" and call.is_indeterminate for call in history.calls)

    assert count_unknown_dequeues() < 10 < 80 < count_unknown_dequeues(put_ratio=0.5)


def test_service_check_accepts_an_older_value_but_not_the_same_one_again() -> None:
    sequence = build_workload(REGISTRY["queue"], nodes=NODES, rng=Random(0)).service_sequence
    assert sequence
    enqueue = invoke("enqueue", 500, key=1)
    dequeue = invoke("dequeue", key=1)

    steps = sequence.run(1)
    next(steps)
    step = steps.send(Call(enqueue, ok(enqueue)))
    assert step.shows_effect and step.shows_effect(7) and not step.shows_effect(None)
    with pytest.raises(StopIteration):
        steps.send(Call(dequeue, ok(dequeue, 7)))

    steps = sequence.run(1)
    next(steps)
    step = steps.send(Call(enqueue, ok(enqueue)))
    assert step.shows_effect and step.shows_effect(8) and not step.shows_effect(7)
