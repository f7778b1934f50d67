"""Checks of the guarantees that every driver must provide.

Each check is a scenario (see scenario.py) with assertions, so the same code runs in simulated and
in real time. The checks of a group share one cluster, because nodes are slow to start. They work
with any test framework:

    @pytest.mark.parametrize("group", CONFORMANCE_CHECKS)
    def test_driver(group, tmp_path):
        run_conformance_checks(MyDriver, tmp_path, *CONFORMANCE_CHECKS[group])
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

from tests.support.conformance.scenario import (
    EndRun,
    GetNewOps,
    GetView,
    InjectActions,
    RunOp,
    ScenarioResult,
    WaitFor,
    run_scenario,
)
from weaklink.harness.base.durations import MS, SECOND, US, Nanos
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, OK, Op, invoke
from weaklink.harness.interfaces.driver import Driver
from weaklink.nemesis.actions import (
    CLIENTS,
    Action,
    ActionResult,
    BumpClock,
    CorruptRecord,
    DropLinks,
    FillDisk,
    HealDisk,
    HealLinks,
    KillNode,
    PauseNode,
    PowerFailure,
    ResetClock,
    ResumeNode,
    RunAdminOp,
    ShapeLinks,
    SlowDisk,
    StartNode,
    StrobeClock,
    TerminateNode,
    WipeNode,
)

DriverFactory = Callable[[], Driver]
ScenarioCoroutine = Generator[Any, Any, Any]
ConformanceCheck = Callable[[], ScenarioCoroutine]

N1_TO_N2 = (("n1", "n2"),)
OP_TIMEOUT = 1 * SECOND  # Many checks wait for this to expire.
POLL_TIMEOUT = 60 * SECOND  # Generous, for slow machines.
SLOW_SYNC_DELAY = 200 * MS
STUCK_SYNC_DELAY = 60 * SECOND  # The node is killed before such a sync completes.


def run_conformance_checks(
    make_driver: DriverFactory, directory: Path | None, *checks: ConformanceCheck, **kwargs: Any
) -> ScenarioResult:
    """Run checks one after another on a cluster of three nodes and one manager.

    Args:
        make_driver: Creates the driver under test.
        directory: The run's directory, if it needs one.
        checks: The checks to run. The cluster is reset between them.
        kwargs: Passed to `run_scenario`.

    Raises:
        AssertionError: If a check fails, with its name in a note. Also if the driver reports a
            violation, or reports an injected fault as a node failure.
    """

    def scenario() -> ScenarioCoroutine:
        for i, check in enumerate(checks):
            if i:
                yield from reset_cluster()
            try:
                yield from check()
            except AssertionError as error:
                error.add_note(f"conformance check: {getattr(check, '__name__', check)}")
                raise

    options = {"timeout": f"{OP_TIMEOUT // MS}ms", "managers": 1}
    result = run_scenario(
        make_driver(), scenario, directory=directory, system_options=options, **kwargs
    )
    driver_result = result.driver_result
    assert driver_result.violation is None and not driver_result.node_failures, (
        driver_result.violation,
        driver_result.node_failures,
    )
    return result


def reset_cluster() -> ScenarioCoroutine:
    """Start all nodes and reset their state. Each check must heal its other faults itself."""
    view = yield GetView()
    yield InjectActions(tuple(StartNode(node) for node in view.nodes if node not in view.up))
    for node in ("n1", "n2", "n3", "m1"):
        yield from expect_ok("forget", node=node)
    yield GetNewOps()


def expect_ok(f: str, value: Any = None, *, node: str) -> ScenarioCoroutine:
    """Run an operation, assert that it succeeds, and return its value."""
    op: Op = yield RunOp(f, value, node)
    assert op.type == OK, f"{f} at {node}: expected ok, got {op.type} {op.error}"
    return op.value


def poll_until(predicate: Callable[[Any], object], poll: ConformanceCheck) -> ScenarioCoroutine:
    """Repeat `poll` until its result satisfies `predicate`, and return that result."""
    for _ in range(POLL_TIMEOUT // (20 * MS)):
        value = yield from poll()
        if predicate(value):
            return value
        yield WaitFor(20 * MS)
    raise AssertionError(
        f"condition not met within {POLL_TIMEOUT // SECOND} s; the last value was {value!r}"
    )


def get_view() -> ScenarioCoroutine:
    """Fetch the cluster's current state from the driver, such as which nodes are up."""
    return (yield GetView())


def expect_info(f: str, value: Any = None, *, node: str) -> ScenarioCoroutine:
    """Run an operation, and assert that its outcome is indeterminate."""
    op: Op = yield RunOp(f, value, node)
    assert op.type == INFO, f"{f} at {node}: expected info, got {op.type} with value {op.value!r}"


def inject(*actions: Action) -> ScenarioCoroutine:
    """Inject actions, assert that all are applied, and return the evidence of the last one."""
    outcomes: list[ActionResult] = yield InjectActions(actions)
    for action, outcome in zip(actions, outcomes, strict=True):
        assert outcome.applied, f"{action} was skipped: {outcome.reason}"
    return outcomes[-1].evidence


def restart(node: str) -> ScenarioCoroutine:
    """Kill a node and start it again."""
    yield from inject(KillNode(node))
    yield from inject(StartNode(node))


def send_numbers(
    source: str, target: str, numbers: range, *, min_received: int = 0
) -> ScenarioCoroutine:
    """Make node `source` send `numbers` to node `target`, as test messages.

    Return every number that `target` has received so far. Before returning, wait until
    `min_received` numbers have arrived, and then 50 ms longer to catch unexpected extra messages.
    """
    yield from expect_ok("tell", (target, list(numbers)), node=source)
    (third,) = {"n1", "n2", "n3"} - {source, target}
    yield from expect_ok("relay", third, node=source)  # Ensures that the numbers have been sent.
    get_received = partial(expect_ok, "heard", node=target)
    yield from poll_until(lambda numbers: len(numbers) >= min_received, get_received)
    yield WaitFor(50 * MS)
    return (yield from get_received())


# Administrative operations


def check_admin_op_blocks_next_action() -> ScenarioCoroutine:
    """Check that an admin operation finishes before the next nemesis action begins.

    It must not appear in the history as a client operation.
    """
    evidence = yield from inject(RunAdminOp(invoke("put", 5, node="n2")), KillNode("n2"))
    assert evidence == {"signal": 9}, evidence
    assert (yield from inject(RunAdminOp(invoke("echo", 7)))) == {"type": "ok", "value": 7}
    assert (yield from inject(RunAdminOp(invoke("see", 7)))) == {"type": "ok", "value": 2}
    ops = yield GetNewOps()
    assert {op.process for op in ops} == {NEMESIS}, ops
    yield from inject(StartNode("n2"))
    assert (yield from expect_ok("list", node="n2")) == [5]


def check_unanswered_admin_op_times_out() -> ScenarioCoroutine:
    """Check that an admin operation times out without blocking other clients or later ones."""
    yield from inject(RunAdminOp(invoke("echo", node="n1")))
    yield from inject(DropLinks("a", ((CLIENTS, "n2"),)))
    yield GetNewOps()
    _, outcomes = yield [
        RunOp("echo", node="n1"),
        InjectActions((RunAdminOp(invoke("echo", 3, node="n2")),)),
    ]
    (outcome,) = outcomes
    expected = ActionResult(
        False, "echo 3: timeout", {"type": INFO, "value": 3, "error": "timeout"}
    )
    assert outcome == expected, outcome
    ops = yield GetNewOps()
    ok_at = next(op.time for op in ops if op.type == "ok")
    invoked_at, completed_at = [op.time for op in ops if op.process == NEMESIS]
    assert ok_at < completed_at >= invoked_at + OP_TIMEOUT, (invoked_at, ok_at, completed_at)
    yield from inject(HealLinks("a"))
    yield from inject(RunAdminOp(invoke("echo", node="n2")))


def check_view_has_latest_membership() -> ScenarioCoroutine:
    """Check that the nemesis sees the latest membership, even if the reporting node is down."""
    assert (yield GetView()).members == ()
    yield from expect_ok("members", (["n1", "n2"], 2), node="n1")
    yield from expect_ok("members", (["n3"], 1), node="n3")
    yield from poll_until(lambda snapshot: snapshot.members == ("n1", "n2"), get_view)
    yield from inject(KillNode("n1"))
    assert (yield GetView()).members == ("n1", "n2")
    yield from expect_ok("members", (["n2"], 3), node="n2")
    yield from poll_until(lambda snapshot: snapshot.members == ("n2",), get_view)


# Concurrent faults


def check_pending_admin_op_delays_no_other_fault() -> ScenarioCoroutine:
    """Check that an admin operation can wait for a node that a later nemesis operation resumes."""
    yield from inject(PauseNode("n2"))
    (blocked,), (other, _) = yield [
        InjectActions((RunAdminOp(invoke("echo", 1, node="n2")),)),
        InjectActions((RunAdminOp(invoke("echo", 2, node="n1")), ResumeNode("n2"))),
    ]
    assert blocked.evidence == {"type": OK, "value": 1}, blocked
    assert other.evidence == {"type": OK, "value": 2}, other


def check_kill_during_restart_kills_new_process() -> ScenarioCoroutine:
    """Check that a kill waits for the restart of its node, which can then start once more."""
    yield from expect_ok("put", 5, node="n1")
    restarted, killed = yield [
        InjectActions((TerminateNode("n1"), StartNode("n1"))),
        InjectActions((KillNode("n1"),)),
    ]
    assert all(result.applied for result in (*restarted, *killed)), (restarted, killed)
    assert "n1" not in (yield GetView()).up
    yield from inject(StartNode("n1"))
    assert (yield from expect_ok("list", node="n1")) == [5]


def check_simultaneous_equal_actions_apply_once() -> ScenarioCoroutine:
    """Check that the second of two equal actions sees the effect of the first, and is skipped."""
    for action in (KillNode("n1"), StartNode("n1"), DropLinks("a", N1_TO_N2), HealLinks("a")):
        (first,), (second,) = yield [InjectActions((action,))] * 2
        assert first.applied and not second.applied, (action, first, second)


# Clocks and disks


def assert_clock_offset(offset: Nanos, tolerance: Nanos) -> ScenarioCoroutine:
    """Assert that n1's clock is ahead of n2's by `offset`.

    `tolerance` allows for the error in synchronizing the clocks of remote hosts. Both are in
    nanoseconds.
    """
    before = yield from expect_ok("clock", node="n2")
    reading = yield from expect_ok("clock", node="n1")
    after = yield from expect_ok("clock", node="n2")
    assert before - tolerance <= reading - offset <= after + tolerance, (before, reading, after)


def check_clock_bump_and_reset(tolerance: Nanos = 0) -> ScenarioCoroutine:
    """Check that a clock jump in either direction affects one node, and survives a restart.

    `tolerance` is the allowed error of a clock reading, in nanoseconds.
    """
    yield from assert_clock_offset(0, tolerance)
    for delta in (-100 * SECOND, 100 * SECOND):
        evidence = yield from inject(BumpClock("n1", delta))
        assert abs(evidence["moved_ms"] - 100_000) < 5, evidence
        yield from restart("n1")
        yield from assert_clock_offset(delta, tolerance)
        evidence = yield from inject(ResetClock("n1"))
        assert abs(evidence["off_ms"] - 100_000) < 5, evidence
        yield from assert_clock_offset(0, tolerance)


def check_clock_strobe_oscillates(tolerance: Nanos = 0) -> ScenarioCoroutine:
    """Check that a strobed clock jumps back and forth until it is reset.

    `tolerance` is the allowed error of a clock reading after the reset, in nanoseconds.
    """
    evidence = yield from inject(StrobeClock("n1", 60 * SECOND, 20 * MS))
    assert abs(evidence["moved_ms"] - 60_000) < 5, evidence
    readings: list[Nanos] = []
    for _ in range(30):
        readings.append((yield from expect_ok("clock", node="n1")))
        yield WaitFor(7 * MS)
    jumps = [later - earlier for earlier, later in pairwise(readings)]
    assert max(jumps) > 59 * SECOND and min(jumps) < -58 * SECOND, jumps
    yield from inject(ResetClock("n1"))
    for _ in range(10):
        yield from assert_clock_offset(0, tolerance)
        yield WaitFor(7 * MS)


def check_timers_ignore_clock_bumps() -> ScenarioCoroutine:
    """Check that a clock bump makes timers fire neither early nor late."""
    get_alarms = partial(expect_ok, "alarms", node="n1")
    for delta in (-100 * SECOND, 100 * SECOND):
        before = yield from expect_ok("clock", node="n2")
        yield from expect_ok("alarm", SECOND, node="n1")
        yield from inject(BumpClock("n1", delta))
        assert (yield from get_alarms()) == []
        ((_, elapsed),) = yield from poll_until(len, get_alarms)
        total = (yield from expect_ok("clock", node="n2")) - before
        assert SECOND <= elapsed - delta <= total, (elapsed, total)
        yield from inject(ResetClock("n1"))
        yield from restart("n1")


def check_slow_disk_delays_writes() -> ScenarioCoroutine:
    """Check that a slow disk delays only that node's writes, and that delays are counted."""

    def time_puts() -> ScenarioCoroutine:
        yield GetNewOps()
        ops = yield [RunOp("put", 1, "n2"), RunOp("put", 1, "n1"), RunOp("echo", 1, "n3")]
        assert [op.type for op in ops] == [OK] * 3
        history = yield GetNewOps()
        started = {op.process: op.time for op in history if op.type == INVOKE}
        latency = {op.node: op.time - started[op.process] for op in history if op.type == OK}
        assert latency["n1"] >= SLOW_SYNC_DELAY, latency
        return latency["n2"]

    yield from inject(SlowDisk("n1", SLOW_SYNC_DELAY))
    yield from poll_until(lambda latency: latency < SLOW_SYNC_DELAY, time_puts)
    evidence = yield from inject(HealDisk("n1", "slow"))
    assert evidence["slowed"] >= 1, evidence
    yield from expect_ok("put", 2, node="n1")
    assert (yield from inject(SlowDisk("n1", SLOW_SYNC_DELAY), HealDisk("n1", "slow"))) == {}


def check_power_failure_loses_only_unsynced_writes() -> ScenarioCoroutine:
    """Check that a power failure loses unsynced writes, even acknowledged ones, and no others."""
    yield from expect_ok("put", 1, node="n1")
    yield from inject(SlowDisk("n1", STUCK_SYNC_DELAY))
    early_ack = yield RunOp("hasty", 2, "n1")
    assert early_ack.type == OK
    yield WaitFor(200 * MS)
    evidence = yield from inject(PowerFailure("n1"))
    assert (evidence["signal"], evidence["lost"]) == (9, 1), evidence
    yield from inject(HealDisk("n1", "slow"), StartNode("n1"))
    assert (yield from expect_ok("list", node="n1")) == [1]
    yield from expect_ok("put", 3, node="n1")
    assert (yield from inject(PowerFailure("n1")))["lost"] == 0
    yield from inject(StartNode("n1"))
    assert (yield from expect_ok("list", node="n1")) == [1, 3]


def check_torn_write_is_discarded() -> ScenarioCoroutine:
    """Check that a node discards a torn record when it restarts, and can then write again."""
    yield from expect_ok("put", 1, node="n1")
    yield from inject(SlowDisk("n1", STUCK_SYNC_DELAY))
    yield RunOp("hasty", 2, "n1")
    yield WaitFor(200 * MS)
    evidence = yield from inject(PowerFailure("n1", torn=True))
    assert (evidence["signal"], evidence["lost"], evidence["torn"]) == (9, 1, 1), evidence
    yield from inject(HealDisk("n1", "slow"), StartNode("n1"))
    yield from expect_ok("put", 3, node="n1")
    yield from restart("n1")
    assert (yield from expect_ok("list", node="n1")) == [1, 3]


def check_node_exits_on_full_disk() -> ScenarioCoroutine:
    """Check that a node with a full disk exits without acknowledging the failed write.

    The exit must not count as a node failure, and the node must restart once the disk is healed.
    """
    yield from expect_ok("put", 1, node="n1")
    yield from inject(FillDisk("n1"))
    yield from expect_ok("echo", node="n1")
    yield from expect_info("put", 2, node="n1")
    # A container engine reports an exit some time after the client has noticed it.
    yield from poll_until(lambda snapshot: "n1" not in snapshot.up, get_view)
    evidence = yield from inject(HealDisk("n1", "full"))
    assert evidence == {"refused": 1, "ended": 1}, evidence
    yield from inject(StartNode("n1"))
    yield from expect_ok("put", 3, node="n1")
    yield from restart("n1")
    assert (yield from expect_ok("list", node="n1")) == [1, 3]


def check_corrupt_record_prevents_start() -> ScenarioCoroutine:
    """Check that a corrupt record keeps a node from starting until its disk is wiped.

    This must not count as a node failure.
    """
    yield from inject(KillNode("n1"), WipeNode("n1"))
    (on_empty_disk,) = yield InjectActions((CorruptRecord("n1"),))
    assert not on_empty_disk.applied and on_empty_disk.reason
    yield from inject(StartNode("n1"))
    for value in range(3):
        yield from expect_ok("put", value, node="n1")
    yield from inject(KillNode("n1"))
    assert (yield from inject(CorruptRecord("n1", 0.5))) == {"damaged": 1}
    (start,) = yield InjectActions((StartNode("n1"),))
    assert not start.applied and start.evidence == {"refused": 1}, start
    assert start.reason and "n1" not in (yield GetView()).up
    yield from inject(WipeNode("n1"), StartNode("n1"))
    assert (yield from expect_ok("list", node="n1")) == []


def check_corrupt_last_record_is_discarded() -> ScenarioCoroutine:
    """Check that a corrupt last record is discarded, because it looks like a torn write."""
    for value in range(3):
        yield from expect_ok("put", value, node="n1")
    yield from inject(KillNode("n1"), CorruptRecord("n1", last=True), StartNode("n1"))
    assert (yield from expect_ok("list", node="n1")) == [0, 1]


def check_redundant_node_faults_are_skipped() -> ScenarioCoroutine:
    """Check that inapplicable clock and disk faults are skipped, with a reason and no effect."""
    yield from inject(BumpClock("n1", SECOND), SlowDisk("n1", SLOW_SYNC_DELAY), FillDisk("n2"))
    yield from inject(KillNode("n3"), PauseNode("m1"))
    before = yield GetView()
    assert before.node_faults == {("n1", "clock"), ("n1", "slow"), ("n2", "full")}, (
        before.node_faults
    )
    inapplicable: tuple[Action, ...] = (
        BumpClock("n1", SECOND), StrobeClock("n1", SECOND, MS), ResetClock("n2"),
        SlowDisk("n1", SLOW_SYNC_DELAY), HealDisk("n1", "full"), FillDisk("n2"),
        HealDisk("n2", "slow"), BumpClock("n3", SECOND), BumpClock("m1", SECOND),
        PowerFailure("n3"), CorruptRecord("n1"),
        BumpClock("n9", SECOND), SlowDisk("n9", SLOW_SYNC_DELAY),
    )  # fmt: skip
    outcomes: list[ActionResult] = yield InjectActions(inapplicable)
    for action, outcome in zip(inapplicable, outcomes, strict=True):
        assert not outcome.applied and outcome.reason, f"{action} should have been skipped"
    assert (yield GetView()) == before
    yield from inject(ResetClock("n1"), HealDisk("n1", "slow"), HealDisk("n2", "full"))
    yield from inject(StartNode("n3"), ResumeNode("m1"))
    view: Any = yield GetView()
    assert not view.node_faults


# Links

received_by_n2 = partial(expect_ok, "heard", node="n2")
ping_n2_from_n1 = partial(expect_ok, "relay", "n2", node="n1")


def check_link_delivers_in_order() -> ScenarioCoroutine:
    """Check that a healthy link delivers every message exactly once and in order."""
    received = yield from send_numbers("n1", "n2", range(200), min_received=200)
    assert received == list(range(200)), received


def check_partition_drops_messages() -> ScenarioCoroutine:
    """Check that a cut link drops and counts messages, and delivers again once healed."""
    yield from send_numbers("n1", "n2", range(3), min_received=3)
    yield from inject(DropLinks("a", N1_TO_N2))
    received = yield from send_numbers("n1", "n2", range(3, 8))
    assert received == [0, 1, 2], received
    evidence = yield from inject(HealLinks("a"))
    assert evidence == {"dropped": 5}, evidence
    received = yield from send_numbers("n1", "n2", range(8, 9), min_received=4)
    assert received == [0, 1, 2, 8], received


def check_one_way_partition_allows_reverse_traffic() -> ScenarioCoroutine:
    """Check that cutting a link affects neither the reverse direction nor other links."""
    yield from inject(DropLinks("a", N1_TO_N2))
    received = yield from send_numbers("n2", "n1", range(3), min_received=3)
    assert received == [0, 1, 2], received
    yield from expect_info("relay", "n2", node="n1")
    yield from expect_info("relay", "n1", node="n2")  # The cut drops the reply.
    assert (yield from expect_ok("relay", "n3", node="n1")) > 0
    evidence = yield from inject(HealLinks("a"))
    assert evidence == {"dropped": 2}, evidence
    assert (yield from ping_n2_from_n1()) > 0


def check_manager_can_be_partitioned() -> ScenarioCoroutine:
    """Check that a manager is reachable by name, and that its links can be cut."""
    assert (yield from expect_ok("relay", "m1", node="n1")) > 0
    yield from inject(DropLinks("a", (("m1", "n1"),)))
    yield from expect_info("relay", "m1", node="n1")
    assert (yield from expect_ok("relay", "m1", node="n2")) > 0
    yield from inject(HealLinks("a"))


def check_clients_can_be_partitioned() -> ScenarioCoroutine:
    """Check that a dropped request has no effect, but one whose reply is dropped does."""
    yield from inject(DropLinks("in", ((CLIENTS, "n1"),)))
    yield from expect_info("put", "unheard", node="n1")
    yield from expect_ok("echo", node="n2")
    yield from inject(HealLinks("in"), DropLinks("out", (("n1", CLIENTS),)))
    yield from expect_info("put", "unanswered", node="n1")
    evidence = yield from inject(HealLinks("out"))
    assert evidence == {"dropped": 1}, evidence
    assert (yield from expect_ok("list", node="n1")) == ["unanswered"]


def check_link_faults_heal_independently() -> ScenarioCoroutine:
    """Check that overlapping faults on one link each stay active until they are healed."""
    yield from inject(
        DropLinks("a", N1_TO_N2), DropLinks("b", N1_TO_N2), ShapeLinks("c", N1_TO_N2, duplicate=1.0)
    )
    yield from inject(HealLinks("a"))
    assert (yield from send_numbers("n1", "n2", range(2))) == []
    evidence = yield from inject(HealLinks("b"))
    assert evidence == {"dropped": 2}, evidence
    received = yield from send_numbers("n1", "n2", range(2, 3), min_received=2)
    assert received == [2, 2], received
    evidence = yield from inject(HealLinks("c"))
    assert evidence == {"duplicated": 1}, evidence


def check_delay_increases_latency() -> ScenarioCoroutine:
    """Check that delay faults increase the round-trip time, and that their delays add up."""
    yield from poll_until(lambda elapsed: elapsed < 50 * MS, ping_n2_from_n1)
    yield from inject(
        ShapeLinks("a", N1_TO_N2, delay=60 * MS), ShapeLinks("b", N1_TO_N2, delay=50 * MS)
    )
    assert (yield from ping_n2_from_n1()) >= 110 * MS
    evidence = yield from inject(HealLinks("a"))
    assert evidence == {"delayed": 1}, evidence
    reduced = yield from poll_until(lambda elapsed: elapsed < 110 * MS, ping_n2_from_n1)
    assert reduced >= 50 * MS, reduced
    yield from inject(HealLinks("b"))
    yield from poll_until(lambda elapsed: elapsed < 50 * MS, ping_n2_from_n1)


def check_partition_drops_in_flight_messages() -> ScenarioCoroutine:
    """Check that cutting a link drops the delayed messages that are still in flight."""
    yield from inject(ShapeLinks("slow", N1_TO_N2, delay=SECOND))
    yield [
        RunOp("tell", ("n2", [1, 2, 3]), "n1"),
        InjectActions((DropLinks("a", N1_TO_N2),), after=100 * MS),
    ]
    yield WaitFor(2 * SECOND)
    assert (yield from received_by_n2()) == []
    evidence = yield from inject(HealLinks("slow"), HealLinks("a"))
    assert evidence == {"dropped": 3}, evidence


def check_jitter_preserves_order() -> ScenarioCoroutine:
    """Check that a link with jitter still delivers in order, as TCP does."""
    yield from inject(ShapeLinks("a", N1_TO_N2, delay=10 * MS, jitter=10 * MS))
    received = yield from send_numbers("n1", "n2", range(30), min_received=30)
    assert received == list(range(30)), received
    evidence = yield from inject(HealLinks("a"))
    assert evidence == {"delayed": 30}, evidence


def check_packet_loss_is_applied_and_counted() -> ScenarioCoroutine:
    """Check that roughly the requested fraction of messages is lost, and counted exactly."""
    yield from inject(ShapeLinks("a", N1_TO_N2, loss=0.5))
    yield from send_numbers("n1", "n2", range(100))
    missing = (yield from inject(HealLinks("a")))["lost"]
    received = yield from poll_until(lambda numbers: len(numbers) >= 100 - missing, received_by_n2)
    assert received == sorted(set(received)) and 20 < len(received) < 80, received
    assert missing == 100 - len(received), missing


def check_duplication_is_applied_and_counted() -> ScenarioCoroutine:
    """Check that every message is duplicated when the probability is 1."""
    yield from inject(ShapeLinks("a", N1_TO_N2, duplicate=1.0))
    received = yield from send_numbers("n1", "n2", range(20), min_received=40)
    assert sorted(received) == sorted([*range(20), *range(20)]), received
    evidence = yield from inject(HealLinks("a"))
    assert evidence == {"duplicated": 20}, evidence


def check_reordering_is_applied_and_counted() -> ScenarioCoroutine:
    """Check that reordering changes the order of messages without losing any."""
    yield from inject(ShapeLinks("a", N1_TO_N2, reorder=0.3))
    received = yield from send_numbers("n1", "n2", range(100), min_received=100)
    assert sorted(received) == list(range(100)) != received, received
    evidence = yield from inject(HealLinks("a"))
    assert set(evidence) == {"reordered"} and 5 < evidence["reordered"] < 60, evidence


# Nodes


def check_acknowledged_writes_survive_kill() -> ScenarioCoroutine:
    """Check that acknowledged writes survive a kill, in order. Indeterminate ones may too."""
    acknowledged: set[int] = set()
    for crash in range(5):  # Each kill comes later, to hit different writes.
        values = range(10 * crash, 10 * crash + 4)
        kill = InjectActions((KillNode("n1"),), after=(100 + 300 * crash) * US)
        ops = yield [*(RunOp("put", value, "n1") for value in values), kill]
        done = [op.type == OK for op in ops[:-1]]
        acknowledged |= {value for value, is_ok in zip(values, done, strict=True) if is_ok}
        yield from inject(StartNode("n1"))
        records = yield from expect_ok("list", node="n1")
        assert acknowledged <= set(records) and len(records) == len(set(records)), records
        assert set(records) <= {10 * i + j for i in range(crash + 1) for j in range(4)}, records
    yield from restart("n1")
    assert (yield from expect_ok("list", node="n1")) == records


def check_snapshot_replaces_earlier_records() -> ScenarioCoroutine:
    """Check that a restarted node receives only the snapshot and the records after it."""
    yield from expect_ok("put", "old", node="n1")
    yield from expect_ok("shrink", "snapshot", node="n1")
    yield from expect_ok("put", "new", node="n1")
    yield from restart("n1")
    assert (yield from expect_ok("list", node="n1")) == ["snapshot", "new"]


def check_compaction_preserves_records() -> ScenarioCoroutine:
    """Check that a compaction never changes the recovered data, whenever the node is killed."""
    count = 0
    for pause in (0, 0, 20 * US, 200 * US, 2 * MS, 20 * MS):
        yield from expect_ok("put", count, node="n1")
        yield from expect_ok("compact", None, node="n1")
        yield from expect_ok("put", count + 1, node="n1")
        count += 2
        if pause:
            yield WaitFor(pause)
            yield from restart("n1")
        assert (yield from expect_ok("list", node="n1")) == list(range(count))
    yield from restart("n1")
    assert (yield from expect_ok("list", node="n1")) == list(range(count))


def check_wiped_node_starts_empty(unit: str = "records", count: int = 2) -> ScenarioCoroutine:
    """Check that a wiped node starts empty and can write again.

    The wipe's evidence must be `{unit: count}` after two writes, and `{unit: 0}` for a second wipe.
    """
    yield from inject(KillNode("n1"), WipeNode("n1"), StartNode("n1"))
    yield from expect_ok("put", 1, node="n1")
    yield from expect_ok("put", 2, node="n1")
    yield from expect_ok("put", 1, node="n2")
    yield from inject(KillNode("n1"))
    assert (yield from inject(WipeNode("n1"))) == {unit: count}
    assert (yield from inject(WipeNode("n1"))) == {unit: 0}
    yield from inject(StartNode("n1"))
    assert (yield from expect_ok("list", node="n1")) == []
    yield from expect_ok("put", 3, node="n1")
    yield from restart("n1")
    assert (yield from expect_ok("list", node="n1")) == [3]
    assert (yield from expect_ok("list", node="n2")) == [1]


def check_kill_loses_volatile_state() -> ScenarioCoroutine:
    """Check that a killed node does not respond, and restarts without its in-memory state."""
    yield from send_numbers("n2", "n1", range(3), min_received=3)
    yield from inject(KillNode("n1"))
    yield from expect_info("echo", node="n1")
    yield from expect_ok("echo", node="n2")
    yield from inject(StartNode("n1"))
    assert (yield from expect_ok("heard", node="n1")) == []
    assert (yield from expect_ok("count", node="n1")) == 2


def check_timers_fire_once_when_due() -> ScenarioCoroutine:
    """Check that timers fire once and never early, and can be rescheduled and canceled."""
    yield from expect_ok("alarm", 900 * MS, node="n1")
    yield from expect_ok("alarm", 60 * MS, node="n1")
    yield from expect_ok("alarm", 800 * MS, node="n1")
    yield from expect_ok("silence", 800 * MS, node="n1")
    yield WaitFor(30 * MS)
    yield from expect_ok("alarm", 900 * MS, node="n1")
    alarms = yield from poll_until(
        lambda alarms: len(alarms) > 1, partial(expect_ok, "alarms", node="n1")
    )
    assert [delay for delay, _ in alarms] == [60 * MS, 900 * MS], alarms
    assert all(delay <= elapsed for delay, elapsed in alarms), alarms


def check_kill_cancels_timers() -> ScenarioCoroutine:
    """Check that timers set before a kill do not fire after the restart."""
    yield from expect_ok("alarm", 150 * MS, node="n1")
    yield from expect_ok("alarm", 150 * MS, node="n2")
    yield from restart("n1")
    yield from poll_until(lambda alarms: len(alarms) == 1, partial(expect_ok, "alarms", node="n2"))
    yield WaitFor(250 * MS)
    assert (yield from expect_ok("alarms", node="n1")) == []


def check_pause_defers_input_and_preserves_state() -> ScenarioCoroutine:
    """Check that a paused node keeps its state, and handles messages and timers on resuming."""
    delay = 700 * MS
    while True:
        yield from expect_ok("put", 1, node="n1")
        started_at = yield from expect_ok("clock", node="n2")
        yield from expect_ok("alarm", delay, node="n1")
        evidence = yield from inject(PauseNode("n1"))
        assert evidence == {"state": "stopped"}, evidence
        if (yield from expect_ok("clock", node="n2")) - started_at < delay:
            break
        # On a slow machine, the alarm may have fired before the pause. Try a later one.
        yield from inject(ResumeNode("n1"))
        yield from expect_ok("silence", delay, node="n1")
        yield from expect_ok("forget", node="n1")
        delay *= 2

    yield WaitFor(delay)
    yield from expect_ok("tell", ("n1", [1, 2, 3]), node="n2")
    yield from expect_info("echo", node="n1")
    assert "n1" in (yield GetView()).paused
    yield from inject(ResumeNode("n1"))
    assert (yield from expect_ok("count", node="n1")) == 4
    ((_, elapsed),) = yield from poll_until(len, partial(expect_ok, "alarms", node="n1"))
    assert elapsed >= delay + OP_TIMEOUT, elapsed
    received = yield from poll_until(
        lambda received: len(received) == 3, partial(expect_ok, "heard", node="n1")
    )
    assert received == [1, 2, 3], received
    assert (yield from expect_ok("list", node="n1")) == [1]
    assert not (yield GetView()).paused


def check_paused_node_can_be_killed() -> ScenarioCoroutine:
    """Check that a paused node can be killed, and is then neither up nor paused."""
    yield from inject(PauseNode("n1"))
    evidence = yield from inject(KillNode("n1"))
    assert evidence == {"signal": 9}, evidence
    view = yield GetView()
    assert "n1" not in view.up and "n1" not in view.paused
    yield from inject(StartNode("n1"))
    yield from expect_ok("echo", node="n1")
    assert "n1" in (yield GetView()).up


def check_terminate_stops_node() -> ScenarioCoroutine:
    """Check that a node can be stopped with SIGTERM and restarted."""
    evidence = yield from inject(TerminateNode("n1"))
    assert evidence == {"signal": 15}, evidence
    assert "n1" not in (yield GetView()).up
    yield from inject(StartNode("n1", wait_until_ready=True))
    yield from expect_ok("echo", node="n1")


def check_inapplicable_actions_are_skipped() -> ScenarioCoroutine:
    """Check that inapplicable actions are skipped, with a reason and no effect."""
    yield from inject(KillNode("n1"), PauseNode("n2"), DropLinks("a", N1_TO_N2))
    inapplicable: tuple[Action, ...] = (
        KillNode("n1"), PauseNode("n1"), ResumeNode("n1"), StartNode("n2"), PauseNode("n2"),
        ResumeNode("n3"), StartNode("n9"), HealLinks("b"), DropLinks("a", N1_TO_N2),
        DropLinks("c", ()), DropLinks("d", (("n1", "n9"),)), TerminateNode("n1"),
        TerminateNode("n2"), WipeNode("n2"), WipeNode("n9"), RunAdminOp(invoke("vanish")),
    )  # fmt: skip
    before = yield GetView()
    outcomes = yield InjectActions(inapplicable)
    for action, outcome in zip(inapplicable, outcomes, strict=True):
        assert not outcome.applied and outcome.reason, f"{action} should have been skipped"
    assert (yield GetView()) == before
    yield from inject(StartNode("n1"), ResumeNode("n2"), HealLinks("a"))


# Runs


def invoke_after_info() -> ScenarioCoroutine:
    """Make one operation time out, then run another and return its completion.

    A timeout has an indeterminate (`info`) outcome. Assert that the driver therefore runs the
    second operation under a new process ID.
    """
    yield from inject(DropLinks("a", ((CLIENTS, "n1"),)))
    timed_out = yield RunOp("echo")
    yield from inject(HealLinks("a"))
    next_op = yield RunOp("echo")
    assert timed_out.type == INFO and next_op.process != timed_out.process, (timed_out, next_op)
    return next_op


def check_info_retires_process() -> ScenarioCoroutine:
    """Check that a thread gets a new client after an indeterminate result, and not before."""
    first = yield RunOp("echo")
    second = yield RunOp("echo")
    home, _, number = first.session.partition("/")
    assert second.session == f"{home}/{int(number) + 1}", (first, second)
    next_op = yield from invoke_after_info()
    assert next_op.session == "n1/1", next_op


def check_pipelined_processes_share_client() -> ScenarioCoroutine:
    """Check that with `pipeline=2`, each pair of threads shares one client.

    The client must handle two operations at a time, and survive an indeterminate result.
    """
    ops = yield [RunOp("echo", i) for i in range(4)]
    assert [op.session for op in ops] == ["n1/1", "n1/2", "n2/1", "n2/2"], ops
    assert [op.value for op in ops] == [0, 1, 2, 3], ops
    next_op = yield from invoke_after_info()
    assert next_op.session == "n1/4", next_op


def check_observations_are_recorded_in_order() -> ScenarioCoroutine:
    """Check that observations keep their order relative to a simultaneous completion."""
    yield RunOp("see", 7)
    ops = yield GetNewOps()
    events = [op.value if op.process == "watch" else op.type for op in ops]
    assert events in (
        ["invoke", ["before", 7], "ok"],
        ["invoke", ["before", 7], "ok", ["after", 7]],
    )
    yield WaitFor(0)
    events += [op.value for op in (yield GetNewOps())]
    assert events == ["invoke", ["before", 7], "ok", ["after", 7]], events


def check_threads_are_assigned_round_robin() -> ScenarioCoroutine:
    """Check that thread i uses node i mod n, never a manager, and that threads run concurrently."""
    ops = yield [RunOp("echo", i) for i in range(5)]
    assert [op.node for op in ops] == ["n1", "n2", "n3", "n1", "n2"], ops
    assert [op.value for op in ops] == [0, 1, 2, 3, 4], ops


def check_role_with_highest_epoch_wins() -> ScenarioCoroutine:
    """Check that the role with the highest epoch wins, and that a kill clears a node's role.

    All role reports must also appear in the history.
    """
    yield from expect_ok("role", ("leader", 1), node="n1")
    yield from expect_ok("role", ("leader", 3), node="n2")
    yield from expect_ok("role", ("follower", 2), node="n2")
    yield from poll_until(lambda snapshot: snapshot.nodes_with_role("leader") == ("n2",), get_view)
    roles: dict[str, list[Any]] = {}

    def collect_roles() -> ScenarioCoroutine:
        for op in (yield GetNewOps()):
            if op.process == "watch":
                roles.setdefault(str(op.node), []).append(op.value)
        return roles

    n2_roles = [["leader", 3], ["follower", 2]]
    yield from poll_until(
        lambda roles: roles == {"n1": [["leader", 1]], "n2": n2_roles}, collect_roles
    )
    yield from inject(KillNode("n2"))
    assert "n2" not in (yield GetView()).roles
    yield from inject(StartNode("n2"))
    snapshot = yield GetView()
    assert snapshot.nodes_with_role("leader") == ("n1",) and "n2" not in snapshot.roles, snapshot


def check_timestamps_are_relative_and_monotonic() -> ScenarioCoroutine:
    """Check that timestamps start near 0 and never decrease, and that waits are not cut short."""
    yield from expect_ok("echo", 1, node="n1")
    yield WaitFor(80 * MS)
    yield from expect_ok("echo", 2, node="n1")
    times = [op.time for op in (yield GetNewOps())]
    assert times == sorted(times) and 0 <= times[0] < 60 * SECOND, times
    assert times[2] - times[1] >= 80 * MS, times


def check_final_states_and_logs_are_saved(has_log: bool = True) -> ScenarioCoroutine:
    """Check that the result has the state of each running node, and that node.log is written.

    `has_log` is whether a node's state includes its replicated log.
    """
    yield from expect_ok("role", ("leader", 41), node="n1")
    yield from expect_ok("put", "kept", node="n1")
    yield from expect_ok("put", "kept", node="n2")
    yield from inject(KillNode("n3"))
    run = yield EndRun()
    result = run.driver_result
    directory = run.directory
    assert sorted(result.node_states) == ["m1", "n1", "n2"], result.node_states
    state = result.node_states["n1"]
    assert state.state == ["kept"]
    assert state.log == (["kept"] if has_log else [])
    assert state == result.node_states["n2"]
    assert result.node_states["m1"].digest != result.node_states["n1"].digest
    assert result.violation is None and not result.node_failures, result
    if directory is not None:
        text = (directory / "n1" / "node.log").read_text(encoding="utf-8")
        assert "leader" in text and "41" in text, text


# Limited bandwidth. These checks need BANDWIDTH_OPTIONS. They assert only lower bounds and orders,
# or repeat a measurement, so a slow machine cannot fail them.

BANDWIDTH_OPTIONS = {"bandwidth": "1600kbit", "link_bandwidth": "1200kbit"}
PAYLOAD = "x" * 15_000  # It takes 100 ms on one link, and 75 ms of a node's bandwidth.


def time_puts(*nodes: str) -> ScenarioCoroutine:
    """Send PAYLOAD to each of `nodes` at once, from separate clients. Return the time for all."""
    yield GetNewOps()
    completions = yield [RunOp("hasty", PAYLOAD, node) for node in nodes]
    ops = yield GetNewOps()
    if any(op.type != OK for op in completions):
        return OP_TIMEOUT
    return ops[-1].time - ops[0].time


def check_size_takes_time_in_each_direction() -> ScenarioCoroutine:
    """Check that a request and its response each take their size divided by the link's rate."""
    elapsed = yield from poll_until(lambda time: time < 130 * MS, partial(time_puts, "n1"))
    assert elapsed >= 100 * MS, elapsed
    yield RunOp("echo", PAYLOAD, "n1")
    invocation, completion = yield GetNewOps()
    assert completion.time - invocation.time >= 200 * MS, (invocation.time, completion.time)


def check_connections_share_only_their_own_node() -> ScenarioCoroutine:
    """Check that three clients share one node's bandwidth, but not that of three nodes."""
    assert (yield from time_puts("n1", "n1", "n1")) >= 225 * MS
    yield from poll_until(lambda time: time < 150 * MS, partial(time_puts, "n1", "n2", "n3"))


def check_small_message_stays_behind_a_large_one() -> ScenarioCoroutine:
    """Check that a connection keeps its order, whatever the sizes of its messages."""
    yield RunOp("tell", ("n2", [PAYLOAD, 1]), "n1")
    get_received = partial(expect_ok, "heard", node="n2")
    assert (yield from poll_until(lambda heard: len(heard) == 2, get_received)) == [PAYLOAD, 1]


def check_limit_outlasts_a_link_fault() -> ScenarioCoroutine:
    """Check that a link has its limit again after a fault on it has been healed."""
    yield from inject(DropLinks("a", ((CLIENTS, "n1"),)))
    yield from inject(HealLinks("a"))
    assert (yield from time_puts("n1")) >= 100 * MS


BANDWIDTH_CHECKS = (
    check_size_takes_time_in_each_direction,
    check_connections_share_only_their_own_node,
    check_small_message_stays_behind_a_large_one,
    check_limit_outlasts_a_link_fault,
)

CONFORMANCE_CHECKS: Mapping[str, tuple[ConformanceCheck, ...]] = {
    "links": (
        check_link_delivers_in_order,
        check_partition_drops_messages,
        check_one_way_partition_allows_reverse_traffic,
        check_manager_can_be_partitioned,
        check_clients_can_be_partitioned,
        check_link_faults_heal_independently,
        check_delay_increases_latency,
        check_partition_drops_in_flight_messages,
        check_jitter_preserves_order,
        check_packet_loss_is_applied_and_counted,
        check_duplication_is_applied_and_counted,
        check_reordering_is_applied_and_counted,
    ),
    "nodes": (
        check_acknowledged_writes_survive_kill,
        check_snapshot_replaces_earlier_records,
        check_compaction_preserves_records,
        check_wiped_node_starts_empty,
        check_kill_loses_volatile_state,
        check_timers_fire_once_when_due,
        check_kill_cancels_timers,
        check_pause_defers_input_and_preserves_state,
        check_paused_node_can_be_killed,
        check_terminate_stops_node,
        check_inapplicable_actions_are_skipped,
    ),
    "concurrency": (
        check_pending_admin_op_delays_no_other_fault,
        check_kill_during_restart_kills_new_process,
        check_simultaneous_equal_actions_apply_once,
    ),
    "clocks": (
        check_clock_bump_and_reset,
        check_clock_strobe_oscillates,
        check_timers_ignore_clock_bumps,
    ),
    "disks": (
        check_redundant_node_faults_are_skipped,
        check_slow_disk_delays_writes,
        check_power_failure_loses_only_unsynced_writes,
        check_torn_write_is_discarded,
        check_node_exits_on_full_disk,
        check_corrupt_record_prevents_start,
        check_corrupt_last_record_is_discarded,
    ),
    "runs": (
        check_timestamps_are_relative_and_monotonic,
        check_admin_op_blocks_next_action,
        check_unanswered_admin_op_times_out,
        check_info_retires_process,
        check_threads_are_assigned_round_robin,
        check_observations_are_recorded_in_order,
        check_role_with_highest_epoch_wins,
        check_view_has_latest_membership,
        check_final_states_and_logs_are_saved,
    ),
}

# Replacements for checks when the nodes are external programs, with any driver. None means that the
# check does not apply.
EXTERNAL_PROGRAM_OVERRIDES: Mapping[ConformanceCheck, ConformanceCheck | None] = {
    check_wiped_node_starts_empty: partial(check_wiped_node_starts_empty, "files", 1),
    check_final_states_and_logs_are_saved: partial(check_final_states_and_logs_are_saved, False),
    check_corrupt_record_prevents_start: None,  # A program's record format is unknown.
    check_corrupt_last_record_is_discarded: None,
    check_role_with_highest_epoch_wins: None,  # Roles are polled, and the latest response wins.
    check_view_has_latest_membership: None,  # Membership is not polled.
}
