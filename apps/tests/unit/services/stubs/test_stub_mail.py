"""The calls that an SMTP stub records."""

from email.message import EmailMessage

import msgspec
import pytest

from weaklink.apps.services.stubs.calls import StubMail
from weaklink.apps.services.stubs.mail import parse_mail


def test_multipart_mail_is_decoded() -> None:
    message = EmailMessage()
    message["Subject"] = "Grüße"
    message["To"] = "Ann <ann@example.com>"
    message.set_content("Größe 7", charset="latin-1", cte="base64")
    message.add_alternative("<b>7</b>", subtype="html")
    message.add_attachment("total", filename="Übersicht.txt")

    call = parse_mail("mail", StubMail("a@example.com", ("bcc@example.com",), bytes(message)))

    assert call.headers["to"] == "Ann <ann@example.com>"
    assert call.json == {
        "from": "a@example.com",
        "to": ["bcc@example.com"],
        "subject": "Grüße",
        "text": "Größe 7",
        "html": "<b>7</b>",
        "attachments": ["Übersicht.txt"],
    }


@pytest.mark.parametrize(
    "header", [b"Subject: \xff", b'To: "', b"Message-ID: <", b"Content-Type: text/plain; charset=x"]
)
def test_malformed_mail_can_be_saved(header: bytes) -> None:
    call = parse_mail("mail", StubMail("\udcff", (), header + b"\r\n\r\nbody\xff"))
    assert msgspec.json.decode(msgspec.json.encode(call))["text"] == "body\ufffd"
