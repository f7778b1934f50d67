"""Tests for service times: a node handles one message at a time, and then sends its output."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tests.support.conformance.scenario import InjectActions, RunOp, Scenario, WaitFor, run_scenario
from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.op import INFO
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.nemesis.actions import KillNode, PauseNode, ResumeNode, StartNode

FIXED_LATENCY = {"latency": "1ms", "jitter": 0, "fsync": 0}
FIVE_MS_PER_REQUEST = ServiceTimes({"echorequest": 5 * MS})


def simulate(scenario: Scenario, service_times: ServiceTimes, **options: Any) -> Any:
    return run_scenario(
        SimDriver(), scenario, costs=service_times, options=FIXED_LATENCY, **options
    )


def op_latencies(
    scenario: Scenario, service_times: ServiceTimes = FIVE_MS_PER_REQUEST, **options: Any
) -> list[Nanos]:
    """Return the latencies of the successful operations, in invocation order."""
    invoke_index: dict[Any, int] = {}
    latencies: dict[int, Nanos] = {}
    for op in simulate(scenario, service_times, **options).ops:
        if op.type == "invoke":
            invoke_index[op.process] = op.index
            latencies[op.index] = -op.time
        elif op.type == "ok":
            latencies[invoke_index[op.process]] += op.time
    return [latency for latency in latencies.values() if latency > 0]


def test_simultaneous_requests_are_served_sequentially() -> None:
    def scenario() -> Any:
        yield [RunOp("echo", 1, "n1"), RunOp("echo", 2, "n1"), RunOp("echo", 3, "n2")]

    assert op_latencies(scenario) == [7 * MS, 12 * MS, 7 * MS]  # Includes 1 ms each way.


def test_requests_take_no_time_without_service_times() -> None:
    def scenario() -> Any:
        yield [RunOp("echo", 1, "n1"), RunOp("echo", 2, "n1")]

    assert op_latencies(scenario, ServiceTimes()) == [2 * MS, 2 * MS]
    assert "busy_s" not in simulate(scenario, ServiceTimes()).driver_result.metrics


def test_per_operation_service_time_overrides_the_default() -> None:
    def scenario() -> Any:
        yield [RunOp("echo", 1, "n1"), RunOp("count", None, "n2"), RunOp("list", None, "n3")]

    service_times = ServiceTimes(
        {"echorequest": 5 * MS, "echorequest/echo": 2 * MS, "echorequest/list": 0}
    )
    assert op_latencies(scenario, service_times) == [4 * MS, 7 * MS, 2 * MS]


def test_default_applies_only_to_messages_without_a_time() -> None:
    def scenario() -> Any:
        yield [RunOp("echo", 1, "n1"), RunOp("count", None, "n2")]

    by_operation = ServiceTimes({"echorequest/echo": 0, "default": 5 * MS})
    assert op_latencies(scenario, by_operation) == [2 * MS, 7 * MS]
    by_class = ServiceTimes({"echorequest": MS, "default": 5 * MS}, send={"default": MS})
    assert op_latencies(scenario, by_class) == [4 * MS, 4 * MS]


def test_node_may_be_slower_than_the_others() -> None:
    def scenario() -> Any:
        yield [RunOp("echo", 1, "n1"), RunOp("echo", 2, "n2")]

    assert op_latencies(scenario, ServiceTimes({"echorequest": 5 * MS}, nodes={"n2": 10})) == [
        7 * MS,
        52 * MS,
    ]


def test_send_time_delays_all_outgoing_messages() -> None:
    def scenario() -> Any:
        yield RunOp("tell", ("n2", [1, 2, 3]), "n1")
        yield WaitFor(1 * MS)
        assert (yield RunOp("heard", node="n2")).value == [1, 2, 3]

    service_times = ServiceTimes(
        {"echorequest/tell": 5 * MS}, {"echonumber": 2 * MS, "echoreply": 1 * MS}
    )
    assert op_latencies(scenario, service_times) == [14 * MS, 3 * MS]


def test_timer_queues_behind_earlier_messages() -> None:
    def scenario() -> Any:
        yield RunOp("alarm", 4 * MS, "n1")
        yield [RunOp("echo", 1, "n1"), RunOp("echo", 2, "n1")]
        assert (yield RunOp("alarms", node="n1")).value == [[4 * MS, 17 * MS]]

    # The alarm is set at 6 ms and acknowledged at 7 ms. The echoes are served from 8 to 13 ms and
    # from 13 to 18 ms. The alarm is due at 10 ms, but queues behind the second echo. A handler sees
    # the time at which its service began.
    service_times = ServiceTimes({"echorequest/alarm": 5 * MS, "echorequest/echo": 5 * MS})
    assert op_latencies(scenario, service_times)[:3] == [7 * MS, 7 * MS, 12 * MS]


def test_crash_loses_in_progress_and_queued_work() -> None:
    def scenario() -> Any:
        first, second, _ = yield [
            RunOp("put", 1, "n1"),
            RunOp("put", 2, "n1"),
            InjectActions((KillNode("n1"), StartNode("n1")), after=4 * MS),
        ]
        assert (first.type, second.type) == (INFO, INFO)
        assert (yield RunOp("list", node="n1")).value == []
        assert (yield RunOp("echo", 1, "n1")).type == "ok"

    simulate(scenario, FIVE_MS_PER_REQUEST)


def test_work_started_before_a_crash_does_not_affect_later_work() -> None:
    def scenario() -> Any:
        yield [
            RunOp("echo", 1, "n1"),
            InjectActions((KillNode("n1"), StartNode("n1")), after=4 * MS),
        ]
        # This request arrives at about 5 ms. The lost work would have ended at 6 ms.
        yield RunOp("echo", 2, "n1")

    service_times = ServiceTimes({"echorequest/echo": 5 * MS})
    ops = simulate(scenario, service_times, system_options={"timeout": "5ms"}).ops
    assert ops[-1].type == INFO  # It needs 7 ms, but the timeout is 5 ms.


def test_work_is_suspended_while_the_node_is_paused() -> None:
    def scenario() -> Any:
        yield [
            RunOp("echo", 1, "n1"),
            RunOp("echo", 2, "n1"),
            InjectActions((PauseNode("n1"),), after=3 * MS),
        ]
        yield InjectActions((ResumeNode("n1"),))
        yield RunOp("echo", 3, "n1")

    # The first request is served for 2 ms before the pause, and finishes 3 ms after the resume. The
    # second finishes after 8 ms. The third finishes after 13 ms, and its response takes another 1
    # ms.
    assert op_latencies(scenario) == [13 * MS]


def test_messages_queue_for_a_node_paused_while_idle() -> None:
    def scenario() -> Any:
        yield InjectActions((PauseNode("n1"),))
        yield [RunOp("echo", 1, "n1"), InjectActions((ResumeNode("n1"),), after=20 * MS)]

    assert op_latencies(scenario) == [26 * MS]


def test_disk_write_starts_after_the_service_time() -> None:
    def scenario() -> Any:
        yield [RunOp("put", 1, "n1"), RunOp("put", 2, "n1")]

    service_times = ServiceTimes({"echorequest/put": 5 * MS})
    result = run_scenario(
        SimDriver(), scenario, costs=service_times, options={**FIXED_LATENCY, "fsync": "2ms"}
    )
    first, second = [op.time for op in result.ops if op.type == "ok"]
    assert 8 * MS <= first <= 10 * MS  # A sync takes 1 to 3 ms.
    assert first + 6 * MS <= second <= first + 8 * MS


def test_metrics_report_busy_time_and_queue_length() -> None:
    def scenario() -> Any:
        yield [RunOp("echo", i, "n1") for i in range(5)]
        yield [RunOp("echo", i, "n2") for i in range(2)]

    metrics: Mapping[str, Any] = simulate(scenario, FIVE_MS_PER_REQUEST).driver_result.metrics
    assert metrics["busy_s"] == {"n1": 0.025, "n2": 0.01, "n3": 0}
    assert metrics["longest_queue"] == {"n1": 4, "n2": 1, "n3": 0}


def test_same_seed_gives_the_same_run() -> None:
    def scenario() -> Any:
        for i in range(20):
            yield [
                *(RunOp("put", i, n) for n in ("n1", "n2", "n3", "n1")),
                InjectActions((PauseNode("n1"), KillNode("n2")), after=i * MS),
            ]
            yield InjectActions((StartNode("n2"), ResumeNode("n1")))

    def run(seed: int) -> Any:
        service_times = ServiceTimes(
            {"echorequest": 3 * MS, "echoreply": 1 * MS}, {"echoreply": 1 * MS}, {"n3": 2}
        )
        return run_scenario(SimDriver(), scenario, costs=service_times, seed=seed)

    first = run(1)
    same = run(1)
    other = run(2)
    assert first.ops == same.ops and first.driver_result == same.driver_result
    assert first.driver_result.metrics["trace_hash"] != other.driver_result.metrics["trace_hash"]
