"""The interpreter, which turns generated ops into driver commands and records the history."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.generator.base import (
    DRIVER_REQUEST,
    FOREVER,
    LOG,
    NEW_CLIENTS,
    NOTHING,
    RECORD,
    Context,
    Generator,
    GeneratorLike,
    Pending,
    to_generator,
)
from weaklink.harness.history.nemesis_pairing import NemesisPairing, find_package_name
from weaklink.harness.history.op import (
    EVENT_LIMIT_F,
    FAIL,
    INFO,
    MEMBERS_F,
    NEMESIS,
    NODE_REPORT_FS,
    OK,
    Op,
    ProcessId,
    observation,
)
from weaklink.harness.interfaces.driver import (
    DriverCommand,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    WakeCommand,
)

_GENERATOR_OBSERVATIONS = (*NODE_REPORT_FS, EVENT_LIMIT_F)  # By `f`. Generators see only these.
_CLIENT_COMPLETION_TYPES = (OK, FAIL, INFO)


class Interpreter:
    """Polls a generator for operations, and records their invocations and completions.

    The driver calls its methods, and executes the commands that they return. `record` receives each
    op of the history in order, with its index and time set. `log` receives the messages of
    `generator.log`. A completion that does not match the pending invocation is a harness bug, and
    raises AssertionError.

    What follows a completion is recorded `reaction_time` later. Checkers take operations of two
    clients for concurrent if one begins at the very time at which the other ends.
    """

    def __init__(
        self,
        generator: GeneratorLike,
        concurrency: int,
        record: Callable[[Op], object],
        *,
        log: Callable[[str], object] | None = None,
        reaction_time: Nanos = 0,
    ) -> None:
        assert concurrency > 0
        self._reaction_time = reaction_time
        self._generator: Generator = to_generator(generator)
        self._record = record
        self._log = log or (lambda message: None)
        self._concurrency = concurrency
        self._processes: tuple[ProcessId, ...] = (NEMESIS, *range(concurrency))
        self._all = self._free = (1 << (concurrency + 1)) - 1
        self._pending_ops: list[Op | None] = [None] * (concurrency + 1)
        self._nemesis_ops = NemesisPairing()
        self._busy_packages: frozenset[str] = frozenset()
        self._index = self._client_op_count = 0
        # Generators derive choices from the index. Reports of membership must not affect those.
        self._membership_event_count = 0
        self._now = 0
        self._wake_at = FOREVER
        self._is_wait_firm = self._started = False

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """Return the first commands. Call this once the cluster is ready."""
        self._started = True
        return self._next_commands(now)

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Poll the generator again, because the time of the last WakeCommand has been reached."""
        self._wake_at = FOREVER
        return self._next_commands(now)

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Record the completion of a client or nemesis operation, and return the next commands."""
        now = self._now = max(now, self._now)
        process = op.process
        if isinstance(process, str):
            is_completion = self._track_nemesis_event(op)
            assert is_completion, f"no pending invocation matches {op}"
            assert op.type == INFO, f"{op} is not a completion"
        else:
            bit = process % self._concurrency + 1
            self._validate_completion(op, bit)
            self._pending_ops[bit] = None
            self._free |= 1 << bit
            if op.type == INFO:
                self._retire_process(bit)
        event = _with_index_and_time(op, self._index, now)
        self._index += 1
        self._record(event)
        now = self._now = now + self._reaction_time
        previous = self._generator
        if previous.wants_events:
            self._generator = previous.update(self._context(now), event)
        if self._is_wait_firm and self._generator is previous:
            return ()  # The generator is waiting for a fixed time.
        return self._next_commands(now)

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Record an event that the driver observed, and return the next driver commands.

        An example is a node's change of role. Reports from nodes are also passed to the generator,
        which may be waiting for them. An event whose `f` is "state" exists only to trigger the
        generator, so it is not recorded in the history.
        """
        now = self._now = max(now, self._now)
        event = _with_index_and_time(op, self._index, now)
        if op.f != "state":
            self._record(event)
            self._index += 1
        if op.f == MEMBERS_F:
            self._membership_event_count += 1
        previous = self._generator
        if op.f not in _GENERATOR_OBSERVATIONS or not previous.wants_events:
            return ()
        self._generator = previous.update(self._context(now), event)
        return self._next_commands(now) if self._started and self._generator is not previous else ()

    def _track_nemesis_event(self, event: Op) -> bool:
        """Occupy or release the package of `event`, and return whether it is a completion.

        An operation without a package occupies the whole nemesis thread.
        """
        is_completion = self._nemesis_ops.record(event) is not None
        self._busy_packages = frozenset(package for _, package in self._nemesis_ops.pending)
        self._free = self._free & ~1 if "" in self._busy_packages else self._free | 1
        return is_completion

    def _validate_completion(self, op: Op, bit: int) -> None:
        """Assert that `op` completes the pending invocation of the thread at index `bit`."""
        invocation = self._pending_ops[bit]
        assert invocation is not None and invocation.process == op.process, (
            f"no pending invocation matches {op}"
        )
        assert invocation.f == op.f and invocation.key == op.key, (
            f"{op} does not match its invocation {invocation}"
        )
        assert op.type in _CLIENT_COMPLETION_TYPES, f"{op} is not a completion"

    def _retire_process(self, bit: int) -> None:
        """Give the client thread at index `bit` a new process ID, after an info completion.

        The old process cannot be reused, because its operation may still take effect.
        """
        processes = list(self._processes)
        old = processes[bit]
        assert isinstance(old, int)
        processes[bit] = old + self._concurrency
        self._processes = tuple(processes)

    def _context(self, now: Nanos) -> Context:
        """Return the current time and thread states, in the form that generators receive."""
        return Context(
            now,
            self._free,
            self._all,
            self._processes,
            self._index - self._membership_event_count,
            self._client_op_count,
            self._busy_packages,
        )

    def _next_commands(self, now: Nanos) -> Sequence[DriverCommand]:
        """Return commands for all ops that can start now, and for the next wake-up."""
        now = self._now = max(now, self._now)
        commands: list[DriverCommand] = []
        self._is_wait_firm = False
        while self._free:
            step = self._generator.op(self._context(now))
            if step is None:
                self._generator = NOTHING
                self._is_wait_firm = False
                if self._context(now).is_idle:
                    commands.append(StopCommand())
                break
            result, self._generator = step
            if type(result) is Pending:
                self._is_wait_firm = result.is_firm
                self._schedule_wake(result.at, commands)
                break
            self._invoke(result, now, commands)  # type: ignore[arg-type]
        return commands

    def _schedule_wake(self, at: Nanos, commands: list[DriverCommand]) -> None:
        """Append a WakeCommand for the time `at` to `commands`, unless one is already set."""
        if at != self._wake_at and at < FOREVER:
            self._wake_at = at
            commands.append(WakeCommand(at))
        assert at < FOREVER or commands or self._free != self._all or self._busy_packages, (
            f"the generator waits forever although no operation is pending: {self._generator}"
        )

    def _invoke(self, op: Op, now: Nanos, commands: list[DriverCommand]) -> None:
        """Record the invocation `op`, and append the command that executes it to `commands`.

        An op of type LOG is only a message for the run's log. It is neither recorded nor executed.
        """
        if op.type == LOG:
            self._log(str(op.value))
            return
        if op.type == DRIVER_REQUEST:
            commands.append(op.value)
            return
        if op.type == RECORD:
            self._record(_with_index_and_time(observation(op.f, op.value), self._index, now))
            self._index += 1
            return
        if op.type == NEW_CLIENTS:
            for thread in range(self._concurrency):
                self._retire_process(thread + 1)
            return
        if op.index != self._index or op.time != now:
            op = _with_index_and_time(op, self._index, now)
        process = op.process
        # Bit 0 stands for the nemesis, and bit `i + 1` for client thread `i`.
        bit = 0 if isinstance(process, str) else process % self._concurrency + 1
        assert self._free >> bit & 1 and self._processes[bit] == process, (
            f"the process of {op} is not free"
        )
        self._index += 1
        self._record(op)
        if bit:
            self._pending_ops[bit] = op
            self._free &= ~(1 << bit)
            self._client_op_count += 1
            commands.append(InvokeCommand(bit - 1, op))
        else:
            assert find_package_name(op) not in self._busy_packages, f"the package of {op} is busy"
            self._track_nemesis_event(op)
            commands.append(InjectCommand(op))
        if self._generator.wants_events:
            self._generator = self._generator.update(self._context(now), op)


def _with_index_and_time(op: Op, index: int, time: Nanos) -> Op:
    return Op(
        index,
        time,
        op.process,
        op.type,
        op.f,
        op.value,
        op.error,
        op.key,
        op.node,
        op.session,
        op.seq,
        op.position,
        op.observed,
        op.served,
        op.declared,
        op.report,
    )
