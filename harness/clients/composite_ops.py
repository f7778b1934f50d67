"""Recipes: client operations that are composed of several operations of the system.

A workload wraps the system's client in a `RecipeClient` (see `Workload.wrap_client`). The history
then records the recipe's operations, such as "acquire", while the system receives the
sub-operations.

    class Counter(RecipeClient):
        def run(self, op, now):
            while True:
                got = yield SubOp("getData", "/counter")
                if got.type != OK:
                    return fail(op, got.error)
                data, stat = got.value
                done = yield SubOp("setData", ["/counter", data + 1, stat["version"]])
                if done.type == OK:
                    return ok(op, data + 1, position=done.position)
                if done.type == INFO:
                    return info(op, done.error)

The inner client's observations, such as watch events, are recorded as usual. They also stay in the
recipe's mailbox until `AwaitEvent` consumes them or `clear_mailbox` is called, so no event is lost
between setting a watch and waiting for it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import (
    CLIENT_DIED,
    INVOKE,
    PAUSES_REPORT,
    SPELLINGS_REPORT,
    WATCH,
    Op,
    info,
)
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    SetTimer,
)

RECIPE_TIMER = "recipe"  # The inner client's timers keep their names.


class SubOp(Struct, frozen=True, gc=False):
    """A step that runs one operation on the inner client, and evaluates to its completion.

    The completion may be ok, fail or info. `node` defaults to the node of the recipe's operation,
    if it has one.
    """

    f: str
    value: Any = None
    node: NodeId | None = None
    key: Any = UNSET


class PipelinedOps(Struct, frozen=True, gc=False):
    """A step that sends several operations without waiting between them.

    It evaluates to the list of their completions, in the same order.
    """

    ops: tuple[SubOp, ...]


class AwaitEvent(Struct, frozen=True, gc=False):
    """A step that waits up to `timeout` ns for an observation that satisfies `predicate`.

    It evaluates to the observation, or to None on a timeout. If the mailbox already has matches,
    the oldest is returned immediately.
    """

    predicate: Callable[[Op], bool]
    timeout: Nanos


class RecipeSleep(Struct, frozen=True, gc=False):
    """A step that waits `delay` ns. The inner client keeps its session alive meanwhile."""

    delay: Nanos


class PauseClient(Struct, frozen=True, gc=False):
    """A step that suspends the recipe and the inner client for `duration` ns.

    As with a paused process, messages and timers are delivered in order afterwards. The
    operation's completion records the pause under `PAUSES_REPORT`.
    """

    duration: Nanos


class CrashClient(Struct, frozen=True, gc=False):
    """A step that simulates a client crash.

    The operation completes as info with the error "client died". The inner client sends nothing
    more, so its session expires.
    """


RecipeStep = SubOp | PipelinedOps | AwaitEvent | RecipeSleep | PauseClient | CrashClient
RecipeCoroutine = Generator[RecipeStep, Any, Op]


class RecipeClient:
    """A client state machine that composes operations from those of an inner client.

    Subclasses implement `run`. Instance attributes persist between operations.

    Attributes:
        inner: The system's client.
        timeout: The time limit of a whole operation, in nanoseconds. Once it has passed, the
            operation completes as info "timeout" at its next step. A sleep or wait is interrupted,
            but a sub-operation runs until its own timeout.
        request_count: The number of sub-operations that the current operation has started.
        event_count: The number of watch events received during the current operation.
        now: The time of the input that is being handled.
        mailbox: The observations that no `AwaitEvent` has consumed, oldest first.
    """

    def __init__(self, inner: ClientStateMachine, timeout: Nanos) -> None:
        self.inner = inner
        self.timeout = timeout
        self.request_count = self.event_count = 0
        self.now: Nanos = 0
        self.mailbox: deque[Op] = deque()
        self._op: Op | None = None
        self._coroutine: RecipeCoroutine | None = None
        self._pending_step: RecipeStep | None = None
        self._completions: dict[int, Op] = {}  # By index in the current pipeline.
        self._deadline: Nanos = 0
        self._wake_at: Nanos = 0
        self._crashed = False
        self._invoked_at: Nanos = 0
        self._pauses: list[list[Nanos]] = []  # In the format of `PAUSES_REPORT`.
        self._spellings: list[str] = []  # Those of the sub-operations so far.
        self._paused_inputs: deque[tuple[NodeId | None, Any]] | None = None

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Perform one composite operation. Subclasses implement this as a generator.

        It yields steps, such as `SubOp` or `AwaitEvent`, receives the result of each, and returns
        the completion of `op`.
        """
        raise NotImplementedError

    def clear_mailbox(self) -> None:
        """Discard the received events, such as watch events, that no `AwaitEvent` has consumed."""
        self.mailbox.clear()

    # --- ClientStateMachine

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start a composite operation, and execute its `run` generator until it first waits."""
        assert self._op is None, f"{op.f} invoked while {self._op} is open"
        self._coroutine = self.run(op, now)
        self._op = op
        self._invoked_at = now
        self._pauses = []
        self._spellings = []
        self._deadline = now + self.timeout
        self.now = now
        self.request_count = self.event_count = 0
        return self._resume(None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Forward a message to the wrapped client, or buffer it during a `PauseClient` step."""
        self.now = now
        if self._crashed:
            return ()
        if self._paused_inputs is not None:
            self._paused_inputs.append((source, message))
            return ()
        return self._intercept_effects(self.inner.receive(source, message, now), now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle the timer `name`, and return the resulting effects.

        This client's own timer ends the sleep, wait or pause of the current composite operation.
        Any other timer is forwarded to the wrapped client, or buffered while that client is paused.
        """
        self.now = now
        if self._crashed:
            return ()
        if name != RECIPE_TIMER:
            if self._paused_inputs is not None:
                self._paused_inputs.append((None, name))
                return ()
            return self._intercept_effects(self.inner.on_timer(name, now), now)
        return list(self._on_wake(now))

    # --- steps

    def _on_wake(self, now: Nanos) -> Iterator[Effect]:
        """End the current sleep, wait or pause step when its timer fires.

        The `run` generator resumes, unless the operation has reached its time limit.
        """
        step = self._pending_step
        if step is None or isinstance(step, (SubOp, PipelinedOps)):
            return
        if isinstance(step, PauseClient):
            yield from self._deliver_paused_inputs(now)
        if self._pending_step is not step:  # A buffered input has already ended the step.
            return
        if now >= self._deadline and self._wake_at >= self._deadline:
            yield from self._time_out()
        else:
            yield from self._resume(None, now)

    def _deliver_paused_inputs(self, now: Nanos) -> Iterator[Effect]:
        """Pass the wrapped client the messages and timers buffered during a `PauseClient` step."""
        inputs = self._paused_inputs
        self._paused_inputs = None
        for source, item in inputs or ():
            if source is None:
                yield from self._intercept_effects(self.inner.on_timer(item, now), now)
            else:
                yield from self._intercept_effects(self.inner.receive(source, item, now), now)

    def _resume(self, result: Any, now: Nanos) -> Iterable[Effect]:
        """Send `result` to the `run` generator, and execute it until it waits or returns."""
        assert self._coroutine is not None
        self._pending_step = None
        try:
            step = self._coroutine.send(result)
            while isinstance(step, AwaitEvent) and (event := self._take_event(step)) is not None:
                step = self._coroutine.send(event)
        except StopIteration as stop:
            return list(self._complete(stop.value))

        if now >= self._deadline and not isinstance(step, CrashClient):
            return list(self._time_out())
        self._pending_step = step
        return list(self._start_step(step, now))

    def _start_step(self, step: RecipeStep, now: Nanos) -> Iterable[Effect]:
        """Begin a step that the `run` generator has yielded, and return the resulting effects."""
        assert self._op is not None
        if isinstance(step, SubOp):
            return self._invoke_inner(step, -1, now)
        if isinstance(step, PipelinedOps):
            assert step.ops, "PipelinedOps needs at least one operation"
            self._completions = {}
            batches = [
                self._invoke_inner(sub_op, index, now) for index, sub_op in enumerate(step.ops)
            ]
            return [effect for batch in batches for effect in batch]
        if isinstance(step, CrashClient):
            self._crashed = True
            return self._complete(info(self._op, CLIENT_DIED))
        if isinstance(step, PauseClient):
            self._paused_inputs = deque()
            self._pauses.append([now - self._invoked_at, step.duration])
            return self._set_wake_timer(step.duration, now, now + step.duration)
        duration = step.timeout if isinstance(step, AwaitEvent) else step.delay
        return self._set_wake_timer(duration, now, self._deadline)

    def _invoke_inner(self, step: SubOp, index: int, now: Nanos) -> Iterable[Effect]:
        """Invoke a sub-operation on the wrapped client.

        `index` is its position in a `PipelinedOps` step, or -1 if it runs alone.
        """
        assert self._op is not None
        self.request_count += 1
        node = self._op.node if step.node is None else step.node
        op = Op(index, now, self._op.process, INVOKE, step.f, step.value, UNSET, step.key, node)
        return self._intercept_effects(self.inner.invoke(op, now), now)

    def _set_wake_timer(self, duration: Nanos, now: Nanos, deadline: Nanos) -> Iterable[Effect]:
        self._wake_at = min(now + duration, deadline)
        return (SetTimer(RECIPE_TIMER, max(0, self._wake_at - now)),)

    def _take_event(self, step: AwaitEvent) -> Op | None:
        """Remove and return the oldest received event that `step` waits for, or None if absent."""
        for index, event in enumerate(self.mailbox):
            if step.predicate(event):
                del self.mailbox[index]
                return event
        return None

    def _time_out(self) -> Iterable[Effect]:
        """Abandon the current operation, and complete it as info with the error "timeout"."""
        assert self._op is not None and self._coroutine is not None
        self._coroutine.close()
        return self._complete(info(self._op, "timeout"))

    def _complete(self, op: Op) -> Iterable[Effect]:
        """End the current operation, and return the effects that report `op` as its completion."""
        assert self._op is not None
        op = replace(op, process=self._op.process)
        report: dict[str, Any] = {}
        if self._pauses:
            report[PAUSES_REPORT] = self._pauses
        if self._spellings:
            report[SPELLINGS_REPORT] = list(dict.fromkeys(self._spellings))
        if report:
            op = replace(op, report=report)
        self._op = self._coroutine = self._pending_step = None
        return (CancelTimer(RECIPE_TIMER), CompleteOp(op))

    # --- the inner client

    def _intercept_effects(self, effects: Iterable[Effect], now: Nanos) -> Iterable[Effect]:
        """Process the wrapped client's effects, and return the effects for the driver.

        The completion of a sub-operation is withheld from the driver, and resumes the composite
        operation instead. An observed event, such as a watch event, is passed on to the driver and
        also stored for `AwaitEvent` steps.
        """
        forwarded: list[Effect] = []
        for effect in effects:
            if isinstance(effect, CompleteOp):
                forwarded += self._on_inner_complete(effect.op, now)
                continue
            forwarded.append(effect)
            if isinstance(effect, RecordObservation):
                forwarded += self._on_inner_observe(effect.op, now)
        return forwarded

    def _on_inner_complete(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Handle a completed sub-operation, and resume `run` once its whole step is complete."""
        step = self._pending_step
        assert isinstance(step, (SubOp, PipelinedOps)), f"unexpected completion: {op}"
        self._spellings += op.spellings
        if isinstance(step, SubOp):
            return self._resume(op, now)
        assert op.index not in self._completions, f"duplicate completion: {op}"
        self._completions[op.index] = replace(op, index=-1)
        if len(self._completions) < len(step.ops):
            return ()
        return self._resume([self._completions[i] for i in range(len(step.ops))], now)

    def _on_inner_observe(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Store an event, such as a watch event, that the wrapped client has observed.

        If the current composite operation is waiting for such an event, the operation resumes.
        """
        if op.f == WATCH:
            self.event_count += 1
        self.mailbox.append(op)
        if not isinstance(self._pending_step, AwaitEvent):
            return ()
        event = self._take_event(self._pending_step)
        return () if event is None else self._resume(event, now)
