"""Decode AMQP 0-9-1, with RabbitMQ's publisher confirms.

For the error `nack`, the decoder drops the message and sends the negative confirm itself. The
server then counts fewer messages than the client, so later confirms are renumbered.

For `channel-closed`, it replaces an acknowledgment by one for an unknown delivery. The server
closes the channel and requeues its deliveries, as after a consumer timeout, and the decoder only
rewords the reason. See https://www.rabbitmq.com/docs/confirms.
"""

from __future__ import annotations

import itertools
import re
import struct
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Mapping
from typing import Any, ClassVar, TypeVar

from msgspec import Struct

from weaklink.apps.intercept.protocols.decoder import (
    MAX_TABLE_SIZE,
    Decoder,
    ErrorScope,
    Reader,
    Request,
    RequestObserver,
    Stream,
    UndecodableError,
)
from weaklink.apps.intercept.protocols.labels import mask_identifiers
from weaklink.apps.intercept.steps import DELIVERY_PREFIX, StepKind

T = TypeVar("T")
_Method = Any  # An instance of a class in `pamqp.commands`. Its `name` determines its fields.

NACK = "nack"
CHANNEL_CLOSED = "channel-closed"
_GREETINGS = (b"AMQP\x00\x00\x09\x01", b"AMQP\x01\x01\x00\x09")  # RabbitMQ takes 0-9 as 0-9-1.
_FRAME_HEADER = struct.Struct(">BHI")  # The type, the channel, and the size of the payload.
_BODY_SIZE = struct.Struct(">11xQ")  # Its place in a content header frame.
_METHOD = 1
_CONTENT_HEADER = 2
_CONTENT_BODY = 3
_HEARTBEAT = 8
_FRAMES_PER_SIZE_CHECK = 1024
_UNKNOWN_TAG = (1 << 63) - 1
_TIMEOUT_TEXT = (
    "PRECONDITION_FAILED - delivery acknowledgement on channel {} timed out. Timeout value used: "
    "1800000 ms. This timeout value can be configured, see consumers doc guide to learn more"
)
_DIRECT_REPLY = "amq.rabbitmq.reply-to."
_GENERATED_NAME = re.compile(rf"(?<=\.gen-)[\w-]{{22}}|(?<=^{re.escape(_DIRECT_REPLY)}).+")
_CALL_KINDS = {  # Of the synchronous methods that do more than set-up.
    "Basic.Get": StepKind.READ,
    "Basic.Recover": StepKind.WRITE,
    "Exchange.Delete": StepKind.WRITE,
    "Queue.Delete": StepKind.WRITE,
    "Queue.Purge": StepKind.WRITE,
    "Tx.Commit": StepKind.WRITE,
}


class _Call(Struct):
    """A synchronous method that awaits one of its `responses`."""

    request: Request
    responses: list[str]
    source: _QueueReader


class _QueueReader(Struct):
    """A consumer or a `get`, with the masked name of its queue."""

    queue: str = "*"
    no_ack: bool = False


class _Unconfirmed(Struct):
    request: Request
    client_tag: int


class _Content(Struct):
    """The frames that follow a method with a message. Those of other channels may intervene."""

    request: Request | None = None
    remaining: int = 0


class _Channel:
    def __init__(self) -> None:
        self.calls = deque[_Call]()
        self.consumers: dict[str, _QueueReader] = {}  # By consumer tag.
        self.unacked = OrderedDict[int, str]()  # The queues of deliveries, by tag.
        self.unconfirmed = OrderedDict[int, _Unconfirmed]()  # By the server's tag.
        self.client_tag = self.server_tag = 0  # Of the latest publish in confirm mode.
        self.last_queue = ""  # A method without a queue refers to the one declared last.
        self.write_kind = StepKind.WRITE
        self.has_confirms = self.is_closing = False
        self.dropped: _Content | None = None  # What the client is sending, if it gets a nack.
        self.incoming: _Content | None = None  # What the server is sending.
        self.due_nacks: list[int] = []  # They must not interrupt `incoming`.

    def count_entries(self) -> int:
        tables = (self.calls, self.consumers, self.unacked, self.unconfirmed, self.due_nacks)
        return 1 + sum(map(len, tables))


class AmqpDecoder(Decoder):
    """Decodes AMQP. The methods of the connection itself, on channel 0, are not steps."""

    name = "amqp"
    errors: ClassVar[Mapping[str, ErrorScope]] = {
        NACK: ErrorScope.PERIOD,
        CHANNEL_CLOSED: ErrorScope.REQUEST,
    }
    is_datastore = True

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        from pamqp import commands, frame

        super().__init__(client, server, observer)
        self._codec = frame
        self._basic = commands.Basic
        self._channels = defaultdict[int, _Channel](_Channel)
        self._is_renumbering = False

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        if from_client.startswith(_GREETINGS):
            return True
        if from_client and any(greeting.startswith(from_client) for greeting in _GREETINGS):
            return None  # The greeting may still be incomplete.
        return False

    def read_client(self) -> Reader:
        self.observer.on_request(Request("connect", StepKind.SETUP))
        self.client.forward(len(_GREETINGS[0]))
        yield from self._read_frames(self.client, self._on_client_method, self._read_client_content)

    def read_server(self) -> Reader:
        return self._read_frames(self.server, self._on_server_method, self._read_server_content)

    def _read_frames(
        self,
        stream: Stream,
        on_method: Callable[[int, _Method, int], None],
        read_content: Callable[[int, int], Reader],
    ) -> Reader:
        """Read one direction's frames, and pass each channel's methods and content to handlers."""
        try:
            for count in itertools.count():
                yield _FRAME_HEADER.size
                frame_type, number, payload_size = _FRAME_HEADER.unpack_from(stream.buffer)
                size = _FRAME_HEADER.size + payload_size + 1  # One byte marks the frame's end.
                if frame_type == _METHOD and number:  # Channel 0 is the connection itself.
                    yield size
                    _, _, method = self._codec.unmarshal(bytes(stream.buffer[:size]))
                    on_method(number, method, size)
                elif frame_type in (_CONTENT_HEADER, _CONTENT_BODY):
                    yield from read_content(number, size)
                elif frame_type in (_METHOD, _HEARTBEAT):
                    stream.forward(size)
                else:
                    raise UndecodableError("an AMQP frame is malformed")
                if count % _FRAMES_PER_SIZE_CHECK == 0:
                    self._check_size()
        except Exception:
            if self._is_renumbering:  # Unchanged confirms would refer to the wrong messages.
                self.observer.close()
            raise

    def _check_size(self) -> None:
        if sum(channel.count_entries() for channel in self._channels.values()) > MAX_TABLE_SIZE:
            raise UndecodableError(
                "too many AMQP messages are unacknowledged; set a prefetch count"
            )

    def _replace_frame(self, stream: Stream, size: int, number: int, method: _Method) -> None:
        data = self._codec.marshal(method, number)
        stream.drop(size)
        stream.inject(data)

    # From the client

    def _on_client_method(self, number: int, method: _Method, size: int) -> None:
        if method.name == "Channel.Open":
            self._channels[number] = _Channel()
        channel = self._channels[number]
        if channel.is_closing:  # The server ignores all other methods now.
            if method.name == "Channel.CloseOk":
                del self._channels[number]
        elif method.name == "Basic.Publish":
            if self._report_publish(channel, method):
                channel.dropped = _Content()
                self._is_renumbering = True
                self.client.drop(size)
                return
        elif method.name in ("Basic.Ack", "Basic.Nack", "Basic.Reject"):
            if self._report_acknowledgment(channel, method):
                channel.is_closing = True
                self._replace_frame(self.client, size, number, self._basic.Ack(_UNKNOWN_TAG))
                return
        elif method.synchronous:
            self._report_call(channel, method)
        self.client.forward(size)

    def _report_publish(self, channel: _Channel, method: _Method) -> str:
        """Report a publish, and return the error to inject."""
        names = [_mask_name(name) for name in (method.exchange, method.routing_key) if name]
        request = Request(" ".join(["publish", *names]), channel.write_kind)
        if not channel.has_confirms:
            return self.observer.on_request(request)

        # A nack cannot overtake the reply to an earlier call, and it comes from a queue.
        if not (channel.calls or method.routing_key.startswith(_DIRECT_REPLY)):
            request.errors = (NACK,)
        channel.client_tag += 1
        error = self.observer.on_request(request)
        if not error:
            channel.server_tag += 1
            channel.unconfirmed[channel.server_tag] = _Unconfirmed(request, channel.client_tag)
        return error

    def _report_acknowledgment(self, channel: _Channel, method: _Method) -> str:
        """Report an ack, nack or reject, and return the error to inject."""
        queues = _pop_acknowledged(channel.unacked, method)
        label = f"{_format_verb(method)} {queues[-1] if queues else '*'}"
        errors = (CHANNEL_CLOSED,) if queues else ()
        return self.observer.on_request(Request(label, channel.write_kind, errors))

    def _report_call(self, channel: _Channel, method: _Method) -> None:
        if method.name == "Queue.Declare":
            channel.last_queue = method.queue or "amq.gen-*"
        name = getattr(method, "exchange", "")
        name = _mask_name((method.queue or channel.last_queue) if "queue" in method else name)
        source = _QueueReader(name, getattr(method, "no_ack", False))
        kind = _CALL_KINDS.get(method.name, StepKind.SETUP)
        match method.name:
            case "Basic.Consume" if method.consumer_tag:
                channel.consumers[method.consumer_tag] = source
            case "Basic.Get" if method.no_ack:
                kind = StepKind.WRITE
            case "Basic.Recover":
                channel.unacked.clear()
            case "Channel.Close":
                channel.is_closing = True
            case "Confirm.Select":
                channel.has_confirms = True
            case "Tx.Select":
                channel.write_kind = StepKind.UNCOMMITTED_WRITE
        request = Request(f"{_format_verb(method)} {name}".rstrip(), kind)
        if not getattr(method, "nowait", False):
            channel.calls.append(_Call(request, method.valid_responses, source))
        self.observer.on_request(request)

    def _read_client_content(self, number: int, size: int) -> Reader:
        channel = self._channels[number]
        if (content := channel.dropped) is None:
            self.client.forward(size)
            return
        yield from _count_content(self.client, content, size)
        self.client.drop(size)
        yield 0
        if content.remaining <= 0:
            channel.dropped = None
            channel.due_nacks.append(channel.client_tag)
            self._send_due_nacks(number, channel)

    def _send_due_nacks(self, number: int, channel: _Channel) -> None:
        if channel.incoming is None and not channel.is_closing:
            for tag in channel.due_nacks:
                self.server.inject(self._codec.marshal(self._basic.Nack(tag), number))
            channel.due_nacks.clear()

    # From the server

    def _on_server_method(self, number: int, method: _Method, size: int) -> None:
        """Track a method from the broker, report the requests that it answers, and forward it."""
        channel = self._channels[number]
        is_changed = False
        answered: list[Request] = []
        status = ""
        match method.name:
            case "Basic.Ack" | "Basic.Nack":
                confirmed = _pop_acknowledged(channel.unconfirmed, method)
                answered = [publish.request for publish in confirmed]
                status = NACK if method.name == "Basic.Nack" else ""
                if confirmed and channel.client_tag != channel.server_tag:
                    method.delivery_tag = confirmed[-1].client_tag
                    is_changed = True
            case "Channel.Close":
                channel.is_closing = True
                status = str(method.reply_code)
                answered = [channel.calls.popleft().request] if channel.calls else []
                if str(_UNKNOWN_TAG) in method.reply_text:
                    is_changed = True
                    method.reply_text = _TIMEOUT_TEXT.format(number)
                    method.class_id = method.method_id = 0
            case "Basic.Deliver":
                source = channel.consumers.get(method.consumer_tag) or _QueueReader()
                request = Request(DELIVERY_PREFIX + source.queue, StepKind.WRITE)
                self._report_message(channel, request, source, method.delivery_tag)
            case "Basic.Return":
                channel.incoming = _Content()
            case name if channel.calls and name in channel.calls[0].responses:
                answered = self._complete_call(number, channel, method)

        for request in answered:
            self.observer.on_reply(request, status=status, is_empty=method.name == "Basic.GetEmpty")
        if is_changed:
            self._replace_frame(self.server, size, number, method)
        else:
            self.server.forward(size)
        for request in answered:
            self.observer.on_reply_end(request)

    def _complete_call(self, number: int, channel: _Channel, method: _Method) -> list[Request]:
        """Apply the response to the oldest call. Return its request, unless content follows."""
        call = channel.calls.popleft()
        match method.name:
            case "Basic.GetOk":
                self._report_message(channel, call.request, call.source, method.delivery_tag)
                return []
            case "Basic.ConsumeOk":
                channel.consumers[method.consumer_tag] = call.source
            case "Basic.CancelOk":
                channel.consumers.pop(method.consumer_tag, None)
            case "Channel.CloseOk":
                del self._channels[number]
        return [call.request]

    def _report_message(
        self, channel: _Channel, request: Request, source: _QueueReader, tag: int
    ) -> None:
        if not source.no_ack:
            channel.unacked[tag] = source.queue
        channel.incoming = _Content(request)
        self.observer.on_reply(request)

    def _read_server_content(self, number: int, size: int) -> Reader:
        channel = self._channels[number]
        content = channel.incoming or _Content()
        yield from _count_content(self.server, content, size)
        self.server.forward(size)
        yield 0
        if content.remaining <= 0:
            channel.incoming = None
            if content.request:
                self.observer.on_reply_end(content.request)
            self._send_due_nacks(number, channel)


def _count_content(stream: Stream, content: _Content, size: int) -> Reader:
    """Set `content.remaining` to the number of body bytes after the next frame."""
    if stream.buffer[0] == _CONTENT_HEADER:
        yield _BODY_SIZE.size
        [content.remaining] = _BODY_SIZE.unpack_from(stream.buffer)
    else:
        content.remaining -= size - _FRAME_HEADER.size - 1


def _pop_acknowledged(pending: OrderedDict[int, T], method: _Method) -> list[T]:
    """Remove the entries that an ack, nack or reject covers, and return them in order."""
    last = method.delivery_tag
    if not getattr(method, "multiple", False):
        return [pending.pop(last)] if last in pending else []
    # With `multiple`, the tag 0 stands for all outstanding messages.
    tags = list(itertools.takewhile(lambda tag: tag <= last or last == 0, pending))
    return [pending.pop(tag) for tag in tags]


def _format_verb(method: _Method) -> str:
    return str(method.name).lower().removeprefix("basic.")


def _mask_name(name: str) -> str:
    return mask_identifiers(_GENERATED_NAME.sub("*", name))
