"""The interpreter: a generator's ops to commands, completions to a history. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.driver import (
    DriverCommand,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    WakeCommand,
)
from weaklink.harness.generator.base import (
    FOREVER,
    LOG,
    NOTHING,
    Context,
    Generator,
    GeneratorLike,
    Pending,
    to_generator,
)
from weaklink.harness.history.op import FAIL, INFO, NEMESIS, NODE_REPORT_FS, OK, Op, ProcessId

_CLIENT_COMPLETION_TYPES = (OK, FAIL, INFO)
_NEMESIS_COMPLETION_TYPES = (INFO,)


class Interpreter:
    """Asks a generator what to do and records what was done. It is a driver's `Steps`.

    `record` is given each line of the history in order, with its index and time. `tell` is given
    the lines of `generator.log`. Raises AssertionError where a completion is not of the op that is
    open: that is a bug of ours.
    """

    def __init__(
        self,
        generator: GeneratorLike,
        concurrency: int,
        record: Callable[[Op], object],
        *,
        log: Callable[[str], object] | None = None,
    ) -> None:
        assert concurrency > 0
        self._generator: Generator = to_generator(generator)
        self._record = record
        self._log = log or (lambda message: None)
        self._concurrency = concurrency
        self._processes: tuple[ProcessId, ...] = (NEMESIS, *range(concurrency))
        self._all = self._free = (1 << (concurrency + 1)) - 1
        self._pending_ops: list[Op | None] = [None] * (concurrency + 1)
        self._index = self._client_op_count = 0
        self._now = 0
        self._wake_at = FOREVER
        self._is_wait_firm = self._started = False

    def start(self, now: Nanos) -> Sequence[DriverCommand]:
        """The first commands, once the cluster is ready."""
        self._started = True
        return self._next_commands(now)

    def on_wake(self, now: Nanos) -> Sequence[DriverCommand]:
        """Ask the generator again, since the time of the last Wake has come."""
        self._wake_at = FOREVER
        return self._next_commands(now)

    def on_completion(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Take the completion of an operation of a client or the nemesis."""
        now = self._now = max(now, self._now)
        process = op.process
        bit = 0 if isinstance(process, str) else process % self._concurrency + 1
        self._validate_completion(op, bit)
        event = _with_index_and_time(op, self._index, now)
        self._index += 1
        self._record(event)
        self._pending_ops[bit] = None
        self._free |= 1 << bit
        if bit and op.type == INFO:
            self._retire_process(bit)
        previous = self._generator
        if previous.wants_events:
            self._generator = previous.update(self._context(now), event)
        if self._is_wait_firm and self._generator is previous:
            return ()  # the generator has said that it waits for a time, whatever happens
        return self._next_commands(now)

    def on_observation(self, op: Op, now: Nanos) -> Sequence[DriverCommand]:
        """Take a line that completes nothing. The generator hears what nodes say of themselves, and
        may have waited for it; what they begin (f "state") is only heard."""
        now = self._now = max(now, self._now)
        event = _with_index_and_time(op, self._index, now)
        if op.f != "state":
            self._record(event)
            self._index += 1
        previous = self._generator
        if op.f not in NODE_REPORT_FS or not previous.wants_events:
            return ()
        self._generator = previous.update(self._context(now), event)
        return self._next_commands(now) if self._started and self._generator is not previous else ()

    def _validate_completion(self, op: Op, bit: int) -> None:
        invocation = self._pending_ops[bit]
        assert invocation is not None and invocation.process == op.process, f"no open op of {op}"
        assert invocation.f == op.f and invocation.key == op.key, f"{op} completes {invocation}"
        assert op.type in (_CLIENT_COMPLETION_TYPES if bit else _NEMESIS_COMPLETION_TYPES), (
            f"{op} is no completion"
        )

    def _retire_process(self, bit: int) -> None:
        """Give a thread a new process, since nobody knows the outcome of the old one's op."""
        processes = list(self._processes)
        old = processes[bit]
        assert isinstance(old, int)
        processes[bit] = old + self._concurrency
        self._processes = tuple(processes)

    def _context(self, now: Nanos) -> Context:
        return Context(
            now, self._free, self._all, self._processes, self._index, self._client_op_count
        )

    def _next_commands(self, now: Nanos) -> Sequence[DriverCommand]:
        """The commands for all ops that can begin now, and for when to ask again."""
        now = self._now = max(now, self._now)
        commands: list[DriverCommand] = []
        self._is_wait_firm = False
        while self._free:
            step = self._generator.op(self._context(now))
            if step is None:
                self._generator, self._is_wait_firm = NOTHING, False
                if self._free == self._all:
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
        if at != self._wake_at and at < FOREVER:
            self._wake_at = at
            commands.append(WakeCommand(at))
        assert at < FOREVER or commands or self._free != self._all, (
            f"nothing is open, and the generator waits for ever: {self._generator}"
        )

    def _invoke(self, op: Op, now: Nanos, commands: list[DriverCommand]) -> None:
        if op.type == LOG:
            self._log(str(op.value))
            return
        if op.index != self._index or op.time != now:
            op = _with_index_and_time(op, self._index, now)
        process = op.process
        bit = 0 if isinstance(process, str) else process % self._concurrency + 1
        assert self._free >> bit & 1 and self._processes[bit] == process, f"{op}: not free"
        self._index += 1
        self._record(op)
        self._pending_ops[bit] = op
        self._free &= ~(1 << bit)
        self._client_op_count += bit > 0
        commands.append(InvokeCommand(bit - 1, op) if bit else InjectCommand(op))
        if self._generator.wants_events:
            self._generator = self._generator.update(self._context(now), op)


def _with_index_and_time(op: Op, index: int, time: Nanos) -> Op:
    """The op as a line of the history, with this index and time."""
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
    )
