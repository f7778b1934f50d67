"""Tests for each generator combinator, based on the history that it produces."""

from __future__ import annotations

from collections import Counter
from itertools import count, pairwise
from random import Random

import pytest

from tests.support.fakes.generator_runner import get_invocations, respond_randomly, run_generator
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.generator.transforms import RetryAttempt, RetryGenerator
from weaklink.harness.history.op import INVOKE, NEMESIS, Op, fail, info, invoke, observation, ok
from weaklink.harness.interfaces.driver import NODE_LOST
from weaklink.harness.interfaces.service_check import RecoveryRule, ServiceReport
from weaklink.workloads.watcher import WorkloadWatcher

READ = invoke("read")
WRITE = invoke("write", 1)
CAS = invoke("cas", (1, 2))


def invoked_fs(history: list[Op]) -> list[str]:
    return [op.f for op in get_invocations(history)]


def invoke_times(history: list[Op]) -> list[int]:
    return [op.time for op in get_invocations(history)]


def numbered_ops(f: str):
    values = count()
    return lambda ctx: invoke(f, next(values))


# Conversion of values to generators


def test_op_is_emitted_once():
    assert invoked_fs(run_generator(READ)) == ["read"]


def test_list_emits_its_elements_in_order():
    assert invoked_fs(run_generator([READ, [WRITE, CAS], None, READ])) == [
        "read",
        "write",
        "cas",
        "read",
    ]


def test_function_is_called_until_none():
    remaining = iter([READ, WRITE, None])
    assert invoked_fs(run_generator(lambda ctx: next(remaining))) == ["read", "write"]


def test_function_may_return_a_source_that_is_exhausted_first():
    remaining = iter([[READ, READ], WRITE, None])
    assert invoked_fs(run_generator(lambda ctx: next(remaining))) == ["read", "read", "write"]


def test_infinite_iterator_is_consumed_lazily():
    consumed = []

    def ops():
        for i in count():
            consumed.append(i)
            yield invoke("write", i)

    history = run_generator(gen.limit(5, ops()))
    assert [op.value for op in get_invocations(history)] == [0, 1, 2, 3, 4]
    assert len(consumed) <= 6


def test_lift_rejects_a_non_generator():
    with pytest.raises(TypeError, match="not a generator"):
        gen.to_generator(5)
    with pytest.raises(TypeError, match="not a generator"):
        gen.to_generator("read")


def test_op_with_a_time_waits_for_it():
    history = run_generator([invoke("read", time=5 * SECOND)])
    assert invoke_times(history) == [5 * SECOND]


def test_op_that_names_a_busy_process_waits_for_it():
    history = run_generator([invoke("write", 1, process=1), invoke("write", 2, process=1)])
    assert [(op.process, op.time) for op in get_invocations(history)] == [(1, 0), (1, MS)]


def test_polling_a_generator_is_pure():
    rng = Random(5)
    generator = gen.stagger(
        MS, gen.mix([gen.repeat(READ), gen.repeat(WRITE), [CAS, CAS]], rng), Random(6)
    )
    ctx = gen.Context(0, 0b1111, 0b1111, (NEMESIS, 0, 1, 2))
    first = generator.op(ctx)
    assert first == generator.op(ctx)
    assert first is not None
    later = gen.Context(SECOND, 0b1111, 0b1111, (NEMESIS, 0, 1, 2), 1)
    assert first[1].op(later) == first[1].op(later)


# Transforming and selecting ops


def test_map_changes_every_op():
    history = run_generator(gen.map(lambda op: ok(op, 9), [READ, READ]).inner)
    assert invoked_fs(history) == ["read", "read"]
    doubled = gen.map(lambda op: Op(*[*_field_values(op)[:5], op.value * 2]), [WRITE, WRITE])
    assert [op.value for op in get_invocations(run_generator(doubled))] == [2, 2]


def _field_values(op: Op) -> list:
    return [getattr(op, name) for name in op.__struct_fields__]


def test_f_map_renames():
    assert invoked_fs(run_generator(gen.f_map({"read": "get"}, [READ, WRITE]))) == ["get", "write"]


def test_filter_drops_ops_that_do_not_match():
    assert invoked_fs(
        run_generator(gen.filter(lambda op: op.f != "read", [READ, WRITE, READ, CAS]))
    ) == [
        "write",
        "cas",
    ]


def test_mix_chooses_by_weight():
    rng = Random(1)
    source = gen.mix([gen.repeat(READ), gen.repeat(WRITE)], rng, [9, 1])
    counts = Counter(invoked_fs(run_generator(gen.limit(1000, source))))
    assert 850 < counts["read"] < 950


def test_mix_continues_with_the_remaining_generators():
    source = gen.mix([[READ], [WRITE, WRITE]], Random(1), [100, 1])
    assert sorted(invoked_fs(run_generator(source))) == ["read", "write", "write"]


def test_flip_flop_alternates_until_one_generator_is_exhausted():
    assert invoked_fs(run_generator(gen.flip_flop(gen.repeat(READ), [WRITE, CAS]))) == [
        "read",
        "write",
        "read",
        "cas",
        "read",
    ]


def test_any_does_not_poll_a_generator_before_its_wake_time():
    class DelayedGenerator:
        """A generator that reports a definite wake time, and then emits a write."""

        wants_events = False

        def __init__(self) -> None:
            self.polled_at: list[int] = []

        def op(self, ctx):
            self.polled_at.append(ctx.time)
            if ctx.time < SECOND:
                return gen.Pending(SECOND, True), self
            return gen.to_generator(WRITE).op(ctx)

        def update(self, ctx, event):
            return self

    delayed = DelayedGenerator()
    history = run_generator(
        gen.any(delayed, gen.limit(200, gen.stagger(10 * MS, gen.repeat(READ), Random(1))))
    )
    assert invoke_times([op for op in history if op.f == "write"]) == [SECOND]
    assert delayed.polled_at == [0, SECOND]


def test_any_is_fair_and_continues_with_the_remaining_generators():
    source = gen.any(gen.limit(300, gen.repeat(READ)), gen.limit(300, gen.repeat(WRITE)))
    order = invoked_fs(run_generator(source))
    assert Counter(order) == {"read": 300, "write": 300}
    assert 60 < order[:200].count("read") < 140


def test_clients_that_are_always_ready_do_not_starve_the_nemesis():
    faults = gen.nemesis(gen.cycle([gen.sleep(10 * MS), invoke("kill")]))
    source = gen.time_limit(SECOND, gen.any(gen.clients(gen.repeat(READ)), faults))
    assert invoked_fs(run_generator(source, latency=lambda rng: MS)).count("kill") > 80


def test_sleeping_nemesis_does_not_block_clients():
    source = gen.any(gen.clients([READ] * 9), gen.nemesis([gen.sleep(SECOND), invoke("kill")]))
    order = invoked_fs(run_generator(source))
    assert order == ["read"] * 9 + ["kill"]


# Counting and repeating


def test_limit_and_once_count_ops():
    assert invoked_fs(run_generator(gen.limit(3, gen.repeat(READ)))) == ["read"] * 3
    assert invoked_fs(run_generator(gen.once([READ, WRITE]))) == ["read"]
    assert invoked_fs(run_generator(gen.limit(0, READ))) == []


def test_repeat_emits_the_first_op_repeatedly():
    assert invoked_fs(run_generator(gen.repeat([READ, WRITE], 3))) == ["read"] * 3


def test_cycle_restarts_its_generator():
    assert invoked_fs(run_generator(gen.cycle([READ, WRITE], 2))) == ["read", "write"] * 2
    assert invoked_fs(run_generator(gen.limit(5, gen.cycle([READ, WRITE])))) == [
        "read",
        "write",
    ] * 2 + ["read"]
    assert (
        invoked_fs(run_generator(gen.cycle([])))
        == invoked_fs(run_generator(gen.cycle(READ, 0)))
        == []
    )


def test_process_limit_bounds_the_number_of_processes():
    source = gen.process_limit(7, gen.repeat(WRITE))
    history = run_generator(source, 3, respond=lambda op, rng: info(op, "timeout"))
    assert len({op.process for op in history}) == 7


def test_until_ok_stops_after_its_first_ok():
    completions = iter([fail, fail, ok])
    source = [gen.on_threads([0], gen.until_ok(gen.repeat(READ))), WRITE]
    history = run_generator(
        source, 1, respond=lambda op, rng: next(completions)(op, 1) if op.f == "read" else ok(op)
    )
    assert invoked_fs(history) == ["read", "read", "read", "write"]


def test_retry_repeats_each_op_until_ok_or_the_attempt_limit():
    attempts: Counter[object] = Counter()

    def respond(op: Op, rng: Random) -> Op:
        attempts[op.value] += 1
        return ok(op) if op.value < 2 and attempts[op.value] > op.value else fail(op, "busy")

    reads = [invoke("read", i) for i in range(4)]
    history = run_generator(gen.clients(gen.retry(reads, 3, 50 * MS)), respond=respond)
    assert attempts == {0: 1, 1: 2, 2: 3, 3: 3}
    retry_times = [op.time for op in get_invocations(history) if op.value == 3]
    assert all(b - a >= 50 * MS for a, b in pairwise(retry_times))


@pytest.mark.parametrize(("error", "attempts"), [("unavailable", 7), ("not-leader", 3)])
def test_retry_waits_only_for_a_node_that_does_not_answer(error, attempts):
    reads = gen.retry([invoke("read")], 3, 50 * MS, answer_timeout=4000 * MS)
    history = run_generator(gen.clients(reads), respond=lambda op, rng: fail(op, error))
    assert len(get_invocations(history)) == attempts


def test_retry_makes_only_first_attempts_at_a_lost_node():
    additional = RetryAttempt(0, 0, 2, invoke("read", node="n1"), first_sent=0)
    kept = (
        RetryAttempt(0, 1, 1, invoke("read", node="n1")),
        RetryAttempt(0, 2, 0, invoke("read", node="n2"), first_sent=0),
        RetryAttempt(0, 3, 0, invoke("txn"), first_sent=0),
    )
    reads = RetryGenerator(MS, (additional, *kept), answer_timeout=4000 * MS)
    assert reads.update(None, observation("state", NODE_LOST, node="n1")).queue == kept


# Time


def test_stoppable_ends_on_request_and_pending_ops_complete():
    completed: list[Op] = []

    def respond(op, rng):
        completed.append(op)
        return ok(op)

    source = [gen.stoppable(lambda: len(completed) >= 5, gen.clients(gen.repeat(READ))), CAS]
    history = run_generator(source, respond=respond)
    assert 6 <= len(completed) <= 9
    reads = [op.type for op in history if op.f == "read"]
    assert reads.count("invoke") == reads.count("ok") >= 5


def test_time_limit_expires_while_the_inner_generator_sleeps():
    delayed = [gen.sleep(2 * SECOND), READ, gen.sleep(9 * SECOND), WRITE]
    assert invoke_times(run_generator([gen.time_limit(5 * SECOND, delayed), CAS])) == [
        2 * SECOND,
        5 * SECOND,
    ]


def test_delay_spaces_ops_evenly():
    assert invoke_times(run_generator(gen.delay(10 * MS, [READ] * 4))) == [
        0,
        10 * MS,
        20 * MS,
        30 * MS,
    ]


def test_stagger_keeps_its_rate_over_all_threads():
    for concurrency in (1, 4, 20):
        source = gen.time_limit(
            10 * SECOND, gen.stagger(10 * MS, gen.repeat(READ), Random(concurrency))
        )
        assert 900 < len(invoked_fs(run_generator(source, concurrency))) < 1100


def test_stagger_keeps_its_rate_when_ops_are_slightly_late():
    source = gen.clients(gen.stagger(10 * MS, gen.repeat(READ), Random(3)))
    history = run_generator(gen.time_limit(10 * SECOND, source), 1, latency=lambda rng: 7 * MS)
    # Ops are 10 ms apart on average, so the only thread is often busy when one is due.
    assert 960 < len(invoke_times(history)) < 1040


def test_stagger_does_not_burst_after_a_stall():
    stall = iter([0, 2 * SECOND] + [0] * 10_000)
    source = gen.time_limit(
        4 * SECOND, gen.clients(gen.stagger(10 * MS, gen.repeat(READ), Random(2)))
    )
    history = run_generator(source, 1, latency=lambda rng: next(stall) + 1)
    after = [t for t in invoke_times(history) if 2 * SECOND <= t < 2 * SECOND + 100 * MS]
    assert len(after) < 25


def test_until_waits_for_an_absolute_time():
    assert invoke_times(run_generator([gen.sleep(SECOND), gen.until(3 * SECOND), READ])) == [
        3 * SECOND
    ]


def test_cycle_times_alternates_generators_on_a_schedule():
    source = gen.cycle_times(
        SECOND, gen.delay(300 * MS, gen.repeat(READ)), 500 * MS, gen.delay(MS, gen.repeat(WRITE))
    )
    history = run_generator(gen.time_limit(3 * SECOND, source), 1)
    for op in get_invocations(history):
        assert op.f == ("read" if op.time % (1500 * MS) < SECOND else "write")
    assert {"read", "write"} == set(invoked_fs(history))


# Order


def test_phase_starts_after_the_previous_phase_completes():
    history = run_generator(
        gen.phases([READ] * 5, [WRITE] * 5, CAS), latency=lambda rng: rng.randrange(9) + 1
    )
    ends = {f: max(op.time for op in history if op.f == f) for f in ("read", "write")}
    starts = {f: min(op.time for op in history if op.f == f) for f in ("write", "cas")}
    assert ends["read"] <= starts["write"] and ends["write"] <= starts["cas"]


def test_concat_does_not_wait_for_pending_ops():
    history = run_generator(gen.clients(gen.concat(READ, WRITE)))
    assert [op.type for op in history[:2]] == [INVOKE, INVOKE]


def test_then_starts_the_second_after_the_first_completes():
    history = run_generator(gen.then(READ, WRITE))
    assert [op.f for op in history] == ["read", "read", "write", "write"]


def test_sleep_between_phases_counts_from_the_end_of_the_first():
    assert invoke_times(run_generator(gen.phases(READ, gen.sleep(SECOND), WRITE))) == [
        0,
        MS + SECOND,
    ]


# Threads


def test_client_and_nemesis_ops_go_to_their_own_threads():
    source = gen.any(gen.clients([READ] * 5), gen.nemesis([invoke("kill")] * 2))
    for op in get_invocations(run_generator(source)):
        assert (op.f == "kill") == (op.process == NEMESIS)


def test_nemesis_invocation_and_completion_are_both_info():
    assert [op.type for op in run_generator(gen.nemesis(invoke("kill")))] == ["info", "info"]


def test_on_threads_uses_only_the_given_threads():
    history = run_generator(gen.on_threads([1, 3], gen.limit(9, gen.repeat(READ))), 5)
    assert {op.process for op in history} == {1, 3}


def test_on_threads_ends_if_the_threads_do_not_exist():
    assert run_generator(gen.on_threads([7], gen.repeat(READ)), 2) == []


def test_each_thread_and_each_process_get_their_own_copy():
    source = gen.clients(gen.each_thread([WRITE, WRITE]))
    assert Counter(op.process for op in get_invocations(run_generator(source))) == {
        0: 2,
        1: 2,
        2: 2,
    }
    times_out = [True, True, False, False, False, False]
    history = run_generator(
        gen.clients(gen.each_process([WRITE, READ])),
        1,
        respond=lambda op, rng: info(op, "timeout") if times_out.pop(0) else ok(op),
    )
    assert [(op.process, op.f) for op in get_invocations(history)] == [
        (0, "write"),
        (1, "write"),
        (2, "write"),
        (2, "read"),
    ]


def watch_recovery() -> WorkloadWatcher:
    return WorkloadWatcher(ServiceReport(RecoveryRule.REPETITION), ("read", "write"))


@pytest.mark.parametrize(
    ("recovers_at", "expected_end"), [(3 * SECOND, 3 * SECOND), (99 * SECOND, 12 * SECOND)]
)
def test_clients_continue_after_faults_until_every_f_succeeds(
    recovers_at: int, expected_end: int
) -> None:
    def respond(op: Op, rng: Random) -> Op:
        leader = "n1" if op.time < SECOND else "n2"  # The serving node changes.
        is_unavailable = op.f == "write" and SECOND <= op.time < recovers_at
        return fail(op, "unavailable") if is_unavailable else ok(op, 1, node=leader)

    ops = gen.delay(10 * MS, gen.mix([gen.repeat(READ), gen.repeat(WRITE)], Random(1)))
    faults = [gen.sleep(SECOND), Op(-1, -1, NEMESIS, "info", "kill"), gen.until(2 * SECOND)]
    history = run_generator(
        gen.until_recovered(ops, faults, 10 * SECOND, watch_recovery()), respond=respond
    )
    assert abs(history[-1].time - expected_end) <= 100 * MS


@pytest.mark.parametrize(("serves_at_s", "fault_at_s"), [(0, 2), (0.5, 2), (4, 6), (99, 8)])
def test_fault_schedule_starts_when_the_system_serves(serves_at_s: float, fault_at_s: int) -> None:
    def respond(op: Op, rng: Random) -> Op:
        return ok(op, 1) if op.time >= serves_at_s * SECOND else fail(op, "unavailable")

    faults = [gen.sleep(2 * SECOND), Op(-1, -1, NEMESIS, "info", "kill"), gen.until(3 * SECOND)]
    ops = gen.delay(20 * MS, gen.repeat(READ))
    generator = gen.until_recovered(
        ops, faults, SECOND, watch_recovery(), startup_timeout=6 * SECOND
    )
    history = run_generator(generator, respond=respond)
    kill = next(op for op in history if op.f == "kill")
    assert 0 <= kill.time - fault_at_s * SECOND < 100 * MS
    assert history[-1].time >= kill.time + 900 * MS


@pytest.mark.parametrize(
    ("fails_from_ms", "fails_until_ms", "end_ms"),
    [
        pytest.param(500, 1500, 2000, id="earlier-failures"),
        pytest.param(0, 99_000, 2000, id="never-served"),
        pytest.param(1900, 3000, 3000, id="resumes"),
        pytest.param(1900, 99_000, 7000, id="stops"),
    ],
)
def test_time_limit_is_extended_only_while_the_last_requests_fail(
    fails_from_ms: int, fails_until_ms: int, end_ms: int
) -> None:
    def respond(op: Op, rng: Random) -> Op:
        is_unavailable = op.f == "write" and fails_from_ms * MS <= op.time < fails_until_ms * MS
        return fail(op, "unavailable") if is_unavailable else ok(op, 1)

    ops = gen.clients(gen.delay(10 * MS, gen.cycle([READ, WRITE])))
    generator = gen.until_recovered(ops, gen.until(2 * SECOND), 5 * SECOND, watch_recovery())
    history = run_generator(generator, respond=respond)
    assert abs(history[-1].time - end_ms * MS) <= 100 * MS


def test_idle_client_does_not_prolong_recovery() -> None:
    def respond(op: Op, rng: Random) -> Op:  # After 1 s, n1 serves all clients.
        return ok(op, 1, node=f"n{op.process}" if op.time < SECOND else "n1")

    reads = gen.delay(10 * MS, gen.repeat(READ))
    ops = gen.concat(gen.time_limit(2 * SECOND, reads), gen.on_threads([1], reads))
    faults = [gen.sleep(SECOND), Op(-1, -1, NEMESIS, "info", "kill"), gen.until(2 * SECOND)]
    history = run_generator(
        gen.until_recovered(ops, faults, 10 * SECOND, watch_recovery()), respond=respond
    )
    assert 1900 * MS < history[-1].time < 3 * SECOND


def test_reserve_partitions_the_threads():
    source = gen.time_limit(
        SECOND, gen.reserve(1, gen.repeat(READ), 2, gen.repeat(WRITE), gen.repeat(CAS))
    )
    by_f: dict[str, set] = {}
    for op in run_generator(gen.clients(source), 5, max_events=50_000):
        by_f.setdefault(op.f, set()).add(op.process)
    assert by_f == {"read": {0}, "write": {1, 2}, "cas": {3, 4}}


def test_slow_rate_still_uses_all_threads():
    history = run_generator(gen.clients(gen.delay(SECOND, [READ] * 40)), 10)
    assert {op.process for op in history} == set(range(10))


# Independent keys


def test_sequential_keys_come_one_after_another():
    history = run_generator(gen.sequential(["x", "y"], lambda key: [READ, WRITE]))
    assert [(op.key, op.f) for op in get_invocations(history)] == [
        ("x", "read"),
        ("x", "write"),
        ("y", "read"),
        ("y", "write"),
    ]


def test_concurrent_keys_have_groups_of_threads():
    source = gen.clients(gen.concurrent(2, range(6), lambda key: [READ] * 8))
    history = get_invocations(run_generator(source, 4, latency=lambda rng: rng.randrange(1, 9)))
    assert Counter(op.key for op in history) == dict.fromkeys(range(6), 8)
    for key in range(6):
        groups = {op.process // 2 for op in history if op.key == key}
        assert len(groups) == 1


def test_concurrent_keys_may_be_infinite_and_see_only_their_own_ops():
    attempts: Counter[object] = Counter()

    def respond(op: Op, rng: Random) -> Op:
        attempts[op.key] += 1
        return ok(op) if attempts[op.key] % 3 == 0 else fail(op, "busy")

    source = gen.concurrent(1, count(), lambda key: gen.until_ok(gen.repeat(READ)))
    history = run_generator(gen.limit(60, gen.clients(source)), 2, respond=respond)
    by_key = Counter(op.key for op in get_invocations(history))
    assert all(n == 3 for key, n in by_key.items() if key < 15)


# Tracing and validation


def test_trace_logs_events_and_exhaustion():
    messages: list[str] = []
    run_generator(gen.trace("clients", [READ], messages.append))
    assert any("receives" in line for line in messages) and messages[-1].endswith("ends")


def test_log_message_is_reported_but_not_recorded():
    from weaklink.harness.generator.interpreter import Interpreter

    messages: list[str] = []
    history: list[Op] = []
    Interpreter([gen.log("begin"), READ], 1, history.append, log=messages.append).start(0)
    assert messages == ["begin"] and [op.f for op in history] == ["read"]


def test_validate_rejects_an_op_for_an_unavailable_process():
    misassigned = gen.map(lambda op: Op(op.index, op.time, 77, op.type, op.f), READ)
    with pytest.raises(AssertionError, match="no thread runs process 77"):
        run_generator(gen.validate(misassigned))


def test_generator_continues_after_any_completion_type():
    history = run_generator(
        gen.clients(gen.limit(200, numbered_ops("write"))), 4, respond=respond_randomly
    )
    assert len(get_invocations(history)) == 200
