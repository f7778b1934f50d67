"""Keys that are decided in processes of their own: the same verdicts, and nothing left behind."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.histories import merged, ok
from tests.unit.checker.linearizability.test_checker import hard, hard_and_easy
from weaklink import CasRegister, check
from weaklink.checker.base.budget import Unlimited, compiling, default_budget, tell_compiling
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict
from weaklink.checker.linearizability.dispatch.scheduler import Reached
from weaklink.checker.linearizability.dispatch.workers import Workers, share
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.encode.operations import Encoded
from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.findings import Code, Finding

LIMIT = 1 << 30


class Here(CasRegister):
    """A model that no other process can make: its class is inside a function."""


class Compiled(CasRegister):
    """A model for which something has to be compiled first."""

    def initial(self) -> Any:
        with compiling():
            return super().initial()


class Stalled(CasRegister):
    """A model whose process stands still for a second, as on a busy machine."""

    has_slept = False

    def initial(self) -> Any:
        if not self.has_slept:
            self.has_slept = True
            time.sleep(1)
        return super().initial()


def run(model: Any, encoded: Encoded, budget: Any, memory: int = LIMIT) -> Any:
    """What the workers found, and the workers."""
    found: dict[int, KeyVerdict] = {}
    keys = dict(enumerate(encoded.tasks))
    workers = Workers(2, found.__setitem__, dict.fromkeys(keys, Reached(-1, ())))
    workers.run(model, keys, memory, budget)
    return found, workers


def some_keys() -> Encoded:
    stale = [(0, 1, "write", 1), (2, 3, "write", 2), (4, 5, "read", 1)]
    rows = [ok(a, b, k, f, v, key=k) for k in range(5) for a, b, f, v in stale if k or v != 2]
    return encode(merged(*rows), CasRegister(), "key")


def test_workers_decide_each_key_as_it_is_decided_here() -> None:
    encoded = some_keys()
    found, workers = run(CasRegister(), encoded, Unlimited())
    assert {place: one.valid for place, one in found.items()} == {
        place: encoded.keys[place] == 0 for place in range(5)
    }
    for place, one in found.items():
        tasks = encoded.tasks[place]
        assert one.valid or (tasks.ending(one.end), one.at) == (tasks[2], tasks[2].at)
    assert (workers.reached, workers.stopped, workers.failed) == ({}, None, None)


def test_workers_stop_at_the_memory_limit_and_say_how_far_they_came() -> None:
    history = hard_and_easy()
    check(history, CasRegister(), time_limit="100ms")  # compiles what takes memory, too
    encoded = encode(history, CasRegister(), "key")
    found, workers = run(CasRegister(), encoded, default_budget(60 * SECOND), 128 << 20)
    assert sorted(encoded.keys[place] for place in found) == [0, 1, 2]
    assert workers.stopped is not None and workers.stopped.code == Code.MEMORY_LIMIT
    assert workers.stopped.details == {"limit_bytes": 128 << 20}
    (reached,) = workers.reached.values()
    assert reached.proved > 0 and reached.hard


def test_workers_stop_at_the_time_limit() -> None:
    encoded = encode(hard(), CasRegister(), None)
    found, workers = run(CasRegister(), encoded, default_budget(SECOND))
    assert found == {}
    assert workers.stopped is not None and workers.stopped.code == Code.TIME_LIMIT
    assert workers.stopped.details == {"clock": "cpu", "limit_ns": SECOND}


def test_workers_do_not_count_the_time_in_which_they_do_not_run() -> None:
    found, workers = run(Stalled(), some_keys(), default_budget(SECOND // 2))
    assert (len(found), workers.stopped) == (5, None)


def test_what_workers_compile_is_no_time_of_who_asks() -> None:
    heard: list[bool] = []
    tell_compiling(heard.append)
    try:
        found, _ = run(Compiled(), some_keys(), Unlimited())
    finally:
        tell_compiling(bool)
    assert len(found) == 5
    assert heard and heard == [True, False] * (len(heard) // 2)


def test_a_model_that_cannot_be_sent_is_said_to_be_so() -> None:
    class Inner(CasRegister):
        pass

    found, workers = run(Inner(), some_keys(), Unlimited())
    assert found == {} and "Inner" in workers.failed
    assert workers.reached == dict.fromkeys(range(5), Reached(-1, ()))


def test_a_model_that_the_worker_does_not_have_is_said_to_be_so(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Here, "__module__", "__main__")
    monkeypatch.setattr(sys.modules["__main__"], "Here", Here, raising=False)
    found, workers = run(Here(), some_keys(), Unlimited())
    assert found == {} and "Here" in workers.failed


def test_no_worker_is_left_when_who_asks_is_interrupted() -> None:
    class Interrupted:
        def expired(self) -> Finding | None:
            raise KeyboardInterrupt

    encoded = encode(hard(), CasRegister(), None)
    with pytest.raises(KeyboardInterrupt):
        run(CasRegister(), encoded, Interrupted())
    children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    assert not any(
        b"weaklink.checker.linearizability.dispatch.workers"
        in Path(f"/proc/{c}/cmdline").read_bytes()
        for c in children
    )


def test_keys_are_shared_out_by_how_many_operations_they_have() -> None:
    encoded = encode(hard_and_easy(), CasRegister(), "key")
    parts = share(dict(enumerate(encoded.tasks)), 2)
    assert sorted(len(part) for part in parts) == [1, 3]
    assert len(share(dict(enumerate(encoded.tasks)), 9)) == 4
