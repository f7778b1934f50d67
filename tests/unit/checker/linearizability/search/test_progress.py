"""What a search says of how far it has come is true, whenever it is stopped."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.oracles import linearizability
from tests.support.oracles.linearizability import is_legal
from tests.support.seeds import Seeds
from weaklink.checker.linearizability.dispatch.portfolio import decide
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, columns, until
from weaklink.checker.linearizability.search.common import (
    MOST_HARD,
    Meter,
    Progress,
    Scan,
    finished,
)
from weaklink.checker.linearizability.search.depth_first import depth_first
from weaklink.checker.linearizability.search.frontier import frontier
from weaklink.checker.linearizability.search.native import depth_first as dive
from weaklink.checker.linearizability.search.native.beam import climb
from weaklink.checker.linearizability.search.native.tables import laid_out
from weaklink.checker.models.register import CasRegister


def finish(work: Any, slices: int) -> Any:
    """What a search returns, or None if it is closed after so many slices."""
    for _ in range(slices):
        try:
            next(work)
        except StopIteration as stop:
            return stop.value
    work.close()
    return None


def test_what_is_said_to_be_proved_has_an_order_and_an_order_proves_all(seeds: Seeds) -> None:
    ends = []
    for seed in seeds(100):
        rng = random.Random(f"progress/{seed}")
        history = linearizability.Dice(rng, CasRegister(), "cas-register").history(8)
        found = encode(history, CasRegister(), "key").tasks
        tasks = list(found[0]) if found else []
        returns = [t.ret for t in tasks if t.must]
        steps = laid_out(CasRegister(), columns(tasks))
        for search in (frontier, depth_first, None):
            progress = Progress()
            if search:
                end = finished(search(Scan(CasRegister(), tasks), progress))
            else:
                end = finished(climb(CasRegister(), steps, Meter(1 << 40), progress))
            ends.append(end is None)
            if end is None:
                assert progress.proved == max(returns, default=-1)
            else:
                assert progress.proved < end <= max(returns)
                assert is_legal(CasRegister(), until(tasks, progress.proved))
    assert 0.2 < sum(ends) / len(ends) < 0.8


def test_a_search_that_is_stopped_names_open_operations_of_unknown_outcome_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(dive, "BITS", 0)  # else there is nothing hard about it
    lost = [Task("cas", (i, i + 1), (i, i + 1), i, FOREVER, i) for i in range(6)]
    writes = [Task("write", i % 7, i % 7, 10 + i, 60 + i, 10 + i) for i in range(14)]
    reads = [Task("read", None, i % 7, 30 + i, 80 + i, 30 + i) for i in range(14)]
    progress = Progress()
    work = decide(CasRegister(), [*lost, *writes, *reads], Meter(1 << 40), progress)
    finish(work, 1 << 20)
    assert len(progress.hard) == MOST_HARD
    assert set(progress.hard[:6]) == set(range(6))
    assert set(progress.hard) <= {t.at for t in (*lost, *writes, *reads)}
