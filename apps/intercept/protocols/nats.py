"""Decode the client protocol of NATS, including JetStream.

NATS has no built-in replies. A request is a message that names a reply subject, its inbox, and
the reply is the first message to that subject. JetStream's API is built from such requests.
See https://docs.nats.io/reference/reference-protocols/nats-protocol.
"""

from __future__ import annotations

import functools
import re
from collections import OrderedDict
from collections.abc import Generator
from typing import TypeVar

from msgspec import Struct

from weaklink.apps.intercept.protocols.decoder import (
    Decoder,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.apps.intercept.steps import DELIVERY_PREFIX, StepKind

T = TypeVar("T")

REPLY_PREFIX = "reply to "  # In a label, it replaces the inbox of a delivered request.
MAX_INBOXES = 1 << 13  # Many requests never get a reply, so the oldest are forgotten.
_MAX_SUBJECT_BYTES = 4096  # The server's default limit for a whole control line.
_MALFORMED = "a NATS message is malformed, or is not part of the client protocol"
_TLS_HANDSHAKE = 0x16
_ACK_PREFIX = "$JS.ACK."
_FLOW_CONTROL_PREFIX = "$JS.FC."
_ACK_TYPE = re.compile(rb"-NAK|\+TERM|\+WPI|\+NXT")  # Other than +ACK, which may be left out.
_MIN_LONG_ACK_TOKENS = 11  # The longer form has a domain and an account before the stream.
_STATUS = re.compile(rb"NATS/1\.0 (\d{3})")
_HEARTBEAT = "100"
_EMPTY_STATUSES = ("404", "408", "409")

_API = r"\$JS\.(?:[^.]+\.)?API\."
_READ = re.compile(rf"{_API}(INFO|DIRECT|\w+\.(INFO|NAMES|LIST|MSG\.GET|MSG\.NEXT))\b")
_SETUP = re.compile(rf"{_API}\w+\.(DURABLE\.)?CREATE\b")
_INBOX = re.compile(r"^(_INBOX|_R_|_GR_).+")  # The last two cross accounts and gateways.
# The generated name of an ephemeral consumer has eight characters, and often no digit.
_CONSUMER = re.compile(
    rf"^((?:\$JS\.ACK|{_API}CONSUMER\.(?>(?:MSG\.|DURABLE\.)?)\w+)\.[^.]+\.)[^\W_]{{8}}(?![^.])"
)
# A NUID has 22 characters that do not form words. In an inbox, what follows it is random too.
_NUID = re.compile(
    r"(?<![^\W_])(?![a-z]*+(?>(?:[A-Z][a-z]{2,}+)*)(?![^\W_]))[A-Za-z0-9]{22}(?![^\W_]).*"
)


class _MessageLine(Struct):
    """The control line of a message. The offsets count from the start of the line."""

    subject: str
    inbox: str
    payload_start: int
    end: int


class NatsDecoder(Decoder):
    """Decodes NATS. The messages that a pull fetches are deliveries, rather than its reply."""

    name = "nats"
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._sent_requests = OrderedDict[str, Request]()  # By inbox.
        self._received_subjects = OrderedDict[str, str]()  # Of the delivered requests, by inbox.

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        data, greeting = (from_server, b"INFO {") if from_server else (from_client, b"CONNECT {")
        if data.startswith(greeting):
            return True
        return None if greeting.startswith(data) else False

    def read_client(self) -> Reader:
        while True:
            verb, arguments, size = yield from _peek_line(self.client)
            if verb in (b"PUB", b"HPUB"):
                message = _parse_message(arguments, size, has_headers=verb == b"HPUB")
                if not message.subject.startswith(_FLOW_CONTROL_PREFIX):
                    yield from self._report_publish(message)
                size = message.end
            elif verb == b"SUB":
                subject = _mask_subject(_decode_subject(arguments[0]))
                self.observer.on_request(Request(f"SUB {subject}", StepKind.SETUP))
            elif verb == b"CONNECT":
                self.observer.on_request(Request("CONNECT", StepKind.SETUP))
            elif verb not in (b"UNSUB", b"PING", b"PONG"):
                raise UndecodableError(_MALFORMED)
            self.client.forward(size)

    def read_server(self) -> Reader:
        while True:
            verb, arguments, size = yield from _peek_line(self.server)
            request = None
            if verb in (b"MSG", b"HMSG"):
                del arguments[1]  # The subscription's ID.
                message = _parse_message(arguments, size, has_headers=verb == b"HMSG")
                end = min(size + len("NATS/1.0 404"), message.payload_start)
                yield end
                status = _STATUS.match(self.server.buffer[size:end])
                request = self._report_message(message, status[1].decode() if status else "")
                size = message.end
            elif verb not in (b"INFO", b"PING", b"PONG", b"+OK", b"-ERR"):
                raise UndecodableError(_MALFORMED)
            self.server.forward(size)
            if request:
                yield 0
                self.observer.on_reply_end(request)

    def _report_publish(self, message: _MessageLine) -> Reader:
        if message.subject.startswith(_ACK_PREFIX):
            end = min(message.payload_start + len("+TERM"), message.end)
            yield end
            label = _label_ack(message.subject, self.client.buffer[message.payload_start : end])
            request = Request(label, StepKind.WRITE)
        elif subject := self._received_subjects.pop(message.subject, ""):
            request = Request(f"PUB {REPLY_PREFIX}{subject}", StepKind.WRITE)
        else:
            request = Request(f"PUB {_mask_subject(message.subject)}", _classify(message.subject))
        if message.inbox:
            _remember(self._sent_requests, message.inbox, request)
        self.observer.on_request(request)

    def _report_message(self, message: _MessageLine, status: str) -> Request | None:
        """Report a message from the server as a reply or a delivery, and return its request."""
        if status == _HEARTBEAT:
            return None
        if request := self._sent_requests.pop(message.subject, None):
            self.observer.on_reply(request, status=status, is_empty=status in _EMPTY_STATUSES)
        elif not status:
            subject = _mask_subject(message.subject)
            if message.inbox and not message.inbox.startswith(_ACK_PREFIX):
                _remember(self._received_subjects, message.inbox, subject)
            request = Request(DELIVERY_PREFIX + subject, StepKind.WRITE)
            self.observer.on_reply(request)
        return request


def _peek_line(stream: Stream) -> Generator[int, None, tuple[bytes, list[bytes], int]]:
    """Wait for a control line, and return its verb, its arguments and its size."""
    yield 1
    buffer = stream.buffer
    searched = 0
    if buffer[0] == _TLS_HANDSHAKE:
        raise UndecodableError("NATS is encrypted; turn TLS off in the server and the client")
    if not (buffer[:1].isalpha() or buffer[0] in b"+-"):
        raise UndecodableError(_MALFORMED)
    while (end := buffer.find(b"\n", searched)) < 0:
        searched = len(buffer)
        yield searched + 1
    verb, *arguments = bytes(buffer[:end]).split()
    return verb.upper(), arguments, end + 1


def _parse_message(arguments: list[bytes], line_size: int, *, has_headers: bool) -> _MessageLine:
    """Parse the arguments `SUBJECT [INBOX] [HEADERS_SIZE] TOTAL_SIZE` of a control line."""
    size = int(arguments.pop())
    headers_size = int(arguments.pop()) if has_headers else 0
    if not 0 <= headers_size <= size or len(arguments) not in (1, 2):
        raise UndecodableError(_MALFORMED)
    subject = _decode_subject(arguments[0])
    inbox = _decode_subject(b"".join(arguments[1:]))
    return _MessageLine(subject, inbox, line_size + headers_size, line_size + size + len("\r\n"))


def _decode_subject(subject: bytes) -> str:
    return subject[:_MAX_SUBJECT_BYTES].decode(errors="replace")


def _remember(table: OrderedDict[str, T], inbox: str, value: T) -> None:
    table[inbox] = value
    if len(table) > MAX_INBOXES:
        table.popitem(last=False)


def _classify(subject: str) -> StepKind:
    if _READ.match(subject):
        return StepKind.READ
    return StepKind.SETUP if _SETUP.match(subject) else StepKind.WRITE


def _label_ack(subject: str, payload: bytearray) -> str:
    """Label a JetStream acknowledgment by its stream, its consumer and its type."""
    tokens = subject.split(".")
    stream_and_consumer = tokens[4:6] if len(tokens) >= _MIN_LONG_ACK_TOKENS else tokens[2:4]
    label = f"PUB {_mask_subject(_ACK_PREFIX + '.'.join(stream_and_consumer))}"
    ack_type = _ACK_TYPE.match(payload)
    return f"{label} {ack_type[0].decode()}" if ack_type else label


@functools.lru_cache(maxsize=1024)
def _mask_subject(subject: str) -> str:
    subject = _CONSUMER.sub(r"\1*", _INBOX.sub(r"\1.*", subject))
    return mask_identifiers(_NUID.sub("*", subject))
