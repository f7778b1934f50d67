"""Keys decided in processes of their own.

They are started for what one process has not decided soon: most histories never need them. Each
runs `main` in a Python of its own, which reads one Job from its standard input: so it has nothing
of the program that asks, and needs nothing of it but what can be pickled. It writes one Message a
decided key to its standard output; the last one says how far the others came. It ends by itself at
the end of its time, or when nobody reads it any more.
"""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from multiprocessing.connection import Connection, wait
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.budget import (
    TimeBudget,
    exclude_compile_time,
    format_size,
    memory_limit_reached,
    resume_budget,
    set_compile_listener,
)
from weaklink.checker.base.subprocesses import running_worker
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict
from weaklink.checker.linearizability.dispatch.scheduler import (
    KeyProgress,
    KeyScheduler,
    make_key_jobs,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.checker import CheckBudget
from weaklink.harness.contracts.findings import Finding, FindingCode

GRACE_PERIOD_S = 5.0  # seconds a worker has beyond the time limit to say how far it came
POLL_INTERVAL_S = 0.1  # seconds between two looks at the budget
NO_LIMIT_NS = 1 << 62
SINGLE_PROCESS_TIME_LIMIT = SECOND // 2  # how long it is worth waiting for one process alone


class CheckWorkerJob(Struct, frozen=True):
    """What a worker is to do: the tasks of each key by its place, and the model that judges them;
    of `limit` ns of processor time for each worker, `spent` are gone; `wall_deadline` is when the wall-clock
    limit is reached; `memory_limit` is in bytes."""

    model: Model
    ops_by_key: dict[int, Sequence[Operation]]
    spent: Nanos
    wall_deadline: Nanos
    limit: Nanos
    memory_limit: int


class CheckWorkerMessage(Struct, frozen=True):
    """What a worker found: keys that were decided; in the last message how far the others came, and
    why they are not decided. `error` says why nothing could be done at all, `is_compiling` that a
    kernel is compiled until the next message."""

    verdicts: dict[int, KeyVerdict]
    is_last: bool = False
    undecided: dict[int, KeyProgress] = {}
    stop_reason: Finding | None = None
    error: str | None = None
    is_compiling: bool = False


class CheckWorkerPool:
    """Decides keys in `jobs` processes; `report`, `undecided` and `stop_reason` as those of Rounds;
    `undecided` begins with how far the keys came before.

    `error` says why it could not be done: what is not decided is then to be decided here.
    """

    def __init__(
        self,
        worker_count: int,
        on_verdict: Callable[[int, KeyVerdict], None],
        undecided: Mapping[int, KeyProgress],
    ) -> None:
        self._worker_count = worker_count
        self._on_verdict = on_verdict
        self.undecided = dict(undecided)
        self.stop_reason: Finding | None = None
        self.error: str | None = None

    def run(
        self,
        model: Model,
        ops_by_key: Mapping[int, Sequence[Operation]],
        memory_limit: int,
        budget: CheckBudget,
    ) -> None:
        """Decide the keys within the budget. The processes share the memory, and none is left."""
        spent, wall_deadline, limit = 0, NO_LIMIT_NS, NO_LIMIT_NS
        if isinstance(budget, TimeBudget):
            spent, wall_deadline, limit = budget.spent, budget.wall_deadline, budget.limit
        shards = distribute_keys(ops_by_key, self._worker_count)
        worker_memory = memory_limit // len(shards)
        jobs = [
            CheckWorkerJob(model, shard, spent, wall_deadline, limit, worker_memory)
            for shard in shards
        ]
        try:
            payloads = [pickle.dumps(job) for job in jobs]
        except Exception as error:  # pickle raises whatever a model's own code does
            self.error = f"{type(error).__name__}: {error}"
            return
        with ExitStack() as stack:
            module = "weaklink.checker.linearizability.dispatch.workers"
            self._collect_results(
                [stack.enter_context(running_worker(payload, module)) for payload in payloads],
                budget,
            )
        if worker_memory < memory_limit and self.stop_reason == memory_limit_reached(worker_memory):
            detail = f"{format_size(worker_memory)} for each of {len(shards)} processes"
            total = memory_limit_reached(memory_limit)
            self.stop_reason = replace(total, message=f"{total} ({detail})")

    def _collect_results(
        self, workers: Sequence[subprocess.Popen[bytes]], budget: CheckBudget
    ) -> None:
        """Hear all workers out; those that say nothing long after the budget is spent are left."""
        pipes: dict[Any, Any] = {_open_connection(worker.stdout): worker for worker in workers}
        compile_scopes = {pipe: ExitStack() for pipe in pipes}  # which this process tells the user
        waited_s = 0.0
        while pipes and waited_s < GRACE_PERIOD_S:
            ready: list[Any] = wait(pipes, POLL_INTERVAL_S)
            for pipe in ready:
                try:
                    message = pipe.recv()
                except (EOFError, OSError):
                    status = pipes[pipe].wait()
                    text = f"a worker process exited unexpectedly ({status})"
                    reason = FindingCode.WORKER_CRASHED.finding(text, exit_status=status)
                    message = CheckWorkerMessage({}, True, stop_reason=reason)
                compile_scopes[pipe].close()
                if message.is_compiling:
                    compile_scopes[pipe].enter_context(exclude_compile_time())
                self._handle_message(message)
                if message.is_last:
                    del pipes[pipe]
            if limit_reached := budget.exceeded_limit():
                waited_s += 0 if ready else POLL_INTERVAL_S
                self.stop_reason = self.stop_reason or limit_reached

    def _handle_message(self, message: CheckWorkerMessage) -> None:
        for i, verdict in message.verdicts.items():
            del self.undecided[i]
            self._on_verdict(i, verdict)
        for i, progress in message.undecided.items():
            self.undecided[i] = max(self.undecided[i], progress, key=lambda p: p.proved_rank)
        self.error = self.error or message.error
        self.stop_reason = self.stop_reason or message.stop_reason


def distribute_keys(
    ops_by_key: Mapping[int, Sequence[Operation]], worker_count: int
) -> list[dict[int, Sequence[Operation]]]:
    """The keys in as many parts of about the same number of operations; no part is empty."""
    shards: list[dict[int, Sequence[Operation]]] = [
        {} for _ in range(min(worker_count, len(ops_by_key)))
    ]
    sizes = [0] * len(shards)
    for i in sorted(ops_by_key, key=lambda i: (-len(ops_by_key[i]), i)):
        smallest = sizes.index(min(sizes))
        shards[smallest][i] = ops_by_key[i]
        sizes[smallest] += len(ops_by_key[i])
    return shards


def _open_connection(file: Any) -> Connection:
    """A pipe that carries whole messages."""
    return Connection(os.dup(file.fileno()))


def main() -> None:
    """Do the job that the standard input holds, and tell of the keys one by one."""
    send = _open_connection(sys.stdout).send
    sys.stdout = sys.stderr  # a model of the user's that prints is not to break the messages
    set_compile_listener(
        lambda is_compiling: send(CheckWorkerMessage({}, is_compiling=is_compiling))
    )
    try:
        job = pickle.load(sys.stdin.buffer)
        key_jobs = make_key_jobs(job.model, job.ops_by_key)
        scheduler = KeyScheduler(
            key_jobs, job.memory_limit, lambda i, verdict: send(CheckWorkerMessage({i: verdict}))
        )
        scheduler.run(resume_budget(job.spent, job.wall_deadline, job.limit, job.memory_limit))
        send(CheckWorkerMessage({}, True, scheduler.undecided, scheduler.stop_reason))
    except BrokenPipeError:
        return  # nobody waits for it any more
    except MemoryError:
        send(
            CheckWorkerMessage(
                {},
                True,
                stop_reason=FindingCode.OUT_OF_MEMORY.finding("the machine has no more memory"),
            )
        )
    except Exception as error:  # such as a model that only the other process has
        send(CheckWorkerMessage({}, True, error=f"{type(error).__name__}: {error}"))
