"""Checking keys in worker processes: verdicts, limits and cleanup."""

from __future__ import annotations

import os
import resource
import sys
import time
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op
from tests.unit.checker.linearizability.test_checker import hard_and_easy_history, hard_history
from weaklink import CasRegisterModel
from weaklink.checker.base.budget import UnlimitedBudget, default_budget
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict
from weaklink.checker.linearizability.decide.scheduler import KeyProgress
from weaklink.checker.linearizability.decide.workers import CheckWorkerPool, distribute_keys
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.linearizability.encode.operations import EncodedHistory
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import MS, SECOND

MEMORY_LIMIT_BYTES = 1 << 30


class UnimportableModel(CasRegisterModel):
    """A model that a test moves to `__main__`, where workers cannot import it."""


class GreedyModel(CasRegisterModel):
    """A model that allocates 32 MB at its first compare-and-set."""

    ballast = b""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        if f == "cas" and not self.ballast:
            self.ballast = b"x" * (32 << 20)
        return super().step(state, f, value, result)


class StallingModel(CasRegisterModel):
    """A model that sleeps once for a second, like a process on a busy machine."""

    has_slept = False

    def initial(self) -> Any:
        if not self.has_slept:
            self.has_slept = True
            time.sleep(1)
        return super().initial()


def run_workers(
    model: Any, encoded: EncodedHistory, budget: Any, memory: int = MEMORY_LIMIT_BYTES
) -> Any:
    """Check all keys with two workers, and return the verdicts by key index and the pool."""
    verdicts: dict[int, KeyVerdict] = {}
    keys = dict(enumerate(encoded.ops_by_key))
    workers = CheckWorkerPool(2, verdicts.__setitem__, dict.fromkeys(keys, KeyProgress(-1, ())))
    assert list(workers.iter_decided(model, keys, memory, budget)) == list(verdicts)
    return verdicts, workers


def encode_five_keys() -> EncodedHistory:
    stale = [(0, 1, "write", 1), (2, 3, "write", 2), (4, 5, "read", 1)]
    rows = [ok_op(a, b, k, f, v, key=k) for k in range(5) for a, b, f, v in stale if k or v != 2]
    return encode_history(build_history(*rows), CasRegisterModel(), "key")


@pytest.mark.slow
def test_workers_decide_each_key_correctly() -> None:
    encoded = encode_five_keys()
    verdicts, workers = run_workers(CasRegisterModel(), encoded, UnlimitedBudget())
    assert {key_index: verdict.valid for key_index, verdict in verdicts.items()} == {
        key_index: encoded.keys[key_index] == 0 for key_index in range(5)
    }
    for key_index, verdict in verdicts.items():
        ops = encoded.ops_by_key[key_index]
        assert verdict.valid or (ops.op_returning_at(verdict.end_rank), verdict.op_id) == (
            ops[2],
            ops[2].op_id,
        )
    assert (workers.undecided, workers.stop_reason, workers.error) == ({}, None, None)


@pytest.mark.slow
@pytest.mark.linux
def test_workers_stop_at_memory_limit_and_report_progress() -> None:
    encoded = encode_history(hard_and_easy_history(), CasRegisterModel(), "key")
    verdicts, workers = run_workers(GreedyModel(), encoded, default_budget(10 * SECOND), 32 << 20)
    assert sorted(encoded.keys[key_index] for key_index in verdicts) == [0, 1, 2]
    assert workers.stop_reason is not None and workers.stop_reason.code == FindingCode.MEMORY_LIMIT
    assert workers.stop_reason.details == {"limit_bytes": 32 << 20}
    (progress,) = workers.undecided.values()
    assert progress.proved_rank > 0 and progress.hard_op_ids


@pytest.mark.slow
def test_workers_stop_at_the_time_limit() -> None:
    encoded = encode_history(hard_history(), CasRegisterModel(), None)
    verdicts, workers = run_workers(CasRegisterModel(), encoded, default_budget(SECOND))
    assert verdicts == {}
    assert workers.stop_reason is not None and workers.stop_reason.code == FindingCode.TIME_LIMIT
    assert workers.stop_reason.details == {"clock": "cpu", "limit_ns": SECOND}


@pytest.mark.slow
def test_caller_is_charged_for_the_workers_cpu_time_but_not_their_idle_time() -> None:
    def children_time() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) * SECOND

    def own_time() -> int:
        return time.thread_time_ns() - start

    start = time.thread_time_ns()
    children_before = children_time()
    budget = default_budget()
    verdicts, workers = run_workers(StallingModel(), encode_five_keys(), budget)
    assert (len(verdicts), workers.stop_reason) == (5, None)
    assert own_time() < budget.spent - 20 * MS  # Starting the workers takes far more than that.
    assert budget.spent - own_time() <= children_time() - children_before + 50 * MS


def test_unpicklable_model_is_reported() -> None:
    class Inner(CasRegisterModel):
        pass

    verdicts, workers = run_workers(Inner(), encode_five_keys(), UnlimitedBudget())
    assert verdicts == {} and "Inner" in workers.error
    assert workers.undecided == dict.fromkeys(range(5), KeyProgress(-1, ()))


@pytest.mark.slow
def test_model_that_worker_cannot_import_is_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(UnimportableModel, "__module__", "__main__")
    monkeypatch.setattr(
        sys.modules["__main__"], "UnimportableModel", UnimportableModel, raising=False
    )
    verdicts, workers = run_workers(UnimportableModel(), encode_five_keys(), UnlimitedBudget())
    assert verdicts == {} and "UnimportableModel" in workers.error


@pytest.mark.linux
def test_interrupt_leaves_no_worker_running() -> None:
    class InterruptingBudget:
        def exceeded_limit(self) -> Finding | None:
            raise KeyboardInterrupt

    encoded = encode_history(hard_history(), CasRegisterModel(), None)
    with pytest.raises(KeyboardInterrupt):
        run_workers(CasRegisterModel(), encoded, InterruptingBudget())
    children = Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()
    assert not any(
        b"weaklink.checker.linearizability.decide.workers"
        in Path(f"/proc/{c}/cmdline").read_bytes()
        for c in children
    )


def test_keys_are_distributed_by_operation_count() -> None:
    encoded = encode_history(hard_and_easy_history(), CasRegisterModel(), "key")
    parts = distribute_keys(dict(enumerate(encoded.ops_by_key)), 2)
    assert sorted(len(part) for part in parts) == [1, 3]
    assert len(distribute_keys(dict(enumerate(encoded.ops_by_key)), 9)) == 4
