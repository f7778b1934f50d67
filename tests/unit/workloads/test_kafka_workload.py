"""Tests for the `kafka` workload's contract with a client, and for its final read."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from tests.support.fakes.generator_runner import run_generator
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.run.checkpoints import CheckpointChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.clients.served import Outcome, classify_outcome
from weaklink.harness.history.formatting import format_call_label
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.workloads.kafka import KafkaOptions, build_kafka_workload

Records = list[list[int]]
NATIVE_OPERATIONS = frozenset({"send", "poll", "assign"})


class FakeLogs:
    """Logs that return three messages at a time, and may misbehave after the first second.

    Args:
        visible: Takes a log and the time, and returns what a poll then sees, or None if it fails.
    """

    def __init__(self, visible: Callable[[Records, int], Records | None]) -> None:
        self._visible = visible
        self._logs: dict[int, Records] = defaultdict(list)
        self._positions: dict[Any, dict[int, int]] = defaultdict(dict)
        self._crashed_in_final_read = False

    def respond(self, op: Op, rng: Random) -> Op:
        positions = self._positions[op.process]
        if op.f == "assign":
            self._positions[op.process] = {key: positions.get(key, 0) for key in op.value}
            return ok(op, op.value)
        if op.f == "send":
            ((_, key, value),) = op.value
            record = [len(self._logs[key]), value]
            self._logs[key].append(record)
            return ok(op, [["send", key, record]])

        assert (op.f, op.value) == ("poll", [["poll"]])
        if op.time > SECOND + 100 * MS and not self._crashed_in_final_read:
            self._crashed_in_final_read = True
            return info(op, "timeout")
        polled = {}
        for key, position in positions.items():
            log = self._visible(self._logs[key], op.time) if op.time > SECOND else self._logs[key]
            if log is None:
                return fail(op, "timeout")
            if records := [record for record in log if record[0] >= position][:3]:
                polled[key] = records
                positions[key] = records[-1][0] + 1
        return ok(op, [["poll", polled]])


@pytest.mark.parametrize(
    ("visible", "verdict"),
    [
        pytest.param(lambda log, now: log, "valid", id="intact"),
        pytest.param(lambda log, now: log if now > 20 * SECOND else log[:9], "valid", id="late"),
        pytest.param(lambda log, now: log if now > 20 * SECOND else None, "valid", id="recovers"),
        pytest.param(lambda log, now: log[1:], "invalid", id="first-lost"),
        pytest.param(lambda log, now: log[:-1], "invalid", id="last-lost"),
        pytest.param(lambda log, now: [], "invalid", id="all-lost"),
        pytest.param(lambda log, now: None, "unknown", id="down"),
    ],
)
def test_final_read_covers_every_message(visible: Any, verdict: str) -> None:
    workload = build_kafka_workload(KafkaOptions(), nodes=("n1",), rng=Random(0))
    generator = gen.phases(
        gen.time_limit(SECOND, gen.clients(workload.generator)), workload.final_generator
    )
    ops = run_generator(
        generator, 3, latency=lambda rng: 10 * MS, respond=FakeLogs(visible).respond, seed=0
    )
    result = workload.checkers["kafka"].check(History(ops), UnlimitedBudget())
    assert result.verdict == verdict, result.message


@pytest.mark.parametrize(
    ("visible", "verdict", "longest_s"),
    [
        pytest.param(lambda log, now: log, "valid", 3, id="intact"),
        pytest.param(lambda log, now: log if now > 20 * SECOND else [], "valid", 22, id="late"),
        pytest.param(lambda log, now: log[1:], "invalid", 33, id="lost"),
    ],
)
def test_checkpoint_gives_the_verdict_and_waits_once(
    visible: Any, verdict: str, longest_s: int
) -> None:
    workload = build_kafka_workload(KafkaOptions(), nodes=("n1",), rng=Random(0))
    assert workload.checkpoint_reads
    visit = gen.then(gen.limit(100, workload.generator), gen.until(SECOND + 1))
    generator = gen.phases(visit, workload.checkpoint_reads(), workload.final_generator)
    ops = run_generator(
        gen.clients(generator), latency=lambda rng: 10 * MS, respond=FakeLogs(visible).respond
    )
    checker = CheckpointChecker(workload.checkers["kafka"])
    assert checker.check(History(ops), UnlimitedBudget()).verdict == verdict
    assert ops[-1].time < longest_s * SECOND


def test_earlier_checkpoint_is_no_final_read() -> None:
    workload = build_kafka_workload(KafkaOptions(), nodes=("n1",), rng=Random(0))
    assert workload.checkpoint_reads
    first, second = (invoke("send", [["send", 1, value]]) for value in (1, 2))

    def check(*stages: Any) -> str:
        respond = FakeLogs(lambda log, now: log).respond
        ops = run_generator(gen.clients(gen.phases(*stages)), 1, respond=respond)
        return workload.checkers["kafka"].check(History(ops), UnlimitedBudget()).verdict

    assert check(first, workload.checkpoint_reads()) == "valid"
    late_poll = invoke("poll", [["poll"]])  # It finds the second message, but waits for nothing.
    assert check(first, workload.checkpoint_reads(), second, [late_poll, late_poll]) == "unknown"


def test_logs_are_emulated_unless_the_client_has_every_operation() -> None:
    plain = build_kafka_workload(KafkaOptions(), nodes=("n1",), rng=Random(0))
    assert plain.for_system(NATIVE_OPERATIONS).wrap_client is None
    assert plain.for_system(frozenset({"txn"})).wrap_client is not None
    mixed = build_kafka_workload(KafkaOptions(transactions=True), nodes=("n1",), rng=Random(0))
    assert "txn" in mixed.for_system(NATIVE_OPERATIONS).required_operations


def test_poll_that_times_out_was_not_served() -> None:
    assert classify_outcome(fail(invoke("poll", [["poll"]]), "timeout")) is Outcome.NO_ANSWER
    # A blocking queue may be empty.
    assert classify_outcome(fail(invoke("poll"), "timeout")) is Outcome.BLOCKED


def test_plots_label_sends_and_polls_in_words() -> None:
    send = invoke("send", [["send", 2, 17]])
    poll = invoke("poll", [["poll"]])
    sent = Call(send, ok(send, [["send", 2, [5, 17]]]))
    polled = Call(poll, ok(poll, [["poll", {"2": [[5, 17], [6, 19]]}]]))
    assert format_call_label(sent) == "send 17 to log 2 → offset 5"
    assert format_call_label(polled) == "poll → 2 messages"
