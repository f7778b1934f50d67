"""The rows of a large result are skipped in bulk, whatever their lengths and contents."""

from random import Random

import pytest

from apps.tests.support.conversations import Transcript


def message(kind: bytes, body: bytes) -> bytes:
    return kind + (len(body) + 4).to_bytes(4) + body


@pytest.mark.parametrize("chunk_size", [777, 9001, 1 << 20])
@pytest.mark.parametrize("max_row_size", [20, 3000])
def test_reply_ends_after_rows_that_resemble_its_end(chunk_size: int, max_row_size: int) -> None:
    rng = Random(0)
    ready = message(b"Z", b"I")
    end = message(b"C", b"SELECT 2000\0") + ready
    rows = b"".join(message(b"D", (end * 200)[: rng.randint(2, max_row_size)]) for _ in range(2000))
    transcript = Transcript().feed([(True, message(b"", b"\0\3\0\0\0")), (False, ready)])
    transcript.feed([(True, message(b"Q", b"SELECT a FROM b\0"))])

    transcript.feed((False, rows[at : at + chunk_size]) for at in range(0, len(rows), chunk_size))
    assert transcript.events[-1] == ("reply", "SELECT FROM b", "", False)
    assert transcript.feed([(False, end)]).events[-1] == ("end", "SELECT FROM b")
    assert transcript.to_client == ready + rows + end
