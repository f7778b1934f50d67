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
    budget_after,
    bytes_words,
    compiling,
    memory_limit_reached,
    tell_compiling,
)
from weaklink.checker.base.subprocesses import working
from weaklink.checker.linearizability.dispatch.portfolio import KeyVerdict
from weaklink.checker.linearizability.dispatch.scheduler import Reached, Rounds, deciding
from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.models.base import Model
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.contracts.checker import Budget
from weaklink.harness.contracts.findings import Code, Finding

GRACE = 5.0  # seconds a worker has beyond the time limit to say how far it came
LOOK_EVERY = 0.1  # seconds between two looks at the budget
NEVER = 1 << 62
PATIENCE = SECOND // 2  # how long it is worth waiting for one process alone


class Job(Struct, frozen=True):
    """What a worker is to do: the tasks of each key by its place, and the model that judges them;
    of `limit` ns of processor time for each worker, `spent` are gone; `end` is when the wall-clock
    limit is reached; `memory` is in bytes."""

    model: Model
    keys: dict[int, Sequence[Task]]
    spent: Nanos
    end: Nanos
    limit: Nanos
    memory: int


class Message(Struct, frozen=True):
    """What a worker found: keys that were decided; in the last message how far the others came, and
    why they are not decided. `failed` says why nothing could be done at all, `compiling` that a
    kernel is compiled until the next message."""

    verdicts: dict[int, KeyVerdict]
    is_last: bool = False
    reached: dict[int, Reached] = {}
    stopped: Finding | None = None
    failed: str | None = None
    compiling: bool = False


class Workers:
    """Decides keys in `jobs` processes; `report`, `reached` and `stopped` as those of Rounds;
    `reached` begins with how far the keys came before.

    `failed` says why it could not be done: what is not decided is then to be decided here.
    """

    def __init__(
        self, jobs: int, report: Callable[[int, KeyVerdict], None], reached: Mapping[int, Reached]
    ) -> None:
        self._jobs = jobs
        self._report = report
        self.reached = dict(reached)
        self.stopped: Finding | None = None
        self.failed: str | None = None

    def run(
        self, model: Model, keys: Mapping[int, Sequence[Task]], memory_limit: int, budget: Budget
    ) -> None:
        """Decide the keys within the budget. The processes share the memory, and none is left."""
        spent, end, limit = 0, NEVER, NEVER
        if isinstance(budget, TimeBudget):
            spent, end, limit = budget.spent, budget.end, budget.limit
        shares = share(keys, self._jobs)
        memory = memory_limit // len(shares)
        jobs = [Job(model, part, spent, end, limit, memory) for part in shares]
        try:
            orders = [pickle.dumps(job) for job in jobs]
        except Exception as error:  # pickle raises whatever a model's own code does
            self.failed = f"{type(error).__name__}: {error}"
            return
        with ExitStack() as stack:
            module = "weaklink.checker.linearizability.dispatch.workers"
            self._listen([stack.enter_context(working(it, module)) for it in orders], budget)
        if memory < memory_limit and self.stopped == memory_limit_reached(memory):
            each = f"{bytes_words(memory)} for each of {len(shares)} processes"
            total = memory_limit_reached(memory_limit)
            self.stopped = replace(total, message=f"{total} ({each})")

    def _listen(self, workers: Sequence[subprocess.Popen[bytes]], budget: Budget) -> None:
        """Hear all workers out; those that say nothing long after the budget is spent are left."""
        pipes: dict[Any, Any] = {_pipe(worker.stdout): worker for worker in workers}
        compiled = {pipe: ExitStack() for pipe in pipes}  # which this process tells the user
        waited = 0.0
        while pipes and waited < GRACE:
            ready: list[Any] = wait(pipes, LOOK_EVERY)
            for pipe in ready:
                try:
                    message = pipe.recv()
                except (EOFError, OSError):
                    status = pipes[pipe].wait()
                    text = f"a worker process exited unexpectedly ({status})"
                    why = Code.WORKER_CRASHED.finding(text, exit_status=status)
                    message = Message({}, True, stopped=why)
                compiled[pipe].close()
                if message.compiling:
                    compiled[pipe].enter_context(compiling())
                self._take(message)
                if message.is_last:
                    del pipes[pipe]
            if spent := budget.expired():
                waited += 0 if ready else LOOK_EVERY
                self.stopped = self.stopped or spent

    def _take(self, message: Message) -> None:
        for place, verdict in message.verdicts.items():
            del self.reached[place]
            self._report(place, verdict)
        for place, reached in message.reached.items():
            self.reached[place] = max(self.reached[place], reached, key=lambda r: r.proved)
        self.failed = self.failed or message.failed
        self.stopped = self.stopped or message.stopped


def share(keys: Mapping[int, Sequence[Task]], jobs: int) -> list[dict[int, Sequence[Task]]]:
    """The keys in as many parts of about the same number of operations; no part is empty."""
    parts: list[dict[int, Sequence[Task]]] = [{} for _ in range(min(jobs, len(keys)))]
    sizes = [0] * len(parts)
    for place in sorted(keys, key=lambda place: (-len(keys[place]), place)):
        smallest = sizes.index(min(sizes))
        parts[smallest][place] = keys[place]
        sizes[smallest] += len(keys[place])
    return parts


def _pipe(file: Any) -> Connection:
    """A pipe that carries whole messages."""
    return Connection(os.dup(file.fileno()))


def main() -> None:
    """Do the job that the standard input holds, and tell of the keys one by one."""
    send = _pipe(sys.stdout).send
    sys.stdout = sys.stderr  # a model of the user's that prints is not to break the messages
    tell_compiling(lambda is_on: send(Message({}, compiling=is_on)))
    try:
        job = pickle.load(sys.stdin.buffer)
        works = deciding(job.model, job.keys)
        rounds = Rounds(works, job.memory, lambda place, verdict: send(Message({place: verdict})))
        rounds.run(budget_after(job.spent, job.end, job.limit, job.memory))
        send(Message({}, True, rounds.reached, rounds.stopped))
    except BrokenPipeError:
        return  # nobody waits for it any more
    except MemoryError:
        send(
            Message({}, True, stopped=Code.OUT_OF_MEMORY.finding("the machine has no more memory"))
        )
    except Exception as error:  # such as a model that only the other process has
        send(Message({}, True, failed=f"{type(error).__name__}: {error}"))
