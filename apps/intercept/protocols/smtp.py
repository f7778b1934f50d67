"""Decode SMTP (RFC 5321), with pipelining (RFC 2920) and chunking (RFC 3030).

The end of a message is the only write. A client cannot withdraw a message that it has begun, except
by closing the connection, so an error is chosen at `DATA`. The server then gets `RSET` instead, and
the decoder receives and rejects the message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Generator, Mapping
from typing import ClassVar, NamedTuple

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
from weaklink.apps.intercept.protocols.tls import HANDSHAKE_RECORD
from weaklink.apps.intercept.steps import StepKind

END_OF_DATA = "end of DATA"
_TERMINATOR = b"\r\n.\r\n"
_GO_AHEAD = b"354 End data with <CR><LF>.<CR><LF>\r\n"
_LOCAL_ERROR = b"451 4.3.0 Requested action aborted: local error in processing\r\n"


class _Command(NamedTuple):
    """A command whose reply is pending."""

    verb: bytes = b""
    request: Request | None = None
    is_replaced: bool = False


class SmtpDecoder(Decoder):
    """The state of one SMTP session."""

    name = "smtp"
    errors: ClassVar[Mapping[str, ErrorScope]] = {"451": ErrorScope.PERIOD}

    def __init__(self, client: Stream, server: Stream, observer: RequestObserver) -> None:
        super().__init__(client, server, observer)
        self._pending = deque([_Command()])  # The greeting comes first.
        self._accepted_data: _Command | None = None  # Set while the client may send a message.
        self._has_recipient = False

    @staticmethod
    def detect(from_client: bytes, from_server: bytes) -> bool | None:
        if from_client or not b"220".startswith(from_server[:3]):
            return False
        return from_server[3] in b" -\r" if len(from_server) > 3 else None

    def read_client(self) -> Reader:
        client = self.client
        yield 4
        if bytes(client.buffer[:4]).upper() not in (b"EHLO", b"HELO", b"NOOP", b"QUIT"):
            raise UndecodableError("the protocol only resembles SMTP")  # FTP has the same greeting.
        while True:
            yield 1
            if self.awaits_tls and client.buffer.startswith(HANDSHAKE_RECORD):
                raise UndecodableError("SMTP is encrypted: disable STARTTLS, or use `stub: smtp`")
            if len(self._pending) >= MAX_TABLE_SIZE:
                raise UndecodableError("too many SMTP commands have no reply")
            command = self._accepted_data
            self._accepted_data = None
            self.awaits_tls = False
            if command:
                yield from self._read_message(is_rejected=command.is_replaced)
            else:
                line = yield from _peek_line(client)
                self._forward_command(line)

    def _forward_command(self, line: bytes) -> None:
        verb, *arguments = line.upper().split() or [b""]
        size = len(line)
        request = None
        if verb == b"DATA":
            request = Request("DATA", StepKind.READ, self.errors)
            if self.observer.on_request(request):
                self._pending.append(_Command(verb, is_replaced=True))
                self.client.drop(size)
                self.client.inject(b"RSET\r\n")
                return
        elif verb == b"BDAT" and arguments and arguments[0].isdigit():
            size += int(arguments[0])
            request = self._report_write() if b"LAST" in arguments else None
        self._pending.append(_Command(verb, request))
        self.client.forward(size)

    def _read_message(self, *, is_rejected: bool) -> Reader:
        """Forward the mail that follows DATA, or drop it and answer with an error."""
        client = self.client
        tail = b"\r\n"
        consume = client.drop if is_rejected else client.forward

        while True:
            window = tail + client.buffer  # The terminator may span two reads.
            start = window.find(_TERMINATOR)
            if start >= 0:
                break
            tail = window[-len(_TERMINATOR) :]
            consume(len(client.buffer))
            yield 1

        # Hold back the last byte, so that the write is reported before the server can accept it.
        consume(start + len(_TERMINATOR) - len(tail) - 1)
        if is_rejected:
            self.server.inject(_LOCAL_ERROR)
        else:
            self._pending.append(_Command(request=self._report_write()))
        consume(1)

    def _report_write(self) -> Request:
        request = Request(END_OF_DATA, StepKind.WRITE)
        self.observer.on_request(request)
        return request

    def read_server(self) -> Reader:
        server = self.server
        while True:
            line = yield from _peek_line(server)
            code = line[:3]
            if not code.isdigit():
                raise UndecodableError("an SMTP reply has no code")
            command = self._pending.popleft() if self._pending else _Command()
            if command.request:
                self.observer.on_reply(command.request, status=code.decode())

            consume = server.drop if command.is_replaced else server.forward
            consume(len(line))
            while line[3:4] == b"-":  # The reply continues on the next line.
                line = yield from _peek_line(server)
                consume(len(line))
            self._finish_command(command, code)

    def _finish_command(self, command: _Command, code: bytes) -> None:
        if command.is_replaced:
            reply = _GO_AHEAD if self._has_recipient else _LOCAL_ERROR
            self.server.inject(reply)
            code = reply[:3]
        if command.verb in (b"MAIL", b"RCPT", b"RSET") and code.startswith(b"2"):
            self._has_recipient = command.verb == b"RCPT"
        elif command.verb == b"DATA" and code == b"354":
            self._accepted_data = command
            self._has_recipient = False
        self.awaits_tls = command.verb == b"STARTTLS" and code == b"220"
        if command.request:
            self.observer.on_reply_end(command.request)


def _peek_line(stream: Stream) -> Generator[int, None, bytes]:
    searched = 0
    while (end := stream.buffer.find(b"\n", searched)) < 0:
        searched = len(stream.buffer)
        yield searched + 1
    return bytes(stream.buffer[: end + 1])
