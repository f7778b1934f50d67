"""Tests for the Raft store under random kills, pauses, partitions and packet faults."""

from __future__ import annotations

import pytest

from tests.support.oracles.register_log_replay import find_log_mismatches
from tests.support.random_faults import StressRun, register_op_factory, run_stress_test
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, check
from weaklink.checker.interface import Verdict
from weaklink.harness.base.durations import SECOND
from weaklink.harness.build.components import build_system
from weaklink.harness.interfaces.driver import SystemSpec

CLUSTER_SIZES = (3, 3, 5, 4, 2, 1)


def run_raft(seed: int) -> StressRun:
    return run_stress_test(
        "raft",
        seed,
        nodes=CLUSTER_SIZES[seed % len(CLUSTER_SIZES)],
        make_op=register_op_factory(),
        final_keys=(0, 1, 2),
        recovery=2 * SECOND,
    )


def test_raft_is_correct_under_random_faults(seeds: Seeds) -> None:
    for seed in seeds(len(CLUSTER_SIZES)):
        run = run_raft(seed)
        assert run.result.violation is None
        assert find_log_mismatches(run.history, run.dumps[0], fresh_reads=True) == []
        assert check(run.history, CasRegisterModel()).verdict == Verdict.VALID
        assert len(run.dumps) == CLUSTER_SIZES[seed % len(CLUSTER_SIZES)]
        assert len({dump.digest for dump in run.dumps}) == 1
        assert all(dump.log == run.dumps[0].log for dump in run.dumps)
        assert run.recovery_time < 1 * SECOND


@pytest.mark.slow
def test_same_seed_gives_the_same_history() -> None:
    first = run_raft(3)
    second = run_raft(3)
    other = run_raft(9)
    assert first.history == second.history
    assert first.history != other.history


def test_run_covers_every_operation_and_reads_from_every_node() -> None:
    run = run_raft(1)
    outcomes = {(op.f, op.type) for op in run.client_ops}
    assert {("read", "ok"), ("write", "ok"), ("cas", "ok"), ("cas", "fail")} <= outcomes
    readers = {op.node for op in run.client_ops if (op.f, op.type) == ("read", "ok")}
    assert readers == {"n1", "n2", "n3"}


@pytest.mark.slow
def test_cluster_is_available_with_two_of_five_nodes_down() -> None:
    from weaklink.nemesis.actions import KillNode

    run = run_stress_test(
        "raft",
        1,
        nodes=5,
        make_op=register_op_factory(pin_probability=0),
        fault_duration=4 * SECOND,
        fault_interval=1 * SECOND,
        recovery=1 * SECOND,
        kinds=[lambda view, rng: [KillNode(n) for n in ("n1", "n2") if n in view.up]],
    )
    late = [op for op in run.client_ops if 2 * SECOND < op.time < 4 * SECOND]
    assert sum(op.type == "ok" for op in late) > 50
    assert run.result.violation is None


def test_invalid_options_are_rejected() -> None:
    from weaklink.harness.base.errors import UserError

    with pytest.raises(UserError, match="not a duration"):
        build_system(SystemSpec("raft", 3, {"timeout": "5 parsecs"}))
    with pytest.raises(UserError, match="speed"):
        build_system(SystemSpec("raft", 3, {"speed": 1}))
