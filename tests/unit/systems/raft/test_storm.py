"""The register store in storms: kills, pauses, cuts, loss, doubles and reordering at random."""

from __future__ import annotations

import pytest

from tests.support.oracles.log_positions import complaints
from tests.support.random_faults import Run, register_op, run_storm
from tests.support.seeds import Seeds
from weaklink import CasRegister, check
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.runner.components import build_system

NODES = (3, 3, 5, 4, 2, 1)


def storm(seed: int) -> Run:
    return run_storm(
        "raft",
        seed,
        nodes=NODES[seed % len(NODES)],
        make=register_op(),
        final_keys=(0, 1, 2),
        recovery=2 * SECOND,
    )


def test_storm_breaks_no_promise(seeds: Seeds) -> None:
    for seed in seeds(18):
        run = storm(seed)
        assert run.ending.violation is None
        assert complaints(run.history, run.dumps[0], fresh_reads=True) == []
        assert check(run.history, CasRegister()).verdict == Verdict.VALID
        assert len(run.dumps) == NODES[seed % len(NODES)]
        assert len({dump.digest for dump in run.dumps}) == 1
        assert all(dump.log == run.dumps[0].log for dump in run.dumps)
        assert run.recovery < 1 * SECOND


def test_same_seed_is_the_same_run() -> None:
    first, second, other = storm(3), storm(3), storm(9)
    assert first.history == second.history
    assert first.history != other.history


def test_every_operation_of_a_storm_does_something() -> None:
    run = storm(1)
    done = {(op.f, op.type) for op in run.client_ops}
    assert {("read", "ok"), ("write", "ok"), ("cas", "ok"), ("cas", "fail")} <= done
    readers = {op.node for op in run.client_ops if (op.f, op.type) == ("read", "ok")}
    assert readers == {"n1", "n2", "n3"}


def test_even_two_nodes_of_five_down_leave_it_available() -> None:
    from weaklink.harness.contracts.nemesis import Kill

    run = run_storm(
        "raft",
        1,
        nodes=5,
        make=register_op(pin=0),
        lasts=4 * SECOND,
        every=1 * SECOND,
        recovery=1 * SECOND,
        kinds=[lambda view, rng: [Kill(n) for n in ("n1", "n2") if n in view.up]],
    )
    late = [op for op in run.client_ops if 2 * SECOND < op.time < 4 * SECOND]
    assert sum(op.type == "ok" for op in late) > 50
    assert run.ending.violation is None


def test_bad_options_are_refused() -> None:
    from weaklink.harness.base.errors import UserError

    with pytest.raises(UserError, match="not a duration"):
        build_system(SystemSpec("raft", 3, {"timeout": "5 parsecs"}))
    with pytest.raises(UserError, match="speed"):
        build_system(SystemSpec("raft", 3, {"speed": 1}))
