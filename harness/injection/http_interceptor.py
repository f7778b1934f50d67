"""Apply request-level faults to the bytes of a TCP connection, without I/O.

The TCP relays of a live run and the network of the process simulator pass each connection through
an `HttpInterceptor`. It must see a connection from its first byte, because a fault that starts
later has to know where the next request begins.

h11 only finds the boundaries of messages. The original bytes are forwarded, so a request that no
fault affects arrives exactly as it was sent. Once a connection carries anything but HTTP/1, the
rest of it is forwarded without parsing.
"""

from __future__ import annotations

import functools
import re
from collections import Counter
from collections.abc import Callable
from enum import Enum, auto
from http import HTTPMethod, HTTPStatus
from urllib.parse import unquote

import h11
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.nemesis import CLIENTS, DirectedLink, DisruptRequests
from weaklink.harness.contracts.request_faults import (
    INJECTED_RESPONSE_HEADER,
    AffectedRequest,
    RequestEffect,
)

MAX_HEAD_BYTES = 1 << 16
_REQUEST_LINE = re.compile(rb"\S+ \S+ HTTP/1\.[01]\r?\n")
_REQUEST_PREFIXES = tuple(f"{method} /".encode() for method in HTTPMethod)
_TARGET_PATH = re.compile(r"(?:\w+://[^/?]*)?([^?]*)")
_CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"
_INJECTED_BODY = b'{"error": "injected by Weaklink"}\n'


class RequestFaults:
    """The active request-level faults of a run.

    Args:
        on_affected: Called with each request that a fault affects.

    Attributes:
        active: The faults by tag, in the order in which they started.
    """

    def __init__(self, on_affected: Callable[[AffectedRequest], object]) -> None:
        self.active: dict[str, DisruptRequests] = {}
        self._counts: Counter[str] = Counter()
        self._on_affected = on_affected

    def add(self, action: DisruptRequests) -> None:
        """Activate a fault."""
        self.active[action.tag] = action

    def heal(self, tag: str) -> dict[str, int]:
        """Remove a fault, and return `{"requests": count}` if it affected any."""
        del self.active[tag]
        count = self._counts.pop(tag, 0)
        return {"requests": count} if count else {}

    def create_interceptor(
        self, link: DirectedLink, random: Callable[[], float]
    ) -> HttpInterceptor:
        """Return the state machine for a new connection on `link`."""
        return HttpInterceptor(link, self, random)

    def select(
        self, link: DirectedLink, method: str, path: str, random: Callable[[], float]
    ) -> DisruptRequests | None:
        """Return the oldest active fault that selects a request, if any."""
        for fault in self.active.values():
            if (
                link in fault.links
                and fault.method in ("", method)
                and (not fault.path or _compile_path(fault.path).fullmatch(unquote(path)))
                and (fault.probability >= 1 or random() < fault.probability)
            ):
                return fault
        return None

    def record(self, request: AffectedRequest) -> None:
        """Count and report an affected request."""
        self._counts[request.fault] += 1
        self._on_affected(request)


@functools.cache
def _compile_path(pattern: str) -> re.Pattern[str]:
    """Compile a path in which `*` matches any text, and `{name}` matches one segment."""
    parts = re.split(r"(\*|\{\w+\})", unquote(pattern))
    parts[::2] = map(re.escape, parts[::2])
    parts[1::2] = [".*" if wildcard == "*" else "[^/]+" for wildcard in parts[1::2]]
    return re.compile("".join(parts), re.DOTALL)


class Forwarding(Struct):
    """What the driver must do after an input to an `HttpInterceptor`, in this order.

    Attributes:
        to_server: Bytes to send to the server.
        eof_to_server: Whether to end the stream to the server.
        to_client: Bytes to send to the client.
        eof_to_client: Whether to end the stream to the client.
        reset_client: Whether to reset the client's connection.
        delay: If nonzero, call `on_delay_elapsed` after this many nanoseconds.
        discarded: Whether the input will never be forwarded, so that its sender must not wait for
            the receiver to read it.
    """

    to_server: bytes = b""
    eof_to_server: bool = False
    to_client: bytes = b""
    eof_to_client: bool = False
    reset_client: bool = False
    delay: Nanos = 0
    discarded: bool = False


class _Part(Enum):
    """The part of a message that is expected next."""

    HEAD = auto()
    BODY = auto()
    END = auto()


class _MessageReader:
    """Splits the bytes of one HTTP message into its head and the pieces of its body.

    Each message gets a new h11 connection. The client and the server then decide alone whether a
    connection is reused; h11 would refuse that for HTTP/1.0.

    Attributes:
        pending: The bytes that `read` has not returned yet, including those of later messages.
    """

    def __init__(self, parser: h11.Connection) -> None:
        self.parser, self.part, self.pending = parser, _Part.HEAD, b""

    def feed(self, data: bytes) -> None:
        if data:
            self.pending += data
            self.parser.receive_data(data)

    def read(self) -> tuple[object, bytes]:
        """Return the next h11 event other than body data, and the bytes up to its end.

        Raises:
            h11.RemoteProtocolError: If the message is malformed.
        """
        while isinstance(event := self.parser.next_event(), h11.Data):
            pass
        if isinstance(event, h11.Request | h11.Response):
            self.part = _Part.BODY
        elif isinstance(event, h11.EndOfMessage):
            self.part = _Part.END
        size = len(self.pending) - len(self.parser.trailing_data[0])
        data, self.pending = self.pending[:size], self.pending[size:]
        return event, data

    def take_pending(self) -> bytes:
        """Return the unparsed bytes. The reader cannot parse after that."""
        data, self.pending = self.pending, b""
        return data


class _Mode(Enum):
    """How an interceptor treats the bytes of its connection."""

    FORWARD = auto()  # Parse and forward.
    REJECT = auto()  # Discard the request, and then respond with the fault's status.
    LOSE = auto()  # Discard the response, and then reset the connection.
    TUNNEL = auto()  # Forward without parsing.
    CLOSED = auto()  # A fault has ended the connection.


class HttpInterceptor:
    """The state machine of one TCP connection, on which faults may affect HTTP requests.

    It handles one request at a time. A pipelined request waits for the previous response.

    Args:
        link: The node that opened the connection, and the node that accepted it.
        faults: The run's faults, which may change at any time.
        random: Returns a uniform value in [0, 1).
    """

    def __init__(
        self, link: DirectedLink, faults: RequestFaults, random: Callable[[], float]
    ) -> None:
        self._link, self._faults, self._random = link, faults, random
        self._mode = _Mode.FORWARD
        self._output = Forwarding()
        self._request = _make_request_reader()
        self._response: _MessageReader | None = None  # None until the request's head is read.
        self._method = self._path = ""
        self._fault: DisruptRequests | None = None  # The fault that selected the current request.
        self._awaits_continue = False
        self._delayed: list[bytes] | None = None  # Not None while a response is held back.
        self._has_client_eof = self._has_server_eof = False
        self._sent_eof_to_server = self._sent_eof_to_client = False

    def on_client_data(self, data: bytes) -> Forwarding:
        """Process bytes from the client. Empty `data` means the end of the stream."""
        self._has_client_eof |= not data
        if self._mode is _Mode.TUNNEL:
            self._output.to_server = data
        elif self._mode is not _Mode.CLOSED:
            self._awaits_continue = False
            self._request.feed(data)
        return self._advance(discarding_mode=_Mode.REJECT)

    def on_server_data(self, data: bytes) -> Forwarding:
        """Process bytes from the server. Empty `data` means the end of the stream."""
        if self._mode in (_Mode.REJECT, _Mode.CLOSED):
            return Forwarding(discarded=True)
        self._has_server_eof |= not data
        if self._mode is not _Mode.TUNNEL and self._response is not None:
            self._response.feed(data)
        else:
            self._stop_parsing()  # An HTTP server does not speak first.
            self._send_to_client(data)
        return self._advance(discarding_mode=_Mode.LOSE)

    def on_delay_elapsed(self) -> Forwarding:
        """Release the response that was held back."""
        delayed, self._delayed = self._delayed or (), None
        self._send_to_client(b"".join(delayed))
        return self._advance()

    def _advance(self, discarding_mode: _Mode | None = None) -> Forwarding:
        """Parse as much as possible, and return the accumulated output."""
        try:
            while self._is_parsing() and (
                self._read_request() or self._read_response() or self._finish_exchange()
            ):
                pass
        except h11.ProtocolError:
            self._stop_parsing()
        is_truncated = self._has_client_eof and self._request.part is not _Part.END
        if self._has_server_eof or (is_truncated and self._mode is not _Mode.LOSE):
            self._stop_parsing()
        self._forward_eofs()
        output, self._output = self._output, Forwarding()
        output.discarded = self._mode in (discarding_mode, _Mode.CLOSED)
        return output

    def _is_parsing(self) -> bool:
        return self._mode not in (_Mode.TUNNEL, _Mode.CLOSED)

    def _forward_eofs(self) -> None:
        """End each stream whose sender has ended it, unless data must still precede that."""
        is_server_done = self._mode in (_Mode.REJECT, _Mode.CLOSED) or (
            self._has_client_eof and not self._request.pending
        )
        if is_server_done and not self._sent_eof_to_server:
            self._output.eof_to_server = self._sent_eof_to_server = True
        is_client_done = self._has_server_eof and self._delayed is None
        if is_client_done and self._mode is _Mode.TUNNEL and not self._sent_eof_to_client:
            self._output.eof_to_client = self._sent_eof_to_client = True

    def _read_request(self) -> bool:
        """Process the available bytes of the request, and return whether a part was completed."""
        request = self._request
        if (part := request.part) is _Part.END:
            return False
        if part is _Part.HEAD and not _may_start_request(request.pending):
            self._stop_parsing()
            return False
        event, data = request.read()
        if isinstance(event, h11.Request):
            self._start_exchange(event)
        if self._mode in (_Mode.FORWARD, _Mode.LOSE):
            self._output.to_server += data
        elif self._mode is _Mode.REJECT and request.part is _Part.END:
            self._inject_response()
        return event is not h11.NEED_DATA

    def _start_exchange(self, head: h11.Request) -> None:
        """Select the fault for a request, and apply it if the server must not get the request."""
        target = _TARGET_PATH.match(head.target.decode("latin-1"))
        self._method, self._path = head.method.decode(), (target and target[1]) or "/"
        self._response = _make_response_reader(head)
        self._awaits_continue = (
            self._request.parser.they_are_waiting_for_100_continue and not self._request.pending
        )
        self._fault = fault = self._faults.select(
            self._link, self._method, self._path, self._random
        )
        if fault and fault.effect is RequestEffect.RESET:
            self._record(fault)
            self._reset()
        elif fault and fault.effect is RequestEffect.STATUS:
            # Read the whole request first. Many clients do not look for a response while they send.
            self._record(fault, fault.status)
            self._mode = _Mode.REJECT
            self._send_to_client(_CONTINUE if self._awaits_continue else b"")

    def _read_response(self) -> bool:
        """Process the available bytes of the response, and return whether a part was completed."""
        response = self._response
        if response is None or response.part is _Part.END or self._mode is _Mode.CLOSED:
            return False
        event, data = response.read()
        is_switch = response.parser.their_state is h11.SWITCHED_PROTOCOL
        if isinstance(event, h11.Response | h11.InformationalResponse):
            if is_switch or isinstance(event, h11.Response):
                self._start_response(event.status_code)
            elif event.status_code == HTTPStatus.CONTINUE:
                self._awaits_continue = False
        if self._mode is not _Mode.LOSE:
            self._send_to_client(data)
        if is_switch:
            self._stop_parsing()
        return event is not h11.NEED_DATA

    def _start_response(self, status: int) -> None:
        """Delay or lose a final response, unless the request's fault has been healed since."""
        fault = self._fault
        if fault is None or self._faults.active.get(fault.tag) is not fault:
            return
        self._record(fault, status)
        if fault.effect is RequestEffect.DELAY:
            self._delayed, self._output.delay = [], fault.delay
        else:
            self._mode = _Mode.LOSE

    def _finish_exchange(self) -> bool:
        """Prepare for the next request if this one is over, and return whether it was."""
        response = self._response
        if not self._is_parsing() or response is None or response.part is not _Part.END:
            return False
        if self._request.part is not _Part.END:
            if self._awaits_continue:  # The client may or may not send the body.
                self._stop_parsing()
            return False
        if self._mode is _Mode.LOSE or response.pending:
            self._stop_parsing()
            return False
        if self._delayed is not None:
            return False
        pipelined = self._request.take_pending()
        self._request, self._response = _make_request_reader(), None
        self._request.feed(pipelined)
        return True

    def _stop_parsing(self) -> None:
        """Complete a fault that is in progress, or else forward all bytes from now on."""
        if self._mode is _Mode.REJECT:
            self._inject_response()
        elif self._mode is _Mode.LOSE:
            self._reset()
        elif self._mode is _Mode.FORWARD:
            self._mode = _Mode.TUNNEL
            self._output.to_server += self._request.take_pending()
            self._send_to_client(self._response.take_pending() if self._response else b"")

    def _inject_response(self) -> None:
        """Respond with the fault's status, and close the connection.

        If the client could keep it, a single-threaded server would wait on it for a request.
        """
        assert self._fault is not None
        self._send_to_client(
            format_injected_response(
                self._fault.status, self._method, is_for_client=self._link[0] == CLIENTS
            )
        )
        self._mode, self._output.eof_to_client = _Mode.CLOSED, True

    def _reset(self) -> None:
        self._mode, self._output.reset_client = _Mode.CLOSED, True

    def _send_to_client(self, data: bytes) -> None:
        if self._delayed is None:
            self._output.to_client += data
        else:
            self._delayed.append(data)

    def _record(self, fault: DisruptRequests, status: int = 0) -> None:
        self._faults.record(
            AffectedRequest(
                fault.tag, fault.effect, *self._link, self._method, self._path, status, fault.delay
            )
        )


def format_injected_response(status: int, method: str, *, is_for_client: bool) -> bytes:
    """Return the response with which a fault answers a request, and closes its connection."""
    reason = next((known.phrase for known in HTTPStatus if known == status), "Error")
    lines = [
        f"HTTP/1.1 {status} {reason}",
        "content-type: application/json",
        f"content-length: {len(_INJECTED_BODY)}",
        "connection: close",
        *([f"{INJECTED_RESPONSE_HEADER}: true"] if is_for_client else []),
    ]
    head = "".join(f"{line}\r\n" for line in (*lines, "")).encode()
    return head if method == "HEAD" else head + _INJECTED_BODY


def _may_start_request(data: bytes) -> bool:
    """Return whether `data` is the beginning of an HTTP/1 request, as far as it goes.

    h11 would wait for an empty line before it objects, which would block other protocols.
    """
    if b"\n" in data:
        return bool(_REQUEST_LINE.match(data))
    return any(data[: len(prefix)] == prefix[: len(data)] for prefix in _REQUEST_PREFIXES)


def _make_request_reader() -> _MessageReader:
    return _MessageReader(h11.Connection(h11.SERVER, MAX_HEAD_BYTES))


def _make_response_reader(request: h11.Request) -> _MessageReader:
    """Return a reader for the response to `request`, whose framing depends on the request."""
    parser = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
    headers = [(b"host", b"server"), *(h for h in request.headers if h[0] == b"upgrade")]
    parser.send(h11.Request(method=request.method, target=b"/", headers=headers))
    return _MessageReader(parser)
