"""The labels of MySQL's commands, and the matching of replies to them."""

import pytest

from apps.tests.support.conversations import RECORDINGS, Transcript, load_recording

PREPARED = (
    "BEGIN; INSERT INTO a; UPDATE a; SELECT FROM a; UPDATE a; SELECT FROM a (empty); "
    "COMMIT of INSERT INTO a; CALL; DELETE FROM a; SELECT FROM b 1146; ping; RESET"
)
HANDSHAKE = load_recording(RECORDINGS / "mysql" / "mysqli.jsonl")[:3]
OK = b"\7\0\0\1\0\0\0\2\0\0\0"


def command(payload: bytes) -> bytes:
    return len(payload).to_bytes(4, "little") + payload


@pytest.mark.parametrize(
    ("client", "expected"),
    [
        ("mariadb-node", PREPARED),  # With pipelining, bulk execution and cached metadata.
        ("mysql2", PREPARED),
        ("mysql8-cli", "BEGIN; UPDATE a; COMMIT of UPDATE a; SELECT FROM a"),  # With attributes.
        ("mysqli", "COMMIT of INSERT INTO a; SELECT FROM a; connect; DELETE FROM a (empty)"),
    ],
)
def test_replies_are_matched_to_commands(client: str, expected: str) -> None:
    events = Transcript().feed(load_recording(RECORDINGS / "mysql" / f"{client}.jsonl")).events
    replies = [
        f"{event[1]} {'(empty)' if event[3] else event[2]}"
        for event in events
        if event[0] == "reply"
    ]
    assert expected in "; ".join(map(str.strip, replies))


def test_read_only_outlasts_a_reset_and_keeps_its_place_in_a_pipeline() -> None:
    transcript = Transcript(lambda request: "read-only" if request.label == "DELETE FROM a" else "")
    transcript.feed(HANDSHAKE)
    transcript.to_client.clear()
    payloads = b"\3delete from a", b"\x1f", b"\3delete from b"
    transcript.feed([(True, b"".join(map(command, payloads))), (False, OK * 3)])
    first, second = transcript.to_client.split(OK)
    assert first == second
    assert b"--read-only" in first
    assert b"delete" not in transcript.to_server
    assert not transcript.is_closed
    assert transcript.feed([(True, command(b"\3select @@global.read_only"))]).is_closed


@pytest.mark.parametrize(("flag", "remedy"), [(2048, "ssl-mode"), (32, "disable compression")])
def test_encryption_and_compression_are_reported_with_a_remedy(flag: int, remedy: str) -> None:
    response = b"\x20\0\0\1" + (512 | flag).to_bytes(32, "little")
    transcript = Transcript().feed([HANDSHAKE[0], (True, response)])
    assert remedy in transcript.connection.stop_reason
    assert transcript.to_server == response
