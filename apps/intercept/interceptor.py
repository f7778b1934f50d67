"""Apply rules to the requests on a TCP connection, without I/O.

The TCP relays of a live run and the network of the process simulator pass each connection through
an `Interceptor`. It must see a connection from its first byte, because a rule that is added later
has to know where the next request begins. A request that no rule affects arrives as it was sent.

A crash does not have to happen at an exact instruction. The interceptor discards everything that
the connection carries from the step on, so the sender stays blocked there until the nemesis kills
the node.
"""

from __future__ import annotations

import itertools
import re
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Protocol

from msgspec import Struct

from weaklink.apps.intercept.protocols.connection import UNKNOWN_PROTOCOL, DecodedConnection
from weaklink.apps.intercept.protocols.decoder import MAX_TABLE_SIZE, ErrorScope, Request
from weaklink.apps.intercept.protocols.http1 import Http1Decoder
from weaklink.apps.intercept.repetition import Repetition, RepetitionPort, WriteBarrier
from weaklink.apps.intercept.step_tracker import StepOccurrence, StepTracker
from weaklink.apps.intercept.steps import (
    DELIVERY_PREFIX,
    EMPTY_REPLY_SUFFIX,
    OTHER_PROTOCOL,
    TERMINATION_DELAY,
    RequestRule,
    StepEffect,
    StepKind,
)
from weaklink.apps.intercept.tls_termination import EncryptedCopy, TlsBridge
from weaklink.apps.intercept.traffic_log import label_position
from weaklink.harness.base.durations import MS
from weaklink.nemesis.actions import CLIENTS, DirectedLink

# A short message in an unknown protocol can look like the beginning of a known one.
DETECTION_TIMEOUT = 200 * MS
MIN_STREAM_OPERATIONS = 2  # Any response can overlap the start of one operation by chance.
FRAGMENT_INTERVAL = 3 * MS
MAX_FRAGMENTS = 64
FRAGMENTS_PER_CHUNK = 8
# A connection goes silent only after TCP has acknowledged the step, which may take several writes.
# Otherwise it would depend on timing whether keepalive works: Linux sends no probe while it
# retransmits.
SILENCE_DELAY = 250 * MS
_WRITE_KINDS = (StepKind.WRITE, StepKind.UNCOMMITTED_WRITE)
_UTF8_CONTINUATION = re.compile(rb"[\x80-\xbf]")


class Forwarding(Struct):
    """What the driver must do on an intercepted connection, in this order.

    Attributes:
        to_server: Bytes to send to the server.
        eof_to_server: Whether to end the stream to the server.
        to_client: Bytes to send to the client.
        eof_to_client: Whether to end the stream to the client.
        reset_client: Whether to reset the client's connection.
        silence: Whether to drop all further packets from both ends, without acknowledging them.
        reset_server: Whether to reset the server's connection, even if it is silent.
    """

    to_server: bytes = b""
    eof_to_server: bool = False
    to_client: bytes = b""
    eof_to_client: bool = False
    reset_client: bool = False
    silence: bool = False
    reset_server: bool = False


class InterceptorPort(RepetitionPort, Protocol):
    """The driver's side of an intercepted connection."""

    def forward(self, output: Forwarding) -> None:
        """Execute the interceptor's output."""
        ...

    def random(self) -> float:
        """Return a uniform value in [0, 1)."""
        ...


class _HeldData(Struct):
    data: bytearray
    is_released: bool = False


class _OpenResponse(Struct):
    """An unfinished HTTP response, and how many client operations more data has followed."""

    client_requests: int
    operations: int = 0


class _Outbox:
    """The bytes on their way to one end of a connection."""

    def __init__(self) -> None:
        self.ready: list[bytes] = []
        self.held: deque[_HeldData] = deque()
        self.is_discarding = self.has_ended = self._has_sent_eof = False

    def write(self, data: bytes) -> None:
        if self.is_discarding or self.has_ended:
            return
        if self.held:
            self.held[-1].data += data
        else:
            self.ready.append(data)

    def hold(self) -> _HeldData:
        """Hold back everything that is written from now on, until the result is released."""
        self.held.append(_HeldData(bytearray()))
        return self.held[-1]

    def take(self) -> tuple[bytes, bool]:
        """Return the bytes to send now, and whether the stream ends after them."""
        if not (self.ready or self.held or self.has_ended):
            return b"", False
        while self.held and self.held[0].is_released:
            self.ready.append(bytes(self.held.popleft().data))
        data = b"".join(self.ready)
        self.ready = []
        is_eof = self.has_ended and not (self.held or self._has_sent_eof)
        if is_eof:
            self._has_sent_eof = True
        return data, is_eof


class Interceptor:
    """The state machine of one TCP connection. It is the observer of the connection's decoder.

    Args:
        link: The node that opened the connection, and the node that accepted it.
        tracker: The run's steps and rules.
        port: Executes the output.

    Attributes:
        site: The line of the user's code that sends the next data. The driver sets it.
        sender_handle: The same for the process, as in `StepOrigin`.
        tls: Decrypts the input and encrypts the output, once a handshake has been accepted.
    """

    def __init__(self, link: DirectedLink, tracker: StepTracker, port: InterceptorPort) -> None:
        self.site = ""
        self.sender_handle = 0
        self.tls: TlsBridge | None = None
        self.is_from_clients = link[0] == CLIENTS
        self._link = link
        self._tracker = tracker
        self._port = port
        self._connection = DecodedConnection(self, tracker.shared)
        self._to_server = _Outbox()
        self._to_client = _Outbox()
        self._must_reset = self._is_closed = False
        self._at_reply_end: dict[Request, Callable[[], object]] = {}
        self._number = next(tracker.connection_numbers)
        self._batch_error = ""  # The server cannot recover between requests that arrive together.
        self._open_responses: dict[Request, _OpenResponse] = {}
        self._fragments_left = 0
        self._repetition: Repetition | None = None
        self._undecoded: Request | None = None  # Until the server replies.
        self._position = self._client_requests = 0
        self._asked_at = 0  # The tracker's `client_requests` at the latest request.
        self._last_empty_reply = 0, ""  # The same, with the label.

    def feed(self, data: bytes, *, is_from_client: bool) -> None:
        """Process the bytes that one end sends. Empty `data` means the end of its stream."""
        if self._to_server.is_discarding:
            return
        if is_from_client and self._tracker.tls and not self.tls and self._connection.allows_tls:
            self.tls = self._tracker.tls.accept(self._link[1], data)

        chunks = self.tls.decrypt(data, is_from_client=is_from_client) if self.tls else (data,)
        for chunk in chunks:
            if not self._to_server.is_discarding:
                self._decode(chunk, is_from_client=is_from_client)
        self._flush()

    def _decode(self, data: bytes, *, is_from_client: bool) -> None:
        """Pass plaintext to the decoder. Empty `data` means the end of the sender's stream."""
        message = self._find_streamed_message() if data and not is_from_client else None
        if message:
            self._observe(message, is_reply=True)
        self._connection.feed(data, is_from_client=is_from_client)
        self._batch_error = ""
        if message:
            self.on_reply_end(message)

        if self._connection.is_detecting:
            self._port.call_later(DETECTION_TIMEOUT, self._end_detection)
        has_server_closed = not data and not is_from_client
        if self._connection.stop_reason or has_server_closed:
            for request in list(self._at_reply_end):  # The decoder cannot report their ends now.
                self.on_reply_end(request)

        if not data:
            if self._repetition and not is_from_client:
                self._repetition.on_reply_data(b"")
            outbox = self._to_server if is_from_client else self._to_client
            if not outbox.is_discarding:
                outbox.has_ended = True

    def _find_streamed_message(self) -> Request | None:
        """Return a delivery if the server's data continues a stream, such as server-sent events."""
        now = self._tracker.client_requests
        for request, response in self._open_responses.items():
            if response.client_requests != now:
                response.client_requests = now
                response.operations += 1
                if response.operations >= MIN_STREAM_OPERATIONS:
                    return Request(f"{DELIVERY_PREFIX}more of {request.label}", StepKind.READ)
        return None

    def count_held_bytes(self, *, is_from_client: bool) -> int:
        """Return how many bytes a rule holds back. The driver should slow their sender down."""
        held = (self._to_server if is_from_client else self._to_client).held
        return sum(len(chunk.data) for chunk in held) if held else 0

    def abort(self) -> bool:
        """Reset both ends, and return whether the connection was still open."""
        if self._to_server.is_discarding:  # Another fault decides what the ends learn.
            return False
        self._drop_connection()
        self._port.forward(Forwarding(reset_client=True, reset_server=True))
        return not (self._to_server.has_ended or self._to_client.has_ended)

    def _end_detection(self) -> None:
        if self._connection.is_detecting:
            self._connection.stop_decoding(UNKNOWN_PROTOCOL)
            self._flush()

    def _flush(self) -> None:
        must_reset = self._must_reset
        self._must_reset = False
        output = Forwarding(*self._to_server.take(), *self._to_client.take(), must_reset)
        if self.tls:
            output.to_server = self.tls.encrypt(
                output.to_server, is_last=output.eof_to_server, is_to_client=False
            )
            output.to_client = self.tls.encrypt(
                output.to_client, is_last=output.eof_to_client, is_to_client=True
            )
        self._port.forward(output)

    # The methods of a ConnectionObserver

    @property
    def allows_queries(self) -> bool:
        return self._tracker.allows_queries and not self.is_from_clients

    @property
    def persistent_error(self) -> str:
        return self._batch_error or self._tracker.find_persistent_error(self._link)

    def send_to_server(self, data: bytes) -> None:
        if self._repetition:
            self._repetition.on_request_data(data)
        self._to_server.write(data)

    def send_to_client(self, data: bytes) -> None:
        if self._repetition:
            self._repetition.on_reply_data(data)
        if self._fragments_left <= 0:
            self._to_client.write(data)
            return
        for fragment in _split_into_fragments(data):
            self._fragments_left -= 1
            release = self._start_hold(self._to_client)
            self._port.call_later(len(self._to_client.held) * FRAGMENT_INTERVAL, release)
            self._to_client.write(fragment)

    def on_request(self, request: Request) -> str:
        request.site = self.site
        self._asked_at = self._tracker.client_requests
        barrier = self._tracker.write_barrier
        if barrier and request.kind in _WRITE_KINDS and not self.is_from_clients:
            step = self._tracker.make_step(self._link, request.label)
            barrier.wait(step, self._start_hold(self._to_server), self._port.call_later)

        rule = self._observe(request, is_reply=False)
        if rule and rule.error:
            return rule.error
        return self._batch_error if self._batch_error in request.errors else ""

    def on_reply(self, request: Request, *, status: str = "", is_empty: bool = False) -> None:
        if is_empty or self._asked_at != self._tracker.client_requests:
            self._detect_wait(request, is_empty=is_empty)
        if self._repetition and self._repetition.request is request:
            self._repetition.on_reply()
        if (
            request.method
            and not self.is_from_clients
            and len(self._open_responses) < MAX_TABLE_SIZE
        ):
            self._open_responses[request] = _OpenResponse(self._tracker.client_requests)

        if not is_empty:
            self._observe(request, is_reply=True, status=status)
        elif request.kind is StepKind.WRITE:
            # This is usually an idle poll, but the reply does not prove that nothing was written.
            empty = Request(request.label + EMPTY_REPLY_SUFFIX, StepKind.READ, site=request.site)
            self._observe(empty, is_reply=True, status=status)
            if callback := self._at_reply_end.pop(empty, None):
                self._at_reply_end[request] = callback

    def _detect_wait(self, request: Request, *, is_empty: bool) -> None:
        """Report a request that was pending when a client's request began, or an idle poll."""
        if self.is_from_clients or request.kind is StepKind.SETUP:
            return
        now = self._tracker.client_requests
        if self._asked_at != now:
            self._tracker.count_wait(self._link, request.label, is_conclusive=not self._asked_at)
        elif self._last_empty_reply == (now, request.label):
            self._tracker.count_wait(self._link, request.label, is_conclusive=True)
        if is_empty:
            self._last_empty_reply = now, request.label

    def on_reply_end(self, request: Request) -> None:
        self._open_responses.pop(request, None)
        if callback := self._at_reply_end.pop(request, None):
            callback()

    def on_undecoded(self, data: bytes, *, is_from_client: bool) -> None:
        """Treat the data that the client sends between two replies as one request."""
        request = self._undecoded
        tracker = self._tracker
        if not is_from_client:
            self._undecoded = None
            if request:
                self.on_reply(request)
            return

        label = "" if request else self._label_next_position()
        if (reason := self._connection.stop_reason) == UNKNOWN_PROTOCOL:
            tracker.traffic.add_stream_data(self._link, label, self.site, data)
        else:
            tracker.traffic.add_unlabeled_data(self._link, data, reason)
        if label:
            self._undecoded = Request(label, StepKind.WRITE)
            self.on_request(self._undecoded)

    def _label_next_position(self) -> str:
        if self._client_requests != self._tracker.client_requests and not self.is_from_clients:
            self._client_requests = self._tracker.client_requests
            self._position = 0
        self._position += 1
        return label_position(self._position)

    def close(self) -> None:
        if not self._to_client.is_discarding:
            self._to_server.has_ended = self._to_client.has_ended = self._is_closed = True
            self._discard_all()

    # Effects

    def _observe(self, request: Request, *, is_reply: bool, status: str = "") -> RequestRule | None:
        """Report a request or reply to the tracker. Apply and return the rule that it selects."""
        if self._to_client.is_discarding:
            return None
        decoder = self._connection.decoder
        protocol = decoder.name if decoder else OTHER_PROTOCOL
        occurrence = StepOccurrence(
            self._link,
            request,
            request.site,
            protocol,
            is_reply,
            status,
            self.sender_handle,
            self._number,
        )

        if rule := self._tracker.observe(occurrence, self._port.random):
            self._apply(rule, occurrence)
            scope = decoder.errors.get(rule.error) if decoder else None
            if scope is ErrorScope.CONNECTION:
                self._tracker.report_broken(self, rule.error)
            elif scope is ErrorScope.PERIOD and not request.method:  # HTTP's may be per request.
                self._batch_error = rule.error
        return rule

    def _apply(self, rule: RequestRule, occurrence: StepOccurrence) -> None:
        """Start a rule's effect on the connection. The decoder injects an error itself."""
        report = partial(self._tracker.report_effect, rule, occurrence)
        match rule.effect:
            case StepEffect.CRASH_AFTER_REPLY | StepEffect.POWER_LOSS:
                self._at_reply_end[occurrence.request] = report
                return
            case effect if effect.is_crash:
                self._discard_all()
                self._tracker.call_on_removal(rule, self._reset)
            case StepEffect.REPEAT | StepEffect.REPEAT_CONCURRENTLY:
                self._repeat(rule, occurrence)
                return
            case StepEffect.RESET:
                self._reset()
            case StepEffect.LOSE_REPLY:
                # Let the server finish, unless its reply is a stream that outlasts the rule.
                self._to_client.is_discarding = True
                self._at_reply_end[occurrence.request] = self._reset
                self._tracker.call_on_removal(rule, self._reset)
            case StepEffect.HOLD | StepEffect.LONG_HOLD:
                self._hold(self._to_server, rule)
            case StepEffect.TERMINATE:
                self._hold(self._to_client, rule)
                self._port.call_later(TERMINATION_DELAY, report)
                return
            case StepEffect.DELAY_REPLY:
                self._hold(self._to_client, rule)
            case StepEffect.FRAGMENT_REPLY:
                self._fragments_left = MAX_FRAGMENTS
                self._at_reply_end[occurrence.request] = self._end_fragments
            case StepEffect.OUTAGE:
                self._tracker.start_outage(rule, self._link[1])
            case StepEffect.SILENCE:
                self._silence(rule)
        report()

    def _silence(self, rule: RequestRule) -> None:
        self._drop_connection()
        forward = self._port.forward
        self._port.call_later(SILENCE_DELAY, partial(forward, Forwarding(silence=True)))
        # The server must eventually release the session's locks, which no client can do for it.
        release = partial(forward, Forwarding(silence=True, reset_server=True))
        self._tracker.call_on_removal(rule, release)

    def _drop_connection(self) -> None:
        self._flush()
        self._discard_all()
        self._is_closed = True
        self._to_server.held.clear()
        self._to_client.held.clear()

    def _discard_all(self) -> None:
        """Let neither end learn anything more, not even of the end of a stream."""
        self._to_server.is_discarding = self._to_client.is_discarding = True

    def _reset(self) -> None:
        if not self._is_closed:
            self._discard_all()
            self._to_client.held.clear()
            self._to_server.has_ended = self._must_reset = self._is_closed = True
            self._flush()

    def _hold(self, outbox: _Outbox, rule: RequestRule) -> None:
        release = self._start_hold(outbox)
        if rule.delay:
            self._port.call_later(rule.delay, release)
        else:
            self._tracker.call_on_removal(rule, release)

    def _start_hold(self, outbox: _Outbox) -> Callable[[], None]:
        return partial(self._release, outbox.hold())

    def _release(self, held: _HeldData) -> None:
        held.is_released = True
        self._flush()

    def _repeat(self, rule: RequestRule, occurrence: StepOccurrence) -> None:
        tracker = self._tracker
        is_concurrent = rule.effect is StepEffect.REPEAT_CONCURRENTLY
        barrier = WriteBarrier()

        def report(obstacle: str) -> None:
            if obstacle:
                tracker.report_skip(rule, occurrence, f"the request cannot be repeated: {obstacle}")
                return
            tracker.report_effect(rule, occurrence)
            if is_concurrent:
                tracker.write_barrier = barrier

        def on_end(must_reset: bool) -> None:
            self._repetition = None
            if tracker.write_barrier is barrier:
                tracker.write_barrier = None
            if must_reset:
                self._reset()

        if occurrence.protocol != Http1Decoder.name:
            report("it is not decoded as HTTP/1")
        elif self._repetition:
            report("it is pipelined behind another repeated request")
        else:
            self._repetition = Repetition(
                occurrence.request,
                self._port.call_later,
                lambda copy: self._port.send_copy(EncryptedCopy(copy) if self.tls else copy),
                is_concurrent=is_concurrent,
                hold_request=partial(self._start_hold, self._to_server),
                hold_reply=partial(self._start_hold, self._to_client),
                report=report,
                on_end=on_end,
            )
            tracker.call_on_removal(rule, self._repetition.end)

    def _end_fragments(self) -> None:
        self._fragments_left = 0


def _split_into_fragments(data: bytes) -> list[bytes]:
    """Split data evenly, next to both ends, and inside the first multibyte UTF-8 character."""
    size = len(data)
    cuts = {1, size - 1, *(size * i // FRAGMENTS_PER_CHUNK for i in range(FRAGMENTS_PER_CHUNK + 1))}
    if match := _UTF8_CONTINUATION.search(data):
        cuts.add(match.start())
    return [data[start:end] for start, end in itertools.pairwise(sorted(cuts))]
