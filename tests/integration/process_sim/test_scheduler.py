"""Choices are numbers that are kept, can be given again, and find races by PCT."""

from __future__ import annotations

import heapq
import json
import os
import sys
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from weaklink.harness.base.durations import US
from weaklink.harness.base.errors import PlanError
from weaklink.harness.drivers.process_sim.scheduler import ROUND, Schedule
from weaklink.harness.drivers.process_sim.simulator import World
from weaklink.harness.fuzz.shrinker import CHOICES, with_fewer_choices
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions

ACTORS, STEPS = 3, 4  # of each
# Races, as the pairs of steps that have to come in this order. No other order has them.
RACES = {
    1: [((1, 3), (0, 0))],
    2: [((0, 1), (1, 0)), ((1, 3), (0, 2))],
    3: [((0, 0), (1, 0)), ((1, 1), (0, 1)), ((0, 3), (1, 2))],
}


def orders(seed: int, depth: int, rounds: int) -> tuple[list[list[tuple[int, int]]], list[str]]:
    """In which order some actors took their steps in each round, and the schedule's notes."""
    now = 0
    schedule = Schedule(seed, lambda: now, depth)
    schedule.begin(0)
    found = []
    for number in range(rounds):
        now, order = number * ROUND, []
        # A step is counted in the round in which the actors began, however long they are held.
        due = [(schedule.step(it, str) + it * US, it, 0) for it in range(ACTORS)]
        heapq.heapify(due)
        while due:
            at, actor, step = heapq.heappop(due)
            order.append((actor, step))
            if step + 1 < STEPS:
                heapq.heappush(due, (at + 10 * US + schedule.step(actor, str), actor, step + 1))
        found.append(order)
    return found, list(map(str, schedule.notes()))


@pytest.mark.parametrize("depth", RACES)
def test_a_race_is_met_as_often_as_is_stated(depth: int) -> None:
    def met(found: list[list[tuple[int, int]]]) -> int:
        return sum(all(it.index(a) < it.index(b) for a, b in RACES[depth]) for it in found)

    odds = ACTORS * (ACTORS * STEPS) ** (depth - 1)
    found, [note] = orders(1, depth, 30 * odds)
    assert f"1 in {odds} " in note
    assert met(found) >= 20  # of 30 that the chance promises on average
    assert met(orders(1, 0, 100)[0]) == 0


LOSES_ONE = """
import threading, time
lock, count = threading.Lock(), 0

def add(after):
    global count
    for _ in range(10):
        time.sleep(after)
        with lock:
            seen = count
        with lock:
            count = seen + 1

threads = [threading.Thread(target=add, args=(after,)) for after in (0.071, 0.083)]
[thread.start() for thread in threads]
[thread.join() for thread in threads]
print(count)
"""


# Libraries take locks around a fork, as logging does, and start their threads anew in the child.
FORKS = """
import os, threading, time
lock, count, done = threading.Lock(), 0, 0

def hold():
    while True:
        with lock:
            time.sleep(0.003)
        time.sleep(0.003)

def in_child():
    global count
    lock.release()
    (thread := threading.Thread(target=time.sleep, args=(0.01,))).start()
    thread.join()
    count = 1

os.register_at_fork(before=lock.acquire, after_in_parent=lock.release, after_in_child=in_child)
threading.Thread(target=hold, daemon=True).start()
for _ in range(5):
    time.sleep(0.001)
    if not os.fork():
        os._exit(count)
    done += os.waitstatus_to_exitcode(os.wait()[1])
print(done)
"""


def counted(
    folder: Path, seed: int, program: str = LOSES_ONE, **schedule: Any
) -> tuple[int, World]:
    (log := folder / "log").write_text("")
    with closing(World(seed, ["n1"], **schedule)) as world:
        world.schedule.begin(0)
        world.ended = lambda process: setattr(world, "is_over", not process.parent)
        command = [sys.executable, "-c", program]
        world.start("n1", command, {"PATH": os.environ["PATH"]}, log=str(log))
        world.run()
    return int(log.read_text()), world


def test_a_search_finds_a_race_of_threads_and_its_choices_bring_it_back(tmp_path: Path) -> None:
    assert {counted(tmp_path, seed)[0] for seed in range(5)} == {20}
    runs = (counted(tmp_path, seed, depth=2) for seed in range(20))
    count, world = next(run for run in runs if run[0] < 20)
    again, same = counted(tmp_path, 99, choices=world.schedule.made)
    assert (again, same.fingerprint()) == (count, world.fingerprint())
    assert any("a thread of n1 was held" in note.message for note in same.schedule.notes())
    assert counted(tmp_path, 99, choices={})[0] == 20


@pytest.mark.parametrize("depth", [0, 2])
def test_what_runs_around_a_fork_may_wait_and_take_locks(tmp_path: Path, depth: int) -> None:
    assert [counted(tmp_path, seed, FORKS, depth=depth)[0] for seed in range(4)] == [5] * 4


def test_the_choices_that_a_run_keeps_give_its_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    plan = load_plan(ROOT / "docs/examples/kvd.yaml", ["driver=sim", "time_limit=3s", "rate=10"])

    def ran(**options: Any) -> tuple[bytes, dict[str, int]]:
        it = replace(plan, driver_options=options, recovery_time=0)
        came = run_plan(it, RunOptions(results=tmp_path, retention=Retention.HISTORIES))
        assert came.folder
        choices = json.loads((came.folder / "choices.json").read_text())
        return (came.folder / "history.jsonl").read_bytes(), choices

    history, choices = ran()
    assert {"delay", "sync"} <= {name.split()[1] for name in choices}
    assert ran(schedule_choices=choices) == (history, choices)
    ordinary, none = ran(schedule_choices={})
    assert ordinary != history and not none


def smallest(made: Mapping[str, int], needed: set[str]) -> Plan:
    plan = replace(
        load_plan(ROOT / "plans/demo/demo-craq.yaml"), driver_options={"schedule_depth": 2}
    )

    def shows(plan: Plan) -> Plan | None:
        return plan if needed <= plan.driver_options["schedule_choices"].keys() else None

    return with_fewer_choices(plan, made, shows, lambda: True)


def test_a_schedule_shrinks_to_the_choices_that_it_takes() -> None:
    made = {f"{n} {kind} n1 1": n for n in range(1, 200) for kind in ("delay", "hold", "sync")}
    needed = {"7 hold n1 1": 7, "90 delay n1 1": 90, "91 delay n1 1": 91}
    assert smallest(made, set(needed)).driver_options == {"schedule_choices": needed}
    assert smallest(made, set()).driver_options == {"schedule_choices": {}}
    assert smallest(made, set(list(made)[: CHOICES + 1])).driver_options == {"schedule_depth": 2}


@pytest.mark.parametrize(
    ("plan", "option", "said"),
    [
        (
            "docs/examples/kvd.yaml",
            "driver_options.schedule_depth=4",
            "driver_options.schedule_depth: ",
        ),
        (
            "docs/examples/kvd.yaml",
            "driver_options.schedule_choices=5",
            "driver_options.schedule_choices: ",
        ),
        ("plans/demo/demo-craq.yaml", "driver_options.schedule_depth=2", "only simulated programs"),
    ],
)
def test_a_wrong_schedule_is_refused(plan: str, option: str, said: str) -> None:
    with pytest.raises(PlanError, match=said):
        load_plan(ROOT / plan, ["driver=sim", option])
