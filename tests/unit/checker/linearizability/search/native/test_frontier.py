"""The compiled search says what its slow twin says, also where it is stopped, grows and is wide."""

from __future__ import annotations

import random
from collections import Counter
from typing import Any

import numpy as np
import pytest

from tests.support.oracles.agreement import climbed
from tests.support.seeds import Seeds
from weaklink.checker.base import jit
from weaklink.checker.linearizability.dispatch.portfolio import now
from weaklink.checker.linearizability.encode.operations import FOREVER, Task, columns
from weaklink.checker.linearizability.search.common import Progress, Scan, finished
from weaklink.checker.linearizability.search.frontier import frontier
from weaklink.checker.linearizability.search.native import beam, frontier as walking
from weaklink.checker.linearizability.search.native.beam import partitions, project
from weaklink.checker.linearizability.search.native.frontier import (
    ALL,
    CUT,
    DEAD,
    DONE,
    JOIN,
    SLICE,
    STOPPED,
    Walk,
)
from weaklink.checker.linearizability.search.native.tables import Steps, laid_out
from weaklink.checker.models.base import UNKNOWN, Model
from weaklink.checker.models.register import CasRegister


def register(
    rng: random.Random, count: int, clients: int, *, unknown: float = 0.0, wrong: float = 0.0
) -> list[Task]:
    """Reads, writes and compare-and-sets of the values 0 to 3, each at some moment of its time; a
    share of the reads, `wrong`, tells what was there before."""
    free = [0.0] * clients
    spans = []
    for _ in range(count):
        client = min(range(clients), key=free.__getitem__)
        call = free[client] + rng.random() / 10
        free[client] = call + rng.expovariate(1.0)
        spans.append((rng.uniform(call, free[client]), call, free[client]))
    state: Any = None
    before: Any = None
    told = []
    for _, call, ret in sorted(spans):
        f = rng.choice(("read", "write", "cas"))
        asked: Any = None
        result = before if rng.random() < wrong else state
        if f == "cas":
            old = state if rng.random() < 0.5 else rng.randrange(4)
            asked = result = (old, rng.randrange(4))
            f = f if asked[0] == state else "refused"
            result = UNKNOWN if f == "refused" else asked
        elif f == "write":
            asked = result = rng.randrange(4)
        if f in ("cas", "write"):
            before, state = state, asked[1] if f == "cas" else asked
            if rng.random() < unknown:
                ret, result = float("inf"), UNKNOWN
        told.append((call, ret, f, asked, result))
    told.sort(key=lambda one: one[0])
    events = sorted(time for one in told for time in one[:2] if time != float("inf"))
    rank = {time: place for place, time in enumerate(events)}
    return [
        Task(f, asked, result, rank[call], rank.get(ret, FOREVER), at)
        for at, (call, ret, f, asked, result) in enumerate(told)
    ]


def twin(tasks: list[Task]) -> int:
    """The step at which the search in Python ends; -1 for an order."""
    scan = Scan(CasRegister(), tasks)
    end = finished(frontier(scan, Progress()))
    return -1 if end is None else [scan.ends(k) for k in range(len(scan.returns))].index(end)


def steps_of(tasks: list[Task], model: Model | None = None) -> Steps:
    steps = laid_out(model or CasRegister(), columns(tasks))
    assert steps is not None
    return steps


def compiled(tasks: list[Task], limit: int) -> int:
    """The same of the kernel, stopped after every so many configurations."""
    walk = Walk(steps_of(tasks).key)
    while True:
        end = walk.run(limit, walk.last, ALL, CUT, 1 << 40)
        if end != STOPPED:
            assert not walk.loss
            return -1 if end == DONE else walk.step - 1


def test_kernel_ends_where_its_twin_ends(seeds: Seeds) -> None:
    ends = []
    for seed in seeds(30):
        rng = random.Random(f"kernel/{seed}")
        clients, unknown = rng.choice((3, 8, 14)), rng.choice((0.0, 0.05))
        wrong = rng.choice((0.0, 0.4, 0.4))
        tasks = register(rng, 60 if unknown else 120, clients, unknown=unknown, wrong=wrong)
        ends.append(twin(tasks))
        assert compiled(tasks, 3 if seed % 2 else SLICE) == ends[-1]
    assert 0.2 < sum(end >= 0 for end in ends) / len(ends) < 0.8


def test_a_narrow_climb_finds_only_orders_that_there_are(seeds: Seeds) -> None:
    found = 0
    for seed in seeds(30):
        rng = random.Random(f"beam/{seed}")
        tasks = register(rng, 120, 10, wrong=rng.choice((0.0, 0.1)))
        walk = Walk(steps_of(tasks).key)
        end = walk.run(1 << 40, walk.last, 2, CUT, 1 << 40)
        found += end == DONE
        assert (end == DEAD and walk.loss) or (end == DONE) == (twin(tasks) < 0)
    assert found > seeds.cases / 12


def test_marks_remembered_on_the_way_are_those_of_a_walk_that_stops_there(seeds: Seeds) -> None:
    """Also where it is stopped in the midst of steps."""
    compared = lossy = 0
    for seed in seeds(40):
        rng = random.Random(f"marks/{seed}")
        tasks = register(rng, 120, rng.choice((5, 10)), unknown=rng.choice((0.0, 0.05)))
        key = steps_of(tasks).key
        most, every = rng.choice((1, 8)), rng.choice((3, 16))
        walk, other = Walk(key), Walk(key)
        while walk.run(7, walk.last, most, CUT, 1 << 40, every) == STOPPED:
            pass
        for mark in walk.marks():
            assert mark.k % every == 0
            assert other.run(1 << 40, mark.k, most, CUT, 1 << 40) == DONE
            again = other.mark()
            assert (again.k, again.loss) == (mark.k, mark.loss)
            assert np.array_equal(again.rows[:, :-1], mark.rows[:, :-1])
            compared += 1
            lossy += mark.loss
    assert compared > 7 * seeds.cases and seeds.cases / 2 < lossy < compared


def test_a_walk_that_begins_anew_at_each_mark_ends_where_its_twin_ends(seeds: Seeds) -> None:
    """Where all rows are kept: a walk that cuts may keep others of the same worth than before."""
    ends = []
    for seed in seeds(30):
        rng = random.Random(f"anew/{seed}")
        clients, unknown = rng.choice((3, 8)), rng.choice((0.0, 0.05))
        tasks = register(rng, 60, clients, unknown=unknown, wrong=rng.choice((0.0, 0.4)))
        walk, every = Walk(steps_of(tasks).key), rng.choice((1, 3, 16))
        end = DONE
        while end == DONE and walk.step < walk.last:
            walk.begin(walk.mark())
            until = min(walk.step + every, walk.last)
            end = walk.run(1 << 40, until, ALL, CUT, 1 << 40)
        ends.append(-1 if end == DONE else walk.step - 1)
        assert ends[-1] == twin(tasks)
    assert 0.2 < sum(end >= 0 for end in ends) / len(ends) < 0.8


def test_a_window_that_joins_dies_only_where_there_is_no_order(seeds: Seeds) -> None:
    dead = late = 0
    for seed in seeds(60):
        rng = random.Random(f"window/{seed}")
        unknown = rng.choice((0.0, 0.05))
        tasks = register(rng, 60, rng.choice((3, 8)), unknown=unknown, wrong=rng.choice((0.0, 0.2)))
        end = twin(tasks)
        walk = Walk(steps_of(tasks).key)
        for k in rng.sample(range(walk.last), 6):
            walk.begin(walk.window(k))
            if walk.run(1 << 40, walk.last, rng.choice((0, 1, 4, 1000)), JOIN, 1 << 40) == DEAD:
                assert 0 <= end < walk.step
                dead += 1
                late += k > 0
    assert dead > seeds.cases / 3 and late > seeds.cases / 6


def test_windows_of_models_with_fewer_states_die_only_where_there_is_no_order(
    seeds: Seeds,
) -> None:
    dead = 0
    for seed in seeds(30):
        rng = random.Random(f"project/{seed}")
        clients, wrong = rng.choice((3, 8, 12)), rng.choice((0.0, 0.0, 0.2))
        tasks = register(rng, 60, clients, unknown=rng.choice((0.0, 0.05)), wrong=wrong)
        end = twin(tasks)
        key = steps_of(tasks).key
        for apart in (1, 2):
            for blocks in partitions(len(key.next), apart):
                made = project(key, blocks)
                assert made is not None
                walk, steps = made
                for k in (0, rng.randrange(walk.last + 1)):
                    walk.begin(walk.window(k))
                    way = rng.choice((0, 1, 8, 1000)), JOIN, 1 << 40
                    if walk.run(1 << 40, walk.last, *way) == DEAD:
                        assert 0 <= end <= steps[walk.step - 1]
                        dead += 1
    assert dead > seeds.cases / 3


class Wheel(Model):
    """Three states in a circle; `turn` goes to the next one."""

    def initial(self) -> int:
        return 0

    def step(self, state: int, f: str, value: Any, result: Any) -> int:
        return (state + 1) % 3


def test_an_operation_that_leads_from_one_block_to_two_leaves_no_easier_model() -> None:
    key = steps_of([Task("turn", None, None, 2 * i, 2 * i + 1, i) for i in range(4)], Wheel()).key
    assert [project(key, blocks) for blocks in partitions(3, 1)] == [None, None, None]
    assert project(key, np.arange(3, dtype=np.int32)) is not None


def test_a_climb_says_what_the_twin_says(monkeypatch: pytest.MonkeyPatch, seeds: Seeds) -> None:
    """With marks so near and frontiers so narrow that all of it is needed."""
    for name, small in (("BASE", 1), ("EVERY", 4), ("MOST_MARKS", 4), ("SHORT", 2)):
        monkeypatch.setattr(beam, name, small)
    ends = []
    for seed in seeds(40):
        rng = random.Random(f"climb/{seed}")
        clients, unknown = rng.choice((3, 8, 14)), rng.choice((0.0, 0.05))
        wrong = rng.choice((0.0, 0.4, 0.6))
        tasks = register(rng, 60 if unknown else 120, clients, unknown=unknown, wrong=wrong)
        ends.append(twin(tasks))
        steps = steps_of(tasks)
        found = climbed(CasRegister(), steps)
        assert found.valid == (ends[-1] < 0)
        if not found.valid:
            first = steps.ends(ends[-1])
            assert found.end == first if found.shortest else found.end >= first
    assert 0.2 < sum(end >= 0 for end in ends) / len(ends) < 0.8


def test_a_model_made_of_another_is_not_relaxed_as_that_one() -> None:
    class Adds(CasRegister):
        """A register with one more operation."""

        fs = CasRegister.fs | {"add"}

    assert Adds().relaxed([("add", 1, 1)]) is None


def test_kernel_grows_when_it_has_no_room(monkeypatch: pytest.MonkeyPatch, seeds: Seeds) -> None:
    monkeypatch.setattr(walking, "FIRST_ROOM", 2)
    for seed in seeds(10):
        rng = random.Random(f"room/{seed}")
        tasks = register(rng, 120, 10, wrong=rng.choice((0.0, 0.1)))
        assert compiled(tasks, SLICE) == twin(tasks)


def test_kernel_takes_more_than_64_open_tasks() -> None:
    writes = [Task("write", i % 3, i % 3, i, 400 + i, i) for i in range(150)]
    seen = [Task("read", None, v, 200 + i, 600 + i, 150 + i) for i, v in enumerate((0, 1, 2, 0))]
    late = [Task("read", None, 1, 700, 701, 154)]
    wrong = [Task("read", None, 9, 702, 703, 155)]
    for tasks in (writes + seen + late, writes + seen + late + wrong):
        assert compiled(tasks, SLICE) == twin(tasks)


def test_hard_history_is_left_to_the_kernel_and_decided(monkeypatch: pytest.MonkeyPatch) -> None:
    """Also on a machine where nothing was ever compiled, and long before Python has been at it for
    as long as compiling takes."""
    for name, value in {"MODE": "", "_work": Counter(), "_in_use": set()}.items():
        monkeypatch.setattr(jit, name, value)
    monkeypatch.setattr(jit, "_is_on_disk", lambda _: False)
    tasks = register(random.Random(3), 2_000, 30)
    found, slices = now(CasRegister(), tasks, 2_000)
    assert found is not None and found.algorithm == "frontier kernel"
    assert found.valid and slices < 300
