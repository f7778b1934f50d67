"""The steps of SMTP, and its error."""

import pytest

from apps.tests.support.conversations import Transcript
from weaklink.apps.intercept.protocols.decoder import Request

GREETING = [(False, b"220 hi\r\n"), (True, b"EHLO a\r\n"), (False, b"250-b\r\n250 PIPELINING\r\n")]
ENVELOPE = b"MAIL FROM:<a@example.com>\r\nRCPT TO:<b@example.com>\r\n"
PIPELINE = [*GREETING, (True, ENVELOPE + b"DATA\r\n")]


@pytest.mark.parametrize("body", [b"", b"..\r\nDATA\r\n", b"x" * (2 << 20) + b"\r\n"], ids=len)
def test_write_is_reported_before_the_server_has_the_whole_message(body: bytes) -> None:
    forwarded = {}

    def observe(request: Request) -> str:
        forwarded[request.label] = bytes(transcript.to_server)
        return ""

    transcript = Transcript(observe)
    transcript.feed([*PIPELINE, (False, b"250 a\r\n250 b\r\n354 c\r\n")])
    transcript.feed([(True, body + b".\r\nQUIT\r\n"), (False, b"250 d\r\n221 e\r\n")])

    assert transcript.labels == ["DATA", "end of DATA"]
    assert forwarded["end of DATA"].endswith(body + b".\r")
    assert ("reply", "end of DATA", "250", False) in transcript.events


@pytest.mark.parametrize(
    ("recipient", "message", "codes"),
    [(b"250", b"text\r\n.\r\n", [b"354", b"451"]), (b"550", b"", [b"451"])],
)
def test_error_follows_pipelined_replies(
    recipient: bytes, message: bytes, codes: list[bytes]
) -> None:
    replies = b"250 a\r\n%b b\r\n250 c\r\n" % recipient

    transcript = Transcript(lambda _: "451")
    transcript.feed([*PIPELINE, (False, replies), (True, message + b"QUIT\r\n")])

    assert transcript.to_server.endswith(ENVELOPE + b"RSET\r\nQUIT\r\n")
    assert [bytes(line[:3]) for line in transcript.to_client.splitlines()[4:]] == [
        recipient,
        *codes,
    ]


def test_last_chunk_is_the_write() -> None:
    chunks = ENVELOPE + b"BDAT 6\r\nDATA\r\nBDAT 0 LAST\r\n"
    assert Transcript().feed([*GREETING, (True, chunks)]).labels == ["end of DATA"]


def test_ftp_and_encrypted_sessions_are_forwarded() -> None:
    upgrade = [*GREETING, (True, b"STARTTLS\r\n"), (False, b"220 go\r\n"), (True, b"\x16\x03")]
    for chunks in (upgrade, [GREETING[0], (True, b"USER ann\r\n")]):
        transcript = Transcript().feed(chunks)
        assert transcript.connection.stop_reason and transcript.to_server.endswith(chunks[-1][1])
