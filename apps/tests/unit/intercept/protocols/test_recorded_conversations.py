"""The rules for all decoders, checked on conversations between real clients and servers."""

import itertools
from collections.abc import Iterator, Sequence
from random import Random

import pytest

from apps.tests.support.conversations import RECORDINGS, Chunk, Transcript, load_recording
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.apps.intercept.protocols.registry import DECODERS

END = [(True, b""), (False, b"")]
pytestmark = pytest.mark.parametrize("protocol", [decoder.name for decoder in DECODERS])


def load_recordings(protocol: str) -> list[list[Chunk]]:
    paths = sorted((RECORDINGS / protocol).glob("*.jsonl"))
    assert paths, f"record a conversation in {RECORDINGS / protocol}"
    return [load_recording(path) for path in paths]


def split_again(chunks: Sequence[Chunk], max_size: int, rng: Random) -> Iterator[Chunk]:
    for side, group in itertools.groupby(chunks, key=lambda chunk: chunk[0]):
        data = b"".join(chunk[1] for chunk in group)
        start = 0
        while start < len(data):
            yield side, data[start : (start := start + rng.randint(1, max_size))]


def mutate(chunks: Sequence[Chunk], rng: Random) -> list[Chunk]:
    mutated = list(chunks)
    for _ in range(rng.randint(1, 3)):
        index = rng.randrange(len(mutated))
        side, data = mutated[index]
        at = rng.randrange(min(len(data), rng.choice([16, 1 << 20])))
        size = rng.choice([1, 4, 20])
        patch = rng.choice(
            [rng.randbytes(size), b"\xff" * size, bytes(size), b"9" * size, b"-", b"", data]
        )
        data = data[:at] + patch + data[at + rng.choice([0, size]) :]
        mutated[index] = (side, data) if data and rng.random() < 0.9 else rng.choice(chunks)
    return mutated


def assert_forwarded_unchanged(transcript: Transcript) -> None:
    for side, output in ((True, transcript.to_server), (False, transcript.to_client)):
        assert output == b"".join(data for sender, data in transcript.chunks if sender is side)


def test_recording_is_decoded_to_its_end_and_nothing_stays_withheld(protocol: str) -> None:
    for chunks in load_recordings(protocol):
        transcript = Transcript().feed(chunks)
        assert transcript.connection.decoder, transcript.connection.stop_reason
        assert transcript.connection.decoder.name == protocol
        assert transcript.labels
        assert_forwarded_unchanged(transcript)


def test_chunking_changes_no_event(protocol: str) -> None:
    rng = Random(protocol)
    for chunks in load_recordings(protocol):
        expected = Transcript().feed(chunks).events
        for max_size in (1, 2, 3, 7, 20, 100, 1000, 1 << 30):
            transcript = Transcript().feed(split_again(chunks, max_size, rng))
            assert transcript.events == expected
            assert_forwarded_unchanged(transcript)


@pytest.mark.parametrize(
    "count",
    [100, pytest.param(1_000, marks=pytest.mark.slow), pytest.param(10_000, marks=NIGHT_ONLY)],
)
def test_mutated_conversations_are_forwarded_unchanged(protocol: str, count: int) -> None:
    rng = Random(protocol)
    recordings = load_recordings(protocol)
    for _ in range(count):
        assert_forwarded_unchanged(Transcript().feed([*mutate(rng.choice(recordings), rng), *END]))
