"""Decide keys in worker processes.

Workers are started only for keys that one process does not decide quickly, so most histories never
need them. Each worker is a fresh interpreter that receives one CheckWorkerJob. It sends one
CheckWorkerMessage for each decided key, and a final one with the progress on the others. It exits
when the time is up or its parent closes the pipe. The time limit applies to all processes together,
so each worker publishes its CPU time in shared memory.
"""

from __future__ import annotations

import os
import pickle
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from mmap import mmap
from tempfile import TemporaryFile

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.base.budget import (
    LimitExceeded,
    TimeBudget,
    memory_limit_reached,
    resume_budget,
    run_within_limits,
)
from weaklink.checker.interface import CheckBudget
from weaklink.checker.linearizability.decide.portfolio import KeyVerdict
from weaklink.checker.linearizability.decide.scheduler import (
    KeyProgress,
    KeyScheduler,
    make_key_jobs,
)
from weaklink.checker.linearizability.encode.operations import Operation
from weaklink.checker.models.base import Model
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.child_process import (
    Channel,
    ChildProcess,
    SpawnedProcess,
    wait_for_messages,
)
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.sizes import format_size

GRACE_PERIOD_S = 5.0  # Time past the limit for a worker to report its progress.
POLL_INTERVAL_S = 0.1  # How often the budget is polled.
NO_LIMIT_NS = 1 << 62
SINGLE_PROCESS_TIME_LIMIT = SECOND // 2  # Workers are started after this time.
MIN_TIME_PER_WORKER = SECOND  # With less, a worker would spend most of its time starting.
_CPU_TIME_BYTES = 8


class CheckWorkerJob(Struct, frozen=True):
    """The input of one worker.

    Attributes:
        model: The model to check against.
        ops_by_key: The operations of each key, by key index.
        spent: The part of `limit` that is already used.
        wall_deadline: The monotonic time at which the wall-clock limit expires.
        limit: The CPU time limit of all processes together.
        memory_limit: The worker's memory limit, in bytes.
        cpu_times_fd: The descriptor of a file with the CPU time of each worker.
        index: This worker's position in that file.
    """

    model: Model
    ops_by_key: dict[int, Sequence[Operation]]
    spent: Nanos
    wall_deadline: Nanos
    limit: Nanos
    memory_limit: int
    cpu_times_fd: int
    index: int


class CheckWorkerMessage(Struct, frozen=True):
    """A report from a worker to its parent.

    Attributes:
        verdicts: The newly decided keys, by key index.
        is_last: Whether this is the worker's final message.
        undecided: In the final message, the progress on the remaining keys.
        stop_reason: In the final message, why keys remain.
        error: Why the worker could not run its job.
    """

    verdicts: dict[int, KeyVerdict]
    is_last: bool = False
    undecided: dict[int, KeyProgress] = {}
    stop_reason: Finding | None = None
    error: str | None = None


class CheckWorkerPool:
    """Decides keys in worker processes, and calls `on_verdict` for each decided key.

    Attributes:
        undecided: The progress on each undecided key, including progress made earlier.
        stop_reason: Why keys were left undecided, or None.
        error: Why the workers could not run, or None. If it is set, the caller should decide the
            remaining keys in its own process.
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

    def iter_decided(
        self,
        model: Model,
        ops_by_key: Mapping[int, Sequence[Operation]],
        memory_limit: int,
        budget: CheckBudget,
    ) -> Iterator[int]:
        """Check the keys in worker processes, and yield the index of each key that is decided.

        `memory_limit` is split evenly among the workers. All workers have exited when the iteration
        ends, and their CPU time is then charged to `budget`.
        """
        spent = 0
        wall_deadline = NO_LIMIT_NS
        limit = NO_LIMIT_NS
        if isinstance(budget, TimeBudget):
            spent = budget.spent
            wall_deadline = budget.wall_deadline
            limit = budget.limit
        shards = distribute_keys(ops_by_key, self._worker_count)
        worker_memory = memory_limit // len(shards)
        with ExitStack() as stack:
            fd = stack.enter_context(TemporaryFile()).fileno()
            os.ftruncate(fd, _CPU_TIME_BYTES * len(shards))
            cpu_times = _map_cpu_times(fd)
            jobs = [
                CheckWorkerJob(model, shard, spent, wall_deadline, limit, worker_memory, fd, index)
                for index, shard in enumerate(shards)
            ]
            try:
                payloads = [pickle.dumps(job) for job in jobs]
            except Exception as error:  # Pickling runs the model's code, which can raise anything.
                self.error = f"{type(error).__name__}: {error}"
                return
            workers = [stack.enter_context(SpawnedProcess(run_worker, [fd])) for _ in payloads]
            for worker, payload in zip(workers, payloads, strict=True):
                with suppress(BrokenPipeError):  # Its exit is reported with the results.
                    worker.channel.send(payload)
            yield from self._collect_results(workers, budget)
        if isinstance(budget, TimeBudget):
            # What the workers took to stop must not use up the margin for reporting their progress.
            budget.charge(min(sum(cpu_times), max(limit - budget.spent, 0)))
        if worker_memory < memory_limit and self.stop_reason == memory_limit_reached(worker_memory):
            detail = f"{format_size(worker_memory)} for each of {len(shards)} processes"
            total = memory_limit_reached(memory_limit)
            self.stop_reason = replace(total, message=f"{total} ({detail})")

    def _collect_results(
        self, workers: Sequence[ChildProcess], budget: CheckBudget
    ) -> Iterator[int]:
        """Yield decided keys until all workers finish, or the budget and grace period expire."""
        running = list(workers)
        waited_s = 0.0
        while running and waited_s < GRACE_PERIOD_S:
            ready = wait_for_messages(running, POLL_INTERVAL_S)
            for worker in ready:
                try:
                    message = worker.channel.receive()
                except EOFError:
                    status = worker.wait()
                    text = f"a worker process exited unexpectedly ({status})"
                    reason = FindingCode.WORKER_CRASHED.finding(text, exit_status=status)
                    message = CheckWorkerMessage({}, True, stop_reason=reason)
                self._handle_message(message)
                yield from message.verdicts
                if message.is_last:
                    running.remove(worker)
            if limit_reached := budget.exceeded_limit():
                waited_s += 0 if ready else POLL_INTERVAL_S
                self.stop_reason = self.stop_reason or limit_reached

    def _handle_message(self, message: CheckWorkerMessage) -> None:
        """Record the verdicts, progress and errors that a worker process reported."""
        for i, verdict in message.verdicts.items():
            del self.undecided[i]
            self._on_verdict(i, verdict)
        for i, progress in message.undecided.items():
            self.undecided[i] = max(self.undecided[i], progress, key=lambda p: p.proved_rank)
        self.error = self.error or message.error
        self.stop_reason = self.stop_reason or message.stop_reason


def count_affordable_workers(budget: CheckBudget) -> int:
    """Return how many workers are worth starting in the time that remains."""
    remaining = budget.limit - budget.spent if isinstance(budget, TimeBudget) else NO_LIMIT_NS
    return remaining // MIN_TIME_PER_WORKER


def _map_cpu_times(fd: int) -> memoryview:
    """Map the file in which each worker publishes its CPU time, in nanoseconds."""
    return memoryview(mmap(fd, 0)).cast("q")


def _measure_total_time(job: CheckWorkerJob, cpu_times: memoryview) -> Nanos:
    """Publish this worker's CPU time, and return that of all processes of the check."""
    cpu_times[job.index] = time.process_time_ns()
    return job.spent + sum(cpu_times)


def distribute_keys(
    ops_by_key: Mapping[int, Sequence[Operation]], worker_count: int
) -> list[dict[int, Sequence[Operation]]]:
    """Split the keys into nonempty shards with about equal numbers of operations."""
    shards: list[dict[int, Sequence[Operation]]] = [
        {} for _ in range(min(worker_count, len(ops_by_key)))
    ]
    sizes = [0] * len(shards)
    for i in sorted(ops_by_key, key=lambda i: (-len(ops_by_key[i]), i)):
        smallest = sizes.index(min(sizes))
        shards[smallest][i] = ops_by_key[i]
        sizes[smallest] += len(ops_by_key[i])
    return shards


def run_worker(parent: Channel) -> None:
    """Receive a pickled job, check its keys, and send the verdicts."""
    payload = parent.receive()
    send = parent.send
    try:
        job = pickle.loads(payload)
        key_jobs = make_key_jobs(job.model, job.ops_by_key)
        scheduler = KeyScheduler(
            key_jobs, job.memory_limit, lambda i, verdict: send(CheckWorkerMessage({i: verdict}))
        )
        total_time = partial(_measure_total_time, job, _map_cpu_times(job.cpu_times_fd))
        budget = resume_budget(total_time, job.wall_deadline, job.limit, job.memory_limit)
        steps = scheduler.iter_decided(budget)
        try:
            run_within_limits(budget, lambda: deque(steps, maxlen=0))
        except LimitExceeded as error:
            scheduler.stop_reason = error.finding
        send(CheckWorkerMessage({}, True, scheduler.undecided, scheduler.stop_reason))
    except BrokenPipeError:
        return  # The parent has stopped reading.
    except MemoryError:
        send(
            CheckWorkerMessage(
                {},
                True,
                stop_reason=FindingCode.OUT_OF_MEMORY.finding("the machine ran out of memory"),
            )
        )
    except Exception as error:  # For example, a model that only the parent can import.
        send(CheckWorkerMessage({}, True, error=f"{type(error).__name__}: {error}"))
