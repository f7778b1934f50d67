"""Serve one connection to an SMTP stub with aiosmtpd."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from ssl import SSLContext
from typing import Any

from aiosmtpd.smtp import SMTP, AuthResult, Envelope

from weaklink.apps.services.stubs.calls import StubMail
from weaklink.apps.services.stubs.connection import StubConnection

# The idle limit of a real server would break a pooled connection without any fault in the history.
IDLE_TIMEOUT_S = 30 * 24 * 3600

logging.getLogger("mail.log").disabled = True  # aiosmtpd logs commands, and warns at each login.


async def serve_smtp(
    connection: StubConnection, deliver: Callable[[StubMail], None], starttls: SSLContext | None
) -> None:
    """Pass each mail to `deliver` before it is acknowledged, until the connection is closed.

    STARTTLS is offered if `starttls` is set.

    Raises:
        OSError: If the connection is reset.
    """
    await connection.wait_until_running()
    session = _SmtpSession(connection, deliver, starttls)
    session.connection_made(_SessionTransport(connection))
    try:
        while data := await connection.read():
            session.data_received(data)
            await asyncio.sleep(0)  # The session's task handles the data, even if it is the last.
    finally:
        session.connection_lost(None)


class _SessionTransport(asyncio.Transport):
    """The output of a session. It needs no flow control, which `StubConnection.read` provides."""

    def __init__(self, connection: StubConnection) -> None:
        super().__init__()
        self._connection = connection
        self._is_closing = False

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._connection.write(bytes(data))

    def close(self) -> None:
        self._is_closing = True
        self._connection.close()

    def is_closing(self) -> bool:
        return self._is_closing


class _SmtpSession(SMTP):
    """A session that accepts any login and any mail."""

    line_length_limit = 1 << 25  # Common servers accept longer lines than RFC 5321 requires.

    def __init__(
        self,
        connection: StubConnection,
        deliver: Callable[[StubMail], None],
        starttls: SSLContext | None,
    ) -> None:
        super().__init__(
            _MailHandler(deliver),
            hostname="localhost",
            ident="ESMTP Weaklink",
            enable_SMTPUTF8=True,
            tls_context=starttls,
            timeout=IDLE_TIMEOUT_S,
            auth_require_tls=False,
            authenticator=lambda *_: AuthResult(success=True),
            loop=asyncio.get_running_loop(),
        )
        self._connection = connection

    async def smtp_STARTTLS(self, arg: str) -> None:
        if self.tls_context is None:
            await self.push("454 TLS not available")
            return
        await self.push("220 Ready to start TLS")
        self._connection.start_tls(self.tls_context)
        self.tls_context = None
        self.envelope = Envelope()


class _MailHandler:
    def __init__(self, deliver: Callable[[StubMail], None]) -> None:
        self._deliver = deliver

    async def handle_DATA(self, server: SMTP, session: Any, envelope: Envelope) -> str:
        content = envelope.original_content or b""
        self._deliver(StubMail(envelope.mail_from or "", tuple(envelope.rcpt_tos), content))
        return "250 OK"

    async def auth_XOAUTH2(self, server: SMTP, arguments: list[str]) -> AuthResult:
        if len(arguments) == 1:
            await server.challenge_auth("")
        return AuthResult(success=True)
