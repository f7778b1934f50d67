"""Send a copy of an intercepted request on a second connection, without I/O.

The sender does not know of the copy, so it could misread a reply: it would take the 409 that one
of the two gets for proof that nothing happened. It therefore gets the original's reply only if the
copy was rejected or got the same reply. See "Repeated requests" in apps/docs/reference/sweep.md.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Protocol

from weaklink.apps.intercept.protocols.decoder import Request, UndecodableError
from weaklink.apps.intercept.steps import Step
from weaklink.harness.base.durations import MS, SECOND, Nanos

REPLY_BODY_TIMEOUT = SECOND  # A stream never ends, and neither does a large reply while it is held.
LONG_ROUNDS = (300 * MS,) * 3  # These let the slower copy open its connections.
SHORT_ROUNDS = (50 * MS,) * 8

Callback = Callable[[], None]
CallLater = Callable[[Nanos, Callback], None]


class RequestCopy(Protocol):
    """The client's end of a connection that a driver opens for an interceptor."""

    def on_connect(self) -> bytes:
        """Return the bytes to send."""
        ...

    def on_data(self, data: bytes) -> bytes | None:
        """Receive bytes, and return any to send. b"" means that the connection ended or failed."""
        ...


class RepetitionPort(Protocol):
    """What a repetition needs from the driver."""

    def call_later(self, delay: Nanos, callback: Callback) -> None:
        """Call `callback` after `delay` nanoseconds."""
        ...

    def send_copy(self, copy: RequestCopy) -> Callable[[], object]:
        """Start another connection from the same sender to the same port.

        Returns:
            A function that closes it, and that may be called more than once.
        """
        ...


class WriteBarrier:
    """Holds writes and releases them together, so that two copies both check before one writes.

    The number of rounds is limited, to stay below the application's timeouts. Polls are writes too,
    and must not use the rounds up before a slow request gets to its first write. Each service
    therefore has separate rounds, and a step gets at most one of the long ones.
    """

    def __init__(self) -> None:
        self._by_service: defaultdict[str, _ServiceBarrier] = defaultdict(_ServiceBarrier)

    def wait(self, step: Step, release: Callback, call_later: CallLater) -> None:
        """Call `release` at the end of the current round of the service that sends `step`."""
        self._by_service[step.sender].wait(step, release, call_later)


class _ServiceBarrier:
    def __init__(self) -> None:
        self._long_rounds = list(LONG_ROUNDS)
        self._short_rounds = list(SHORT_ROUNDS)
        self._steps_with_long_round: set[Step] = set()
        self._waiting: list[Callback] = []
        self._running_timers = 0

    def wait(self, step: Step, release: Callback, call_later: CallLater) -> None:
        """Hold a write until the current round ends. Start a round if none is in progress."""
        if self._long_rounds and step not in self._steps_with_long_round:
            # If a poll has already started a round, this extends it.
            self._steps_with_long_round.add(step)
            self._start_timer(self._long_rounds.pop(), call_later)
        elif not self._waiting:
            self._start_timer(self._short_rounds.pop() if self._short_rounds else 0, call_later)
        self._waiting.append(release)

    def _start_timer(self, duration: Nanos, call_later: CallLater) -> None:
        self._running_timers += 1
        call_later(duration, self._on_timer)

    def _on_timer(self) -> None:
        self._running_timers -= 1
        if self._running_timers:
            return
        waiting = self._waiting
        self._waiting = []
        for release in waiting:
            release()


class Repetition:
    """The state of one repeated request. It is the `RequestCopy` of its second connection.

    Args:
        request: The original, of which nothing has been forwarded yet.
        call_later: As in `RepetitionPort`, like `send_copy`.
        is_concurrent: Whether the copy is sent with the original, rather than after its reply.
        hold_request: Holds what the sender sends next, and returns a function that releases it.
        hold_reply: The same for the receiver.
        report: Called with "" when the copy is sent, or with the reason why it cannot be.
        on_end: Called with whether the sender's connection must be reset.
    """

    def __init__(
        self,
        request: Request,
        call_later: CallLater,
        send_copy: Callable[[RequestCopy], Callable[[], object]],
        *,
        is_concurrent: bool,
        hold_request: Callable[[], Callback],
        hold_reply: Callable[[], Callback],
        report: Callable[[str], None],
        on_end: Callable[[bool], None],
    ) -> None:
        from weaklink.apps.intercept.protocols.http1_capture import CapturedRequest, ResponseDigest

        self.request = request
        self._is_concurrent = is_concurrent
        self._call_later = call_later
        self._send_copy = send_copy
        self._hold_request = hold_request
        self._hold_reply = hold_reply
        self._report = report
        self._on_end = on_end
        self._captured = CapturedRequest()
        self._reply = ResponseDigest(request.method)
        self._copy_reply = ResponseDigest(request.method)
        self._release_request: Callback | None = None
        self._release_reply: Callback | None = None
        self._close_copy: Callable[[], object] | None = None
        self._is_sent = self._is_reply_overdue = self._has_ended = False

    def on_request_data(self, data: bytes) -> None:
        """Observe the sender's bytes, before they are forwarded."""
        if self._captured.is_complete:
            return
        try:
            self._captured.feed(data)
        except UndecodableError as error:
            self._give_up(str(error))
        if self._captured.is_complete and self._is_concurrent:
            self._release_request = self._hold_request()
            self._close_copy = self._send_copy(self)

    def on_reply(self) -> None:
        """Hold the original's reply, which begins now."""
        if self._captured.is_complete:
            self._release_reply = self._hold_reply()
            self._call_later(REPLY_BODY_TIMEOUT, self._on_reply_timeout)
        else:
            self._give_up("the receiver replied before it was complete")

    def on_reply_data(self, data: bytes) -> None:
        """Observe the receiver's bytes, or b"" for the end of its stream."""
        if self._release_reply or not data:
            self._reply.feed(data)
            self._advance()

    def on_connect(self) -> bytes:
        self._is_sent = True
        self._report("")
        if self._release_request:
            self._release_request()
        return bytes(self._captured.data)

    def on_data(self, data: bytes) -> None:
        if self._is_sent:
            self._copy_reply.feed(data)
            self._advance()
        else:
            self._give_up("the receiver refused a second connection")

    def end(self) -> None:
        """Stop waiting for replies, and let the sender continue."""
        if self._has_ended:
            return
        self._has_ended = True
        is_consistent = self._copy_reply.is_rejection or self._copy_reply.equals(self._reply)
        self._on_end(self._is_sent and not is_consistent)
        for callback in (self._close_copy, self._release_request, self._release_reply):
            if callback:
                callback()

    def _on_reply_timeout(self) -> None:
        self._is_reply_overdue = True
        self._advance()

    def _advance(self) -> None:
        """Once the original's reply has ended or is overdue, send the copy or finish."""
        if self._copy_reply.has_ended and self._close_copy:
            self._close_copy()  # The receiver may serve one connection at a time.
        if self._has_ended or not (self._reply.has_ended or self._is_reply_overdue):
            return
        if not self._captured.is_complete:
            self._give_up("the receiver closed the connection before it was complete")
        elif self._close_copy is None:
            self._close_copy = self._send_copy(self)
        elif self._copy_reply.has_ended:
            self.end()

    def _give_up(self, reason: str) -> None:
        if not self._has_ended:
            self._report(reason)
            self.end()
