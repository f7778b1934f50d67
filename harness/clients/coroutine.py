"""Write a client's protocol as a generator function, and run it as a state machine.

    class Session:
        def __init__(self, home, timeout):
            self.home = home  # State that outlives an operation.
            self.client = CoroutineClient(self.run, timeout=timeout)

        def run(self, op, now):
            reply = yield SendAndWait(self.home, Get(id=7, key=op.key), timeout=250 * MS)
            if reply is None:  # Timed out.
                yield Sleep(10 * MS)
                ...  # Retry on another node, with the same message id.
            return ok(op, reply.message.value, node=reply.source)

The generator does not have to check the operation's timeout. When it expires, `CoroutineClient`
closes the generator and completes the operation.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from types import GeneratorType
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, info
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    Message,
    ReportState,
    Send,
    SetTimer,
)

COROUTINE_TIMER = "script"  # The only timer that `CoroutineClient` sets.


class SendAndWait(Struct, frozen=True, gc=False):
    """A coroutine step that sends a request and waits for its reply from any node.

    The `yield` evaluates to a `ReceivedReply`, or to None on a timeout.

    Attributes:
        to: The destination node.
        message: The request.
        timeout: The longest time to wait, in nanoseconds.
    """

    to: NodeId
    message: Message
    timeout: Nanos


class Sleep(Struct, frozen=True, gc=False):
    """A coroutine step that waits, and ignores any messages that arrive meanwhile.

    Attributes:
        delay: The time to wait, in nanoseconds.
    """

    delay: Nanos


class ReceivedReply(Struct, frozen=True, gc=False):
    """The reply to a `SendAndWait`.

    Attributes:
        source: The node that replied.
        message: The reply.
    """

    source: NodeId
    message: Message


ClientCoroutine = Generator[SendAndWait | Sleep | Send | ReportState, ReceivedReply | None, Op]
ClientCoroutineFunction = Callable[[Op, Nanos], ClientCoroutine]


def has_same_id(request: Message, reply: Message) -> bool:
    """Return whether a reply has the same `id` field as the request."""
    return bool(getattr(reply, "id", UNSET) == request.id)


class CoroutineClient:
    """A client state machine that runs a generator function for each operation.

    Args:
        run: Called as `run(op, now)`. It yields `SendAndWait` or `Sleep` to wait, or `Send` or
            `ReportState`, which take effect immediately and evaluate to None. It returns the
            completion, created with `ok`, `fail` or `info`.
        timeout: The time limit of an operation, in nanoseconds. When it expires, a "read" completes
            as fail and any other operation as info, with the error "timeout".
        matches: Called as `matches(request, reply)` to distinguish the awaited reply from late
            replies to earlier requests. The default compares their `id` fields.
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
        self._op: Op | None = None  # None while idle.
        self._coroutine: ClientCoroutine | None = None
        self._pending_request: Any = None  # The request awaiting a reply, or None while sleeping.
        self._deadline = self._wake_at = 0

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Start an operation, and run its coroutine until it first waits.

        Args:
            op: The invocation. No other operation may be pending.
            now: The current time, in nanoseconds.

        Returns:
            The effects for the driver to execute.

        Raises:
            TypeError: If the coroutine yields an unsupported step, or does not return an `Op`.
        """
        assert self._op is None, f"{op.f} invoked while {self._op} is open"
        coroutine: Any = self._run(op, now)
        if not isinstance(coroutine, GeneratorType):  # A plain function that never waits.
            return self._complete(coroutine, [])
        self._op = op
        self._coroutine = coroutine
        self._deadline = now + self._timeout
        return self._resume(None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Resume the coroutine if a message is the awaited reply, and ignore it otherwise.

        Args:
            source: The sender.
            message: The message.
            now: The current time, in nanoseconds.

        Returns:
            The effects for the driver to execute.
        """
        if self._pending_request is None or not self._matches(self._pending_request, message):
            return ()
        return self._resume(ReceivedReply(source, message), now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Resume the coroutine after a wait, or time out the operation.

        Args:
            name: The name of the timer that fired.
            now: The current time, in nanoseconds.

        Returns:
            The effects for the driver to execute.
        """
        if self._op is None or name != COROUTINE_TIMER:
            return ()
        if self._wake_at < self._deadline:
            return self._resume(None, now)
        assert self._coroutine is not None
        self._coroutine.close()
        complete = fail if self._op.f == "read" else info
        return self._complete(complete(self._op, "timeout"), [])

    def _resume(self, reply: ReceivedReply | None, now: Nanos) -> Iterable[Effect]:
        """Send `reply` to the operation's generator, and run it until it waits or returns."""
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
            self._pending_request = step.message
            delay = step.timeout
            effects.append(Send(step.to, step.message))
        elif isinstance(step, Sleep):
            self._pending_request = None
            delay = step.delay
        else:
            raise self._usage_error(f"yielded {step!r}", "SendAndWait, Sleep, Send or ReportState")
        if not isinstance(delay, int):
            raise self._usage_error(f"waits {delay!r}", "integer nanoseconds, such as SECOND // 10")
        self._wake_at = min(now + delay, self._deadline)
        effects.append(SetTimer(COROUTINE_TIMER, max(0, self._wake_at - now)))
        return effects

    def _usage_error(self, problem: str, expected: str) -> TypeError:
        name = getattr(self._run, "__qualname__", "a client")
        return TypeError(f"{name} {problem}: expected {expected}")

    def _complete(self, op: Op, effects: list[Effect]) -> Iterable[Effect]:
        """End the current operation, and report its completion `op` to the driver.

        Returns `effects` with a `CompleteOp` effect appended.
        """
        if not isinstance(op, Op):
            raise self._usage_error(
                f"returned {op!r}", "ok(op, ...), fail(op, ...) or info(op, ...)"
            )
        self._op = self._coroutine = self._pending_request = None
        effects.append(CompleteOp(op))
        return effects
