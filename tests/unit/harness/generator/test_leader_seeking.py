"""Which clients get the requests of a workload, when only some nodes serve them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import count
from random import Random

from tests.support.fakes.generator_runner import run_generator
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.generator.leader_seeking import seek_leader
from weaklink.harness.history.op import INVOKE, Op, fail, invoke, ok
from weaklink.harness.interfaces.service_check import ServiceReport

HOMES = ("n1", "n2", "n3") * 3
REPORT = ServiceReport(
    homes=HOMES, measured_refusals={"write": ["status-503"]}, server_counts={"write": 1, "read": 3}
)


def make_workload() -> gen.Generator:
    values = count()
    rng = Random(1)
    ops = gen.to_generator(lambda ctx: invoke(rng.choice(("read", "write")), next(values)))
    return gen.stagger(5 * MS, ops, Random(2))


def run(
    workload: gen.Generator, accepts_write: Callable[[Op], bool], latency: int = MS
) -> list[Op]:
    """Return the invocations of two seconds."""

    def respond(op: Op, rng: Random) -> Op:
        return ok(op) if op.f == "read" or accepts_write(op) else fail(op, "status-503")

    limited = gen.time_limit(2 * SECOND, gen.clients(workload))
    history = run_generator(limited, len(HOMES), latency=lambda rng: latency, respond=respond)
    return [op for op in history if op.type == INVOKE]


def measure_shares(requests: list[Op], f: str, since: int = 0) -> dict[str, float]:
    counts = Counter(REPORT.find_node(op) for op in requests if op.f == f and op.time >= since)
    return {node: counts[node] / counts.total() for node in HOMES}


def is_at_n2(op: Op) -> bool:
    return REPORT.find_node(op) == "n2"


def test_load_is_unchanged_if_all_nodes_serve() -> None:
    plain = run(make_workload(), lambda op: True)
    assert run(seek_leader(REPORT, HOMES, make_workload()), lambda op: True) == plain


def test_refusals_move_no_operation_that_all_nodes_served_in_the_baseline() -> None:
    report = ServiceReport(declared_refusals=("status-503",), server_counts={"write": 3})
    assert run(seek_leader(report, HOMES, make_workload()), is_at_n2) == run(
        make_workload(), is_at_n2
    )


def test_only_the_refused_operation_moves_and_none_is_lost_or_repeated() -> None:
    requests = run(seek_leader(REPORT, HOMES, make_workload()), is_at_n2)
    writes = measure_shares(requests, "write")
    assert writes["n2"] > 0.8
    assert min(writes.values()) > 0.04
    assert min(measure_shares(requests, "read").values()) > 0.2
    assert [op.value for op in requests] == list(range(len(requests)))


def test_requests_wait_for_the_clients_of_a_busy_leader() -> None:
    requests = run(seek_leader(REPORT, HOMES, make_workload()), is_at_n2, latency=50 * MS)
    assert measure_shares(requests, "write")["n2"] > 0.6


def test_second_leader_is_found_while_the_first_still_serves() -> None:
    def accepts_write(op: Op) -> bool:
        return is_at_n2(op) or (REPORT.find_node(op) == "n3" and op.time > SECOND)

    requests = run(seek_leader(REPORT, HOMES, make_workload()), accepts_write)
    writes = measure_shares(requests, "write", since=1300 * MS)
    assert min(writes["n2"], writes["n3"]) > 0.3


def test_leader_that_hangs_does_not_hold_up_the_other_clients() -> None:
    sent: list[Op] = []

    def remember(op: Op) -> Op:
        sent.append(op)
        return op

    def choose_latency(rng: Random) -> int:
        return 10 * SECOND if is_at_n2(sent[-1]) and sent[-1].time > SECOND else MS

    def respond(op: Op, rng: Random) -> Op:
        return ok(op) if op.f == "read" or is_at_n2(op) else fail(op, "status-503")

    workload = gen.map(remember, seek_leader(REPORT, HOMES, make_workload()))
    limited = gen.time_limit(2 * SECOND, gen.clients(workload))
    run_generator(limited, len(HOMES), latency=choose_latency, respond=respond)
    assert sum(1200 * MS < op.time < 1700 * MS for op in sent) > 70
