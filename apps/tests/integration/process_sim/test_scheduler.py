"""The scheduler finds races with PCT, and its recorded choices can be replayed and shrunk."""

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
from weaklink.apps.simulation.scheduler import ROUND_DURATION, SeededScheduler
from weaklink.apps.simulation.simulator import ProcessSimulator
from weaklink.harness.base.durations import US
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.harness.search.shrink.schedule_choices import (
    MAX_SCHEDULE_CHOICES,
    shrink_schedule_choices,
)

ACTORS = 3
STEPS = 4  # Per actor.
# For each depth, a race: pairs of (actor, step) that must all occur in the given order.
RACES = {
    1: [((1, 3), (0, 0))],
    2: [((0, 1), (1, 0)), ((1, 3), (0, 2))],
    3: [((0, 0), (1, 0)), ((1, 1), (0, 1)), ((0, 3), (1, 2))],
}


def sample_interleavings(
    seed: int, depth: int, rounds: int
) -> tuple[list[list[tuple[int, int]]], list[str]]:
    """Return the order of (actor, step) pairs in each round, and the scheduler's notes."""
    now = 0
    schedule = SeededScheduler(seed, lambda: now, depth)
    schedule.start_rounds(0)
    interleavings = []
    for number in range(rounds):
        now = number * ROUND_DURATION
        order = []
        # A step belongs to the round in which the actors started, however long it is delayed.
        pending = [
            (schedule.step_delay(actor, str) + actor * US, actor, 0) for actor in range(ACTORS)
        ]
        heapq.heapify(pending)
        while pending:
            due_time, actor, step = heapq.heappop(pending)
            order.append((actor, step))
            if step + 1 < STEPS:
                heapq.heappush(
                    pending, (due_time + 10 * US + schedule.step_delay(actor, str), actor, step + 1)
                )
        interleavings.append(order)
    return interleavings, list(map(str, schedule.notes()))


@pytest.mark.parametrize("depth", RACES)
def test_race_is_hit_with_the_stated_probability(depth: int) -> None:
    def count_hits(interleavings: list[list[tuple[int, int]]]) -> int:
        return sum(
            all(order.index(a) < order.index(b) for a, b in RACES[depth]) for order in interleavings
        )

    odds = ACTORS * (ACTORS * STEPS) ** (depth - 1)
    interleavings, [note] = sample_interleavings(1, depth, 30 * odds)
    assert note.endswith(f"1 in {odds}")
    assert count_hits(interleavings) >= 20  # The stated probability predicts 30 hits on average.
    assert count_hits(sample_interleavings(1, 0, 100)[0]) == 0


LOST_UPDATE_PROGRAM = """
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


# Libraries such as logging take locks around a fork, and restart their threads in the child.
FORKING_PROGRAM = """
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


def run_counter_program(
    directory: Path, seed: int, program: str = LOST_UPDATE_PROGRAM, **schedule: Any
) -> tuple[int, ProcessSimulator]:
    (log := directory / "log").write_text("")
    with closing(ProcessSimulator(seed, ["n1"], **schedule)) as world:
        world.scheduler.start_rounds(0)
        world.on_process_exit = lambda process: setattr(
            world, "should_stop", not process.parent_pid
        )
        command = [sys.executable, "-c", program]
        world.start("n1", command, {"PATH": os.environ["PATH"]}, log_path=str(log))
        world.run()
    return int(log.read_text()), world


def test_search_finds_thread_race_and_its_choices_reproduce_it(tmp_path: Path) -> None:
    assert {run_counter_program(tmp_path, seed)[0] for seed in range(5)} == {20}
    runs = (run_counter_program(tmp_path, seed, depth=2) for seed in range(20))
    count, world = next(run for run in runs if run[0] < 20)
    replayed_count, replayed = run_counter_program(tmp_path, 99, choices=world.scheduler.choices)
    assert (replayed_count, replayed.trace_hash()) == (count, world.trace_hash())
    assert any("a thread of n1 was delayed" in note.message for note in replayed.scheduler.notes())
    assert run_counter_program(tmp_path, 99, choices={})[0] == 20


@pytest.mark.parametrize("depth", [0, 2])
def test_fork_handlers_may_block_and_take_locks(tmp_path: Path, depth: int) -> None:
    assert [
        run_counter_program(tmp_path, seed, FORKING_PROGRAM, depth=depth)[0] for seed in range(4)
    ] == [5] * 4


def test_saved_choices_reproduce_the_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(ROOT)
    plan = load_plan(ROOT / "docs/examples/kvd.yaml", ["driver=sim", "time_limit=3s", "rate=10"])

    def run_with_options(**options: Any) -> tuple[bytes, dict[str, int]]:
        variant = replace(plan, driver_options=options, recovery_time=0)
        result = run_plan(variant, RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES))
        assert result.directory
        choices = json.loads((result.directory / "choices.json").read_text())
        return (result.directory / "history.jsonl").read_bytes(), choices

    history, choices = run_with_options()
    assert {"delay", "sync"} <= {name.split()[1] for name in choices}
    assert run_with_options(schedule_choices=choices) == (history, choices)
    default_history, no_choices = run_with_options(schedule_choices={})
    assert default_history != history and not no_choices


def shrink_schedule(choices: Mapping[str, int], needed: set[str]) -> Plan:
    plan = replace(
        load_plan(ROOT / "plans/demo/demo-craq.yaml"), driver_options={"schedule_depth": 2}
    )

    def reproduce(plan: Plan) -> Plan | None:
        return plan if needed <= plan.driver_options["schedule_choices"].keys() else None

    return shrink_schedule_choices(plan, choices, reproduce, lambda: True)


def test_schedule_shrinks_to_the_necessary_choices() -> None:
    choices = {f"{n} {kind} n1 1": n for n in range(1, 200) for kind in ("delay", "hold", "sync")}
    needed = {"7 hold n1 1": 7, "90 delay n1 1": 90, "91 delay n1 1": 91}
    assert shrink_schedule(choices, set(needed)).driver_options == {"schedule_choices": needed}
    assert shrink_schedule(choices, set()).driver_options == {"schedule_choices": {}}
    assert shrink_schedule(
        choices, set(list(choices)[: MAX_SCHEDULE_CHOICES + 1])
    ).driver_options == {"schedule_depth": 2}


@pytest.mark.parametrize(
    ("plan", "option", "message"),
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
        (
            "plans/demo/demo-craq.yaml",
            "driver_options.schedule_depth=2",
            "only to simulated programs",
        ),
    ],
)
def test_invalid_schedule_options_are_rejected(plan: str, option: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        load_plan(ROOT / plan, ["driver=sim", option])
