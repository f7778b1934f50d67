"""Compare the SMTP decoder and its error with aiosmtpd, using smtplib and Nodemailer."""

from __future__ import annotations

import smtplib
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from aiosmtpd.controller import Controller
from aiosmtpd.smtp import Envelope

from apps.tests.support.conversations import Transcript, decoding_proxy
from weaklink.harness.drivers.live.platforms.port_reservation import find_free_ports

pytestmark = pytest.mark.real


class Mailbox:
    def __init__(self, *errors: str) -> None:
        self._errors = list(errors)
        self.recipients: list[str] = []

    async def handle_DATA(self, server: object, session: object, envelope: Envelope) -> str:
        if self._errors:
            return self._errors.pop()
        self.recipients += envelope.rcpt_tos
        return "250 OK"


def send_with_smtplib(port: int) -> list[object]:
    outcomes: list[object] = []
    with smtplib.SMTP("127.0.0.1", port, "client") as smtp:
        for recipient in ("first@example.com", "second@example.com"):
            try:
                outcomes.append(smtp.sendmail("shop@example.com", recipient, "\na\n.\nDATA\n"))
            except smtplib.SMTPResponseException as error:
                outcomes.append((type(error), error.smtp_code))
    return outcomes


def converse(
    send: Callable[[int], Any], mailbox: Mailbox, *errors: str
) -> tuple[Any, list[Transcript]]:
    (port,) = find_free_ports("127.0.0.1", 1)
    server = Controller(mailbox, "127.0.0.1", port, server_hostname="server", ready_timeout=60)
    remaining = iter(errors)
    server.start()
    try:
        with decoding_proxy(port, lambda _: next(remaining, "")) as (proxy_port, transcripts):
            return send(proxy_port), transcripts
    finally:
        server.stop()


@pytest.mark.parametrize("client", ["smtplib", "nodemailer"])
def test_injected_error_equals_real_one(client: str, run_node: Callable[..., Any]) -> None:
    send = send_with_smtplib if client == "smtplib" else partial(run_node, "smtp.js")
    failing = Mailbox("451 Try again later")
    healthy = Mailbox()

    real, transcripts = converse(send, failing)
    injected, _ = converse(send, healthy, "451")

    assert [label for transcript in transcripts for label in transcript.labels] == [
        "DATA",
        "end of DATA",
    ] * 2
    assert injected == real and 451 in real[0]
    assert healthy.recipients == failing.recipients == ["second@example.com"]
