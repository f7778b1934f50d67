"""Corrupt valid input to imitate typos, truncated writes and files from other programs."""

from __future__ import annotations

import re
from random import Random

ODD_TOKENS = [
    *(
        b"null",
        b"true",
        b"0",
        b"-1",
        b"1:30",
        b"1e999",
        b"9" * 30,
        b"nan",
        b"-.inf",
        b"1.0e-300",
        b"2026-01-01",
        b"[]",
        b"{}",
        b"[[1,2]]",
    ),
    *(b'{"a":1}', b'"', b"'x'", b":", b"{", b"]", b"- ", b"\n", b"\x00", b"\xff", b"\xc3\xa9"),
]
_TOKEN = re.compile(rb"[\w.]+|\S")


def corrupt_bytes(data: bytes, rng: Random) -> bytes:
    """Apply up to three mutations: replace a token, delete or copy a span, or truncate."""
    for _ in range(rng.randint(1, 3)):
        start = rng.randrange(len(data) + 1)
        end = min(len(data), start + rng.choice((1, 3, 20, 200)))
        mutation = rng.randrange(8)
        if mutation < 4 and (token := _TOKEN.search(data, start)):
            data = data[: token.start()] + rng.choice(ODD_TOKENS) + data[token.end() :]
        elif mutation == 4:
            data = data[:start] + data[end:]
        elif mutation == 5:
            data = data[:end] + data[start:]
        elif mutation == 6:
            position = rng.randrange(len(data) + 1)
            data = data[:position] + data[start:end] + data[position:]
        elif rng.random() < 0.3:
            data = data[:start]
    return data
