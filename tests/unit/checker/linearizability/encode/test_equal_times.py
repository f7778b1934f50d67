"""Equal times: what a process did keeps its order, and nobody is accused by a coarse clock."""

from __future__ import annotations

import random

from msgspec.structs import replace

from tests.support.oracles import linearizability
from tests.support.oracles.agreement import judge
from tests.support.seeds import Seeds
from weaklink import MODELS, CasRegister, check
from weaklink.harness.history.history import History
from weaklink.harness.history.op import INVOKE, OK, Op


def did(*lines: tuple[int, int, str, str, int | None]) -> History:
    """Time, process, type, f and value of each line."""
    return History([Op(i, *line) for i, line in enumerate(lines)])


def test_a_process_reads_what_it_wrote_at_the_time_at_which_it_reads() -> None:
    wrote = [(1, 0, INVOKE, "write", 1), (5, 0, OK, "write", 1), (5, 0, INVOKE, "read", None)]
    assert check(did(*wrote, (9, 0, OK, "read", 1)), CasRegister()).verdict == "valid"
    assert check(did(*wrote, (9, 0, OK, "read", None)), CasRegister()).verdict == "invalid"


def test_another_process_may_read_what_was_there_before() -> None:
    wrote = [(1, 0, INVOKE, "write", 1), (5, 0, OK, "write", 1), (5, 1, INVOKE, "read", None)]
    assert check(did(*wrote, (9, 1, OK, "read", None)), CasRegister()).verdict == "valid"


def test_keys_judged_by_themselves_know_more_of_equal_times() -> None:
    """Both processes go on at 5: as one object only the first keeps its order there."""
    x, y = {"key": "x"}, {"key": "y"}
    lines = [
        Op(0, 3, 1, INVOKE, "write", 1, **x), Op(1, 4, 0, INVOKE, "write", 2, **y),
        Op(2, 5, 0, OK, "write", 2, **y), Op(3, 5, 1, OK, "write", 1, **x),
        Op(4, 5, 0, INVOKE, "read", None, **x), Op(5, 5, 1, INVOKE, "read", None, **x),
        Op(6, 11, 1, OK, "read", None, **x),
    ]  # fmt: skip
    assert check(History(lines), MODELS["multi-register"]()).verdict == "invalid"
    assert judge(MODELS["multi-register"](), History(lines)).wrong is None


def test_no_coarse_clock_makes_a_right_history_wrong(seeds: Seeds) -> None:
    """Whatever the order of the lines within a tick."""
    coarser = 0
    for seed in seeds(1000):
        rng = random.Random(f"coarse/{seed}")
        fine = linearizability.Dice(rng, CasRegister(), "cas-register").history()
        if not linearizability.is_linearizable(CasRegister(), fine):
            continue
        tick = rng.choice((2, 4, 8))
        coarse = History([replace(op, time=op.time // tick) for op in fine.ops])
        coarser += len({op.time for op in coarse.ops}) < len({op.time for op in fine.ops})
        assert check(coarse, CasRegister(), explain=False).verdict == "valid", coarse.ops
    assert coarser > seeds.cases / 6
