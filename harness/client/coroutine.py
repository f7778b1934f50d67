"""A script: a client's protocol written as one straight-line function, run as a ClientCore.

    class Client:
        def __init__(self, home, nodes, timeout):
            self.home = home            # what outlives an operation is kept by the owner
            self.core = Script(self.run, timeout=timeout)

        def run(self, op, now):
            reply = yield Ask(self.home, Get(id=7, key=op.key), wait=250 * MS)
            if reply is None:           # `wait` has passed
                yield Sleep(10 * MS)
                ...                     # ask another node; the same message id is the same request
            return ok(op, reply.message.value, node=reply.source)

The script need not watch the operation's time limit: when that has passed, the trampoline closes
it and completes the operation itself.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from types import GeneratorType
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    Message,
    ReportState,
    Send,
    SetTimer,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info

COROUTINE_TIMER = "script"  # the only timer a script uses


class SendAndWait(Struct, frozen=True, gc=False):
    """Send a message and wait at most `timeout` ns for its reply, from whichever node it comes."""

    to: NodeId
    message: Message
    timeout: Nanos


class Sleep(Struct, frozen=True, gc=False):
    """Go on after `delay` ns; what arrives meanwhile is ignored."""

    delay: Nanos


class ReceivedReply(Struct, frozen=True, gc=False):
    """What an Ask is answered with (None instead where nothing came in time)."""

    source: NodeId
    message: Message


ClientCoroutine = Generator[SendAndWait | Sleep | Send | ReportState, ReceivedReply | None, Op]
ClientCoroutineFunction = Callable[[Op, Nanos], ClientCoroutine]


def has_same_id(request: Message, reply: Message) -> bool:
    """Whether `reply` answers `request`: both have one `id`."""
    return bool(getattr(reply, "id", UNSET) == request.id)


class CoroutineClient:
    """A ClientCore that runs one script an operation.

    `run(op, now)` yields Ask or Sleep (or Send, Note: carried out at once, answered None) and
    returns the completed op. At `timeout` ns after the invocation an operation that is not over
    completes as timeout: fail for a read, which changes nothing, else info.
    `matches(asked, heard)` tells a reply from late ones.
    """

    def __init__(
        self,
        run: ClientCoroutineFunction,
        *,
        timeout: Nanos,
        matches: Callable[[Message, Message], bool] = has_same_id,
    ) -> None:
        self._run = run
        self._timeout = timeout
        self._matches = matches
        self._op: Op | None = None  # None: idle
        self._coroutine: ClientCoroutine | None = None
        self._pending_request: Any = None  # the message that is waited on; None while sleeping
        self._deadline = self._wake_at = 0

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin an operation."""
        assert self._op is None, f"{op.f} invoked while {self._op} is open"
        coroutine: Any = self._run(op, now)
        if not isinstance(coroutine, GeneratorType):  # it never waits
            return self._complete(coroutine, [])
        self._op, self._coroutine = op, coroutine
        self._deadline = now + self._timeout
        return self._resume(None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """A message has come; only the reply that is waited for counts."""
        if self._pending_request is None or not self._matches(self._pending_request, message):
            return ()
        return self._resume(ReceivedReply(source, message), now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """A wait, a sleep or the operation's time is over."""
        if self._op is None or name != COROUTINE_TIMER:
            return ()
        if self._wake_at < self._deadline:
            return self._resume(None, now)
        assert self._coroutine is not None
        self._coroutine.close()
        complete = fail if self._op.f == "read" else info
        return self._complete(complete(self._op, "timeout"), [])

    def _resume(self, reply: ReceivedReply | None, now: Nanos) -> Iterable[Effect]:
        """Run the script up to its next wait."""
        assert self._coroutine is not None
        effects: list[Effect] = []
        try:
            step = self._coroutine.send(reply)
            while isinstance(step, (Send, ReportState)):
                effects.append(step)
                step = self._coroutine.send(None)
        except StopIteration as stop:
            return self._complete(stop.value, [*effects, CancelTimer(COROUTINE_TIMER)])
        if isinstance(step, SendAndWait):
            self._pending_request, delay = step.message, step.timeout
            effects.append(Send(step.to, step.message))
        elif isinstance(step, Sleep):
            self._pending_request, delay = None, step.delay
        else:
            raise self._usage_error(f"yielded {step!r}", "Ask, Sleep, Send or Note")
        if not isinstance(delay, int):
            raise self._usage_error(f"waits {delay!r}", "whole ns, such as SECOND // 10")
        self._wake_at = min(now + delay, self._deadline)
        effects.append(SetTimer(COROUTINE_TIMER, max(0, self._wake_at - now)))
        return effects

    def _usage_error(self, problem: str, expected: str) -> TypeError:
        name = getattr(self._run, "__qualname__", "a client")
        return TypeError(f"{name} {problem}: expected {expected}")

    def _complete(self, op: Op, effects: list[Effect]) -> Iterable[Effect]:
        if not isinstance(op, Op):
            raise self._usage_error(
                f"returned {op!r}", "ok(op, ...), fail(op, ...) or info(op, ...)"
            )
        self._op = self._coroutine = self._pending_request = None
        effects.append(CompleteOp(op))
        return effects
