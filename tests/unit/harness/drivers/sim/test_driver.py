"""Tests for guarantees of the simulation driver beyond the conformance suite."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest
from echo_system import EchoClient, EchoNode, EchoSystem

from tests.support.conformance.scenario import InjectActions, RunOp, Scenario, WaitFor, run_scenario
from weaklink.harness.base.durations import MS
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.build.components import build_noop_nemesis
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.drivers.sim.simulator import StateMachineSimulator
from weaklink.harness.history.node_state import NodeState
from weaklink.harness.history.op import INFO, OK
from weaklink.harness.interfaces.driver import DriverConfig, SystemSpec
from weaklink.harness.interfaces.state_machine import SetTimer, make_node_state
from weaklink.nemesis.actions import DropLinks, KillNode, PauseNode, ResumeNode, StartNode


def simulate(scenario: Scenario, **options: Any) -> Any:
    return run_scenario(SimDriver(), scenario, **options)


def test_invariant_violation_ends_the_run_and_reports_its_time() -> None:
    def scenario() -> Any:
        yield RunOp("break", node="n2")
        while True:
            yield RunOp("echo")

    ending = simulate(scenario, options={"check_every": 10}).driver_result
    assert (ending.violation.code, ending.violation.fields["node"]) == ("echo-node-broken", "n2")
    assert ending.violation.fields["time_ns"] < 100 * MS
    assert set(ending.node_states) == {"n1", "n2", "n3"}


@pytest.mark.parametrize(("converges_after", "expected_dumps"), [(0, 1), (2, 3), (99, 13)])
def test_diverged_nodes_are_dumped_again_a_bounded_number_of_times(
    converges_after: int, expected_dumps: int
) -> None:
    dump_counts = {"n1": 0, "n2": 0, "n3": 0}

    class SlowlyConvergingNode(EchoNode):
        def __init__(self, me: str) -> None:
            super().__init__()
            self.me = me

        def dump(self) -> NodeState:
            dump_counts[self.me] += 1
            return make_node_state(
                [], "alike" if dump_counts[self.me] > converges_after else self.me
            )

    def scenario() -> Any:
        yield RunOp("echo")

    system: Any = EchoSystem(3)
    system.node = lambda me, rng: SlowlyConvergingNode(me)
    ending = simulate(scenario, system=system).driver_result
    assert set(dump_counts.values()) == {expected_dumps}
    assert len({dump.digest for dump in ending.node_states.values()}) == (
        1 if converges_after < 99 else 3
    )


def test_invariants_are_checked_right_after_a_fault() -> None:
    def scenario() -> Any:
        yield [
            RunOp("break", node="n2"),
            InjectActions((DropLinks("a", (("n1", "n2"),)),), after=5 * MS),
        ]
        raise AssertionError("the run continued after an invariant violation")

    ending = simulate(scenario, options={"check_every": 10**9}).driver_result
    assert round(ending.violation.fields["time_ns"] / MS) == 5


def test_invariants_skip_a_node_that_is_syncing_its_disk() -> None:
    checked_nodes: list[list[str]] = []

    class RecordingInvariants:
        def check(self, state_machines: Mapping[str, Any]) -> None:
            checked_nodes.append(sorted(state_machines))

    def scenario() -> Any:
        yield [
            RunOp("put", 1, "n2"),
            InjectActions((PauseNode("n3"), KillNode("n1")), after=5 * MS),
        ]

    system: Any = EchoSystem(3)
    system.invariants = RecordingInvariants
    simulate(scenario, system=system, options={"fsync": "100ms"})
    assert checked_nodes[0] == ["n3"] and checked_nodes[-1] == ["n2", "n3"]


def test_effects_after_a_persist_wait_until_it_is_durable() -> None:
    def scenario() -> Any:
        put, echo, other = yield [
            RunOp("put", 1, "n1"),
            RunOp("echo", 1, "n1"),
            RunOp("echo", 1, "n2"),
        ]
        assert other.time < 1 * MS
        assert 50 * MS <= put.time < 151 * MS
        assert abs(put.time - echo.time) < 1 * MS  # The echo queues behind the put's sync.

    simulate(scenario, options={"fsync": "100ms"})


def test_pause_defers_effects_that_wait_for_a_sync() -> None:
    def scenario() -> Any:
        put, _ = yield [RunOp("put", 1, "n1"), InjectActions((PauseNode("n1"),), after=5 * MS)]
        assert put.type != OK
        yield InjectActions((ResumeNode("n1"),))
        assert (yield RunOp("list", node="n1")).value == [1]

    simulate(scenario, options={"fsync": "20ms"})


@pytest.mark.parametrize(
    ("order", "expected"),
    [
        ("arrival", ["early", "message", "late"]),
        ("messages-first", ["message", "early", "late"]),
        ("timers-first", ["early", "late", "message"]),
    ],
)
def test_resumed_node_handles_its_input_in_the_chosen_order(
    order: str, expected: list[str]
) -> None:
    inputs = []

    class RecordingNode(EchoNode):
        def start(self, *args: Any) -> Any:
            return [SetTimer("early", 10 * MS), SetTimer("late", 30 * MS)]

        def on_timer(self, name: str, now: int) -> Any:
            inputs.append(name)
            return []

        def receive(self, *args: Any) -> Any:
            inputs.append("message")
            return super().receive(*args)

    def scenario() -> Any:
        yield InjectActions((PauseNode("n1"),))
        yield WaitFor(20 * MS)
        yield [RunOp("echo", 1, "n1"), InjectActions((ResumeNode("n1"),), after=20 * MS)]

    system: Any = EchoSystem(3)
    system.node = lambda me, rng: RecordingNode() if me == "n1" else EchoNode()
    simulate(scenario, system=system, options={"resume_order": order})
    assert inputs == expected


def test_crash_before_the_sync_loses_or_keeps_what_was_written() -> None:
    record_counts = set()

    def scenario() -> Any:
        yield [RunOp("put", 1, "n1"), InjectActions((KillNode("n1"),), after=5 * MS)]
        yield InjectActions((StartNode("n1"),))
        record_counts.add(len((yield RunOp("list", node="n1")).value))

    for seed in range(10):
        simulate(scenario, seed=seed, options={"fsync": "100ms"})
    assert record_counts == {0, 1}


def test_crash_can_occur_between_two_sends_of_one_step() -> None:
    received = []

    def scenario() -> Any:
        send_five = RunOp("tell", ("n2", list(range(5))), "n1")
        yield [send_five, InjectActions((KillNode("n1"),), after=11 * MS)]
        received.append((yield RunOp("heard", node="n2")).value)

    for seed in range(20):
        simulate(scenario, seed=seed, options={"latency": "10ms", "jitter": "1us"})
    # The crash drops only a suffix of the sends.
    assert all(values == list(range(len(values))) for values in received)
    assert len({len(values) for values in received}) > 3


def test_time_advances_with_a_client_that_completes_immediately() -> None:
    class InstantClient(EchoClient):
        def invoke(self, op: Any, now: int) -> Any:
            list(super().invoke(op, now))
            return self.on_timer(f"limit {op.process}", now)

    system: Any = EchoSystem(1)
    system.client = lambda me, home, rng: InstantClient(home, 1)

    def scenario() -> Any:
        first = yield RunOp("echo")
        second = yield RunOp("echo")
        third = yield RunOp("echo")
        assert first.time < second.time < third.time

    simulate(scenario, system=system)


def test_run_starts_after_the_warmup() -> None:
    def scenario() -> Any:
        echo = yield RunOp("echo", node="n1")
        assert echo.time < 2 * MS
        yield WaitFor(10 * MS)

    metrics = simulate(scenario, options={"warmup": "3s", "cooldown": "1s"}).driver_result.metrics
    assert 1010 * MS < metrics["simulated_end"] < 1015 * MS


def test_exception_in_a_state_machine_is_a_node_crash() -> None:
    class RaisingNode(EchoNode):
        def receive(self, source: str, message: Any, now: int) -> Any:
            raise ZeroDivisionError

    system: Any = EchoSystem(1)
    system.node = lambda me, rng: RaisingNode()

    def scenario() -> Any:
        yield RunOp("echo")

    violation = simulate(scenario, system=system).driver_result.violation
    assert (violation.code, violation.fields["node"]) == (ErrorCode.NODE_CRASHED, "n1")
    assert violation.fields["exception"] == "ZeroDivisionError"
    assert violation.fields["function"].startswith(f"{__name__}.")


@pytest.mark.slow
def test_timer_livelock_ends_the_run() -> None:
    class LivelockedNode(EchoNode):
        def start(self, records: Any, now: int) -> Any:
            return [SetTimer("again", 0)]

        def on_timer(self, name: str, now: int) -> Any:
            return [SetTimer("again", 0)]

    system: Any = EchoSystem(1)
    system.node = lambda me, rng: LivelockedNode()

    def scenario() -> Any:
        yield RunOp("echo")

    violation = simulate(scenario, system=system).driver_result.violation
    assert violation.code == ErrorCode.TIMER_LIVELOCK and "'again' of n1" in violation.message


def test_deadlocked_interpreter_is_an_error() -> None:
    class StalledInterpreter:
        def start(self, now: int) -> tuple[()]:
            return ()

    setup = DriverConfig(SystemSpec("echo", 1), EchoSystem(1), build_noop_nemesis(), 1, 1)
    with pytest.raises(AssertionError, match="the event queue is empty"):
        SimDriver().drive(setup, StalledInterpreter(), lambda status: None)  # type: ignore[arg-type]


def test_nothing_is_written_without_a_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def scenario() -> Any:
        yield RunOp("role", ("leader", 1), "n1")

    monkeypatch.chdir(tmp_path)
    simulate(scenario)
    assert list(tmp_path.iterdir()) == []


def test_node_log_records_lifecycle_events_in_order(tmp_path: Path) -> None:
    def scenario() -> Any:
        yield RunOp("put", 1, "n1")
        yield RunOp("role", ("leader", 4), "n1")
        yield InjectActions((KillNode("n1"), StartNode("n1"), PauseNode("n1")))

    simulate(scenario, directory=tmp_path)
    lines = (tmp_path / "n1" / "node.log").read_text().splitlines()
    assert [line.split(maxsplit=1)[1] for line in lines] == [
        "start records=0",
        "role role=leader epoch=4",
        "kill unsent=0",
        "start records=1",
        "pause",
    ]


def test_cancelled_timers_do_not_accumulate_in_the_queue(monkeypatch: pytest.MonkeyPatch) -> None:
    lengths = []

    class QueueMeasuringSimulator(StateMachineSimulator):
        __slots__ = ()

        def run(self, max_events: int, pending_commands: list[Any]) -> None:
            super().run(max_events, pending_commands)
            lengths.append(len(self.queue))

    def scenario() -> Any:
        for _ in range(2_000):  # Each sets and cancels a 300 ms client timeout.
            yield RunOp("echo")

    monkeypatch.setattr(
        "weaklink.harness.drivers.sim.driver.StateMachineSimulator", QueueMeasuringSimulator
    )
    simulate(scenario)
    assert len(lengths) >= 2_000 and max(lengths) < 20


def test_clock_drift_is_bounded_and_deterministic(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clocks_by_run: list[list[Any]] = []

    class ClockRecordingSimulator(StateMachineSimulator):
        def start_node(self, node: Any, effects: Any) -> None:
            clocks_by_run[-1].append(node.clock)
            super().start_node(node, effects)

    def scenario() -> Any:
        yield RunOp("echo")

    monkeypatch.setattr(
        "weaklink.harness.drivers.sim.driver.StateMachineSimulator", ClockRecordingSimulator
    )
    for drift in (0.1, 0.1, 0):
        clocks_by_run.append([])
        simulate(scenario, options={"clock_drift": drift})
    drifts = [clock.drift for clock in clocks_by_run[0]]
    assert all(abs(drift) <= 0.1 for drift in drifts)
    assert len(set(drifts)) == len(drifts) > 1
    assert clocks_by_run[0] == clocks_by_run[1]
    assert set(clocks_by_run[2]) == {None}


@pytest.mark.parametrize(
    "options", [{"latency": "5 parsecs"}, {"fsync": []}, {"check_every": "x"}, {"clock_drift": 1}]
)
def test_invalid_option_raises_a_user_error_that_names_it(options: dict[str, Any]) -> None:
    with pytest.raises(UserError, match=f"driver_options.{next(iter(options))}: "):
        simulate(lambda: iter(()), options=options)  # type: ignore[arg-type, return-value]


def test_timer_that_a_retired_client_sets_never_fires() -> None:
    class LateTimerClient(EchoClient):
        def on_timer(self, name: str, now: int) -> Any:
            assert name == "limit 0"
            return (*super().on_timer(name, now), SetTimer("late", 1 * MS))

    def scenario() -> Any:
        yield InjectActions((KillNode("n1"),))
        assert (yield RunOp("echo")).type == INFO
        yield WaitFor(10 * MS)

    system: Any = EchoSystem(1)
    system.client = lambda me, home, rng: LateTimerClient(home, 5 * MS)
    simulate(scenario, system=system)
