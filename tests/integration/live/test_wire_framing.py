"""Tests of frame encoding and decoding with arbitrary chunking and corrupt input."""

from __future__ import annotations

from contextlib import suppress
from itertools import pairwise
from random import Random

import pytest
from echo_system import EchoNumber, EchoPing, EchoPong, EchoRequest
from hypothesis import given, strategies as st

from tests.support.corrupt_input import corrupt_bytes
from tests.support.seeds import Seeds
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.links.connections import FrameCodec, scan_frames, split_frames

MESSAGES = st.one_of(
    st.builds(EchoNumber, st.integers(0, 2**40)),
    st.builds(EchoRequest, st.integers(0, 99), st.just("put"), st.text("ab é漢\n", max_size=40)),
    st.builds(EchoPong, st.builds(EchoPing, st.just("c1"), st.integers(0, 9), st.integers(0, 9))),
)
NAMED_MESSAGES = st.lists(
    st.tuples(st.sampled_from(["n1", "c12", "манагер"]), MESSAGES, st.integers(0, 2**62)),
    max_size=8,
)


@given(NAMED_MESSAGES, st.lists(st.integers(0, 400), max_size=5))
def test_messages_survive_any_chunking_of_the_stream(named_messages: list, cuts: list[int]) -> None:
    codec = FrameCodec(EchoRequest | EchoNumber | EchoPong)
    stream = b"".join(codec.encode(*fields) for fields in named_messages)
    offsets = sorted(min(cut, len(stream)) for cut in [0, *cuts, len(stream)])
    decoded = []
    rest = b""
    for start, end in pairwise(offsets):
        messages, rest = codec.decode(rest + stream[start:end])
        decoded += messages
    assert (decoded, rest) == (named_messages, b"")


@given(NAMED_MESSAGES, st.integers(0, 400))
def test_complete_prefix_ends_at_last_frame_boundary(named_messages: list, cut: int) -> None:
    codec = FrameCodec(EchoRequest | EchoNumber | EchoPong)
    frames = [codec.encode(*fields) for fields in named_messages]
    stream = b"".join(frames)[:cut]
    end, count = scan_frames(stream)
    assert split_frames(stream[:end]) == frames[:count]
    assert count == len(frames) or len(stream) - end < len(frames[count])


def test_corrupt_input_decodes_or_raises_infrastructure_error(seeds: Seeds) -> None:
    codec = FrameCodec(EchoRequest | EchoNumber | EchoPong)
    valid_stream = b"".join(codec.encode("n1", EchoRequest(i, "put", "abc")) for i in range(5))
    for seed in seeds(500):
        data = corrupt_bytes(valid_stream, Random(seed))
        with suppress(InfrastructureError):
            codec.decode(data)
        with suppress(InfrastructureError):
            end, _ = scan_frames(data)
            split_frames(data[:end])


@pytest.mark.parametrize("data", [b"GET / HTTP/1.1\r\n", b"\0\0\0\0", b"\0\0\0\3\2\xff\xff"])
def test_invalid_frame_raises_infrastructure_error(data: bytes) -> None:
    with pytest.raises(InfrastructureError):
        FrameCodec(EchoNumber).decode(data)
