"""A recipe: a client's operation made of several operations of the system, in one straight line.

A workload puts it around the system's client (Workload.wrap), so that the history holds the
recipe's own operations ("acquire") and the system sees what they are made of.

    class Counter(Recipe):
        def run(self, op, now):
            while True:
                got = yield Do("getData", "/counter")
                if got.type != OK:
                    return fail(op, got.error)
                data, stat = got.value
                done = yield Do("setData", ["/counter", data + 1, stat["version"]])
                if done.type == OK:
                    return ok(op, data + 1, position=done.position)
                if done.type == INFO:
                    return info(op, done.error)

Lines that the system's client observes (watch events) are recorded as ever, and lie in the recipe's
mailbox from the moment they come until an Await takes them or `clear` empties it; so none is lost
between a read that sets a watch and the Await for it.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    SetTimer,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INVOKE, WATCH, Op, info

RECIPE_TIMER = "recipe"  # the recipe's own timer; the inner client's keep their names


class SubOp(Struct, frozen=True, gc=False):
    """Let the system's client do this operation; answered by its completion, whatever its type.
    Without a `node` it goes to the one that the recipe's own operation names, if any."""

    f: str
    value: Any = None
    node: NodeId | None = None
    key: Any = UNSET


class PipelinedOps(Struct, frozen=True, gc=False):
    """Let the system's client do these operations, each sent without waiting for the one before;
    answered by the list of their completions, in order."""

    ops: tuple[SubOp, ...]


class AwaitEvent(Struct, frozen=True, gc=False):
    """Wait for an observed line that fits, at most `timeout` ns; answered by it, or by None. One that
    lies in the mailbox already is taken at once, the oldest first."""

    predicate: Callable[[Op], bool]
    timeout: Nanos


class RecipeSleep(Struct, frozen=True, gc=False):
    """Go on after `delay` ns; the system's client goes on meanwhile (it keeps its session)."""

    delay: Nanos


class PauseClient(Struct, frozen=True, gc=False):
    """Pause for `duration` ns, with the system's client, like a paused process: messages and timers are
    handed over in order when the time is over."""

    duration: Nanos


class CrashClient(Struct, frozen=True, gc=False):
    """End here: the operation completes as info "client died", and nothing is sent any more, so
    that the session of the system's client runs out."""


RecipeStep = SubOp | PipelinedOps | AwaitEvent | RecipeSleep | PauseClient | CrashClient
RecipeCoroutine = Generator[RecipeStep, Any, Op]


class RecipeClient:
    """A ClientCore around a system's. Subclasses write `run`; what an object keeps outlives its
    operations.

    `timeout` (ns) is the time for a whole operation: when it has passed, the operation completes as
    info timeout at its next step (a frozen or waiting one at once; an inner operation ends by its
    own limit). `request_count` and `event_count` count the inner operations begun, and the watch events
    received, since the operation began. `now` is the time of what is being handled.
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
        self._completions: dict[int, Op] = {}  # of a pipeline, by place
        self._deadline: Nanos = 0
        self._wake_at: Nanos = 0
        self._crashed = False
        self._paused_inputs: deque[tuple[NodeId | None, Any]] | None = None

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """One operation, from its invocation to its completion."""
        raise NotImplementedError

    def clear_mailbox(self) -> None:
        """Forget the observed lines that nobody has waited for."""
        self.mailbox.clear()

    # --- ClientCore

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin a recipe."""
        assert self._op is None, f"{op.f} invoked while {self._op} is open"
        self._op, self._coroutine = op, self.run(op, now)
        self._deadline = now + self.timeout
        self.now = now
        self.request_count = self.event_count = 0
        return self._resume(None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Hand a message to the system's client."""
        self.now = now
        if self._crashed:
            return ()
        if self._paused_inputs is not None:
            self._paused_inputs.append((source, message))
            return ()
        return self._intercept_effects(self.inner.receive(source, message, now), now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """A timer of the recipe, or of the system's client."""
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
        """Go on after a wait whose own time, or the operation's, is over."""
        step = self._pending_step
        if step is None or isinstance(step, (SubOp, PipelinedOps)):
            return
        if isinstance(step, PauseClient):
            yield from self._deliver_paused_inputs(now)
        if self._pending_step is not step:  # what waited through the freeze has ended it
            return
        if now >= self._deadline and self._wake_at >= self._deadline:
            yield from self._time_out()
        else:
            yield from self._resume(None, now)

    def _deliver_paused_inputs(self, now: Nanos) -> Iterator[Effect]:
        """Hand over the messages and timers of a freeze."""
        inputs, self._paused_inputs = self._paused_inputs, None
        for source, item in inputs or ():
            if source is None:
                yield from self._intercept_effects(self.inner.on_timer(item, now), now)
            else:
                yield from self._intercept_effects(self.inner.receive(source, item, now), now)

    def _resume(self, result: Any, now: Nanos) -> Iterable[Effect]:
        """Run the recipe up to its next wait."""
        assert self._coroutine is not None
        effects: list[Effect] = []
        self._pending_step = None
        try:
            step = self._coroutine.send(result)
            while isinstance(step, AwaitEvent) and (event := self._take_event(step)) is not None:
                step = self._coroutine.send(event)
        except StopIteration as stop:
            return [*effects, *self._complete(stop.value)]
        if now >= self._deadline and not isinstance(step, CrashClient):
            return [*effects, *self._time_out()]
        self._pending_step = step
        return [*effects, *self._start_step(step, now)]

    def _start_step(self, step: RecipeStep, now: Nanos) -> Iterable[Effect]:
        assert self._op is not None
        if isinstance(step, SubOp):
            return self._invoke_inner(step, -1, now)
        if isinstance(step, PipelinedOps):
            assert step.ops, "a pipeline of nothing"
            self._completions = {}
            batches = [
                self._invoke_inner(sub_op, index, now) for index, sub_op in enumerate(step.ops)
            ]
            return [effect for batch in batches for effect in batch]
        if isinstance(step, CrashClient):
            self._crashed = True
            return self._complete(info(self._op, "client died"))
        if isinstance(step, PauseClient):
            self._paused_inputs = deque()
            return self._set_wake_timer(step.duration, now, now + step.duration)
        duration = step.timeout if isinstance(step, AwaitEvent) else step.delay
        return self._set_wake_timer(duration, now, self._deadline)

    def _invoke_inner(self, step: SubOp, index: int, now: Nanos) -> Iterable[Effect]:
        """Begin an inner operation; its completion says by its index where in a pipeline it is."""
        assert self._op is not None
        self.request_count += 1
        node = self._op.node if step.node is None else step.node
        op = Op(index, now, self._op.process, INVOKE, step.f, step.value, UNSET, step.key, node)
        return self._intercept_effects(self.inner.invoke(op, now), now)

    def _set_wake_timer(self, duration: Nanos, now: Nanos, deadline: Nanos) -> Iterable[Effect]:
        self._wake_at = min(now + duration, deadline)
        return (SetTimer(RECIPE_TIMER, max(0, self._wake_at - now)),)

    def _take_event(self, step: AwaitEvent) -> Op | None:
        """Take the oldest event that fits from the mailbox; None for none."""
        for index, event in enumerate(self.mailbox):
            if step.predicate(event):
                del self.mailbox[index]
                return event
        return None

    def _time_out(self) -> Iterable[Effect]:
        assert self._op is not None and self._coroutine is not None
        self._coroutine.close()
        return self._complete(info(self._op, "timeout"))

    def _complete(self, op: Op) -> Iterable[Effect]:
        assert self._op is not None
        op = replace(op, process=self._op.process)
        self._op = self._coroutine = self._pending_step = None
        return (CancelTimer(RECIPE_TIMER), CompleteOp(op))

    # --- the system's client

    def _intercept_effects(self, effects: Iterable[Effect], now: Nanos) -> Iterable[Effect]:
        """Pass on what the system's client asks for, but keep its completions for the recipe, and a
        copy of what it observes."""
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
        step = self._pending_step
        assert isinstance(step, (SubOp, PipelinedOps)), f"nobody waits for {op}"
        if isinstance(step, SubOp):
            return self._resume(op, now)
        assert op.index not in self._completions, f"answered twice: {op}"
        self._completions[op.index] = replace(op, index=-1)
        if len(self._completions) < len(step.ops):
            return ()
        return self._resume([self._completions[i] for i in range(len(step.ops))], now)

    def _on_inner_observe(self, op: Op, now: Nanos) -> Iterable[Effect]:
        if op.f == WATCH:
            self.event_count += 1
        self.mailbox.append(op)
        if not isinstance(self._pending_step, AwaitEvent):
            return ()
        event = self._take_event(self._pending_step)
        return () if event is None else self._resume(event, now)
