"""Convert a mail to the call that an SMTP stub records."""

from __future__ import annotations

from email import message_from_bytes, policy
from email.headerregistry import HeaderRegistry
from email.message import Message

from weaklink.apps.services.stubs.calls import MAIL_METHOD, StubCall, StubMail

# The parsers of structured headers, such as addresses, raise exceptions for some malformed values.
_TEXT_HEADERS = policy.default.clone(header_factory=HeaderRegistry(use_default_map=False))


def parse_mail(service: str, mail: StubMail) -> StubCall:
    """Return the call for a mail to the stub `service`. Malformed text is replaced."""
    message = message_from_bytes(mail.content, policy=_TEXT_HEADERS)
    headers = {
        name.lower(): _replace_surrogates(", ".join(message.get_all(name, ()))) for name in message
    }
    bodies: dict[str, str] = {}
    attachments = []
    for part in message.walk():
        if name := part.get_filename():
            attachments.append(_replace_surrogates(name))
        elif part.get_content_maintype() == "text":
            bodies.setdefault(part.get_content_subtype(), _decode_text(part))

    fields = {
        "to": list(map(_replace_surrogates, mail.recipients)),
        "subject": headers.get("subject", ""),
        "from": _replace_surrogates(mail.sender),
        "text": bodies.get("plain"),
        "html": bodies.get("html"),
        "attachments": attachments,
    }
    return StubCall(
        service=service,
        method=MAIL_METHOD,
        path="",
        route=MAIL_METHOD,
        headers=headers,
        json=fields,
        text=bodies.get("plain") or bodies.get("html", ""),
        status=250,
        caller=mail.caller,
    )


def _decode_text(part: Message) -> str:
    content = part.get_payload(decode=True)
    assert isinstance(content, bytes)
    try:
        text = content.decode(part.get_content_charset("utf-8"), errors="replace")
    except (LookupError, ValueError):
        text = content.decode(errors="replace")
    return _replace_surrogates(text).replace("\r\n", "\n").removesuffix("\n")


def _replace_surrogates(text: str) -> str:
    return text.encode(errors="replace").decode()
