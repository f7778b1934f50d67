"""The labels and replies that the NATS decoder reports."""

import string
from random import Random

import pytest

from apps.tests.support.conversations import Chunk, Transcript
from weaklink.apps.intercept.protocols.nats import MAX_INBOXES


def decode(*chunks: Chunk) -> Transcript:
    return Transcript().feed([(False, b"INFO {}\r\n"), *chunks])


def publish(subjects: str, payload: str = "") -> Chunk:
    return True, f"pub {subjects} {len(payload)}\r\n{payload}\r\n".encode()


def deliver(subject: str, inbox: str = "") -> Chunk:
    return False, f"MSG {subject} 1 {inbox} 12\r\nNATS/1.0 404\r\n".encode()


def send_status(inbox: str, status: int) -> Chunk:
    return False, f"HMSG {inbox} 1 16 16\r\nNATS/1.0 {status}\r\n\r\n\r\n".encode()


@pytest.mark.parametrize(
    ("subject", "payload", "label", "kind"),
    [
        ("orders.17.paid", "PUB x 0\r\n", "orders.*.paid", "write"),
        ("OrderConfirmationEmail.sent", "", "OrderConfirmationEmail.sent", "write"),
        ("$JS.ACK.S.mail.1.2.3.4.0", "+ACK", "$JS.ACK.S.mail", "write"),
        ("$JS.ACK.S.mail.1.2.3.4.0", "", "$JS.ACK.S.mail", "write"),
        ("$JS.ACK._.hAsH.S.mail.1.2.3.4.0.xYz", "+TERM why", "$JS.ACK.S.mail +TERM", "write"),
        (
            "$JS.API.CONSUMER.MSG.NEXT.PAYMENTS.a",
            "",
            "$JS.API.CONSUMER.MSG.NEXT.PAYMENTS.a",
            "read",
        ),
        ("$JS.hub.API.STREAM.CREATE.S", "", "$JS.hub.API.STREAM.CREATE.S", "setup"),
        ("$JS.API.STREAM.PURGE.INFO", "", "$JS.API.STREAM.PURGE.INFO", "write"),
    ],
)
def test_label_and_kind_of_a_publish(subject: str, payload: str, label: str, kind: str) -> None:
    assert decode(publish(subject, payload)).events == [("request", f"PUB {label}", kind)]


@pytest.mark.parametrize(
    ("template", "label"),
    [
        ("_INBOX.{:.8}", "_INBOX.*"),
        ("replies.{0}.{0:.8}", "replies.*"),
        ("$JS.ACK.S.{:.8}.1.2.3.4.0", "$JS.ACK.S.*"),
        ("$JS.API.CONSUMER.MSG.NEXT.S.{}_1", "$JS.API.CONSUMER.MSG.NEXT.S.*"),
        ("$JS.API.CONSUMER.CREATE.S.{:.8}.orders", "$JS.API.CONSUMER.CREATE.S.*.orders"),
    ],
)
def test_random_token_is_masked_with_and_without_digits(template: str, label: str) -> None:
    rng = Random(0)
    alphabets = [string.ascii_letters, string.ascii_uppercase, string.hexdigits] * 30
    chunks = [
        publish(template.format("".join(rng.choices(alphabet, k=22)))) for alphabet in alphabets
    ]
    assert set(decode(*chunks).labels) == {f"PUB {label}"}


def test_replies_are_matched_by_inbox_in_any_order() -> None:
    transcript = decode(publish("a x"), publish("b y"), deliver("y"), send_status("x", 503))
    assert transcript.events[2::2] == [
        ("reply", "PUB b", "", False),
        ("reply", "PUB a", "503", False),
    ]


def test_response_is_named_after_its_request() -> None:
    assert decode(deliver("prices", "xyz"), publish("xyz")).labels == ["PUB reply to prices"]


def test_idle_pull_has_an_empty_reply_and_no_delivery() -> None:
    transcript = decode(publish("pull x"), *(send_status("x", code) for code in (100, 408, 408)))
    assert transcript.events[1:] == [("reply", "PUB pull", "408", True), ("end", "PUB pull")]


def test_oldest_unanswered_request_is_forgotten() -> None:
    requests = [publish(f"a x.{number}") for number in range(MAX_INBOXES + 1)]
    events = decode(*requests, deliver("x.0"), deliver("x.1")).events
    assert [event[1] for event in events if event[0] == "reply"] == ["deliver x.*", "PUB a"]


def test_large_delivery_is_streamed_and_ends_with_its_last_byte() -> None:
    transcript = decode((False, b"MSG a 1 2000000\r\n"), (False, bytes(2_000_000)))
    assert len(transcript.to_client) > 2_000_000
    assert transcript.events == [("reply", "deliver a", "", False)]
    assert transcript.feed([(False, b"\r\n")]).events[-1] == ("end", "deliver a")


def test_tls_handshake_is_forwarded_at_once() -> None:
    transcript = decode((True, b"\x16\x03\x01"))
    assert transcript.to_server == b"\x16\x03\x01"
    assert transcript.connection.stop_reason


def test_client_may_connect_before_the_greeting() -> None:
    chunks = [(True, b'CONNECT {"pass": "secret"}\r\n'), publish("a")]
    assert Transcript().feed(chunks).labels == ["CONNECT", "PUB a"]
