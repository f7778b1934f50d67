"""Random text with the characters and words that file formats treat specially."""

from __future__ import annotations

from random import Random

PIECES = [
    *" \n\r\t\0\x1b\x7f\x85\xa0\xad\u200b\u2028\u2029\u202e\ufeff\ufffe\uffff\U0001f600é",
    *"#:,-?!%@`&*|>[]{}'\"\\$=~",
    *("${A}", "$${A}", "${A:-b}", "${", "<<", ": ", " #", "\r\n", "\n\n", "\n---\n", "\n...\n"),
    *("no", "null", "1e3", "1.10", "010", "1:30", "0x1f", ".inf", "2024-02-29", "a word " * 20),
    "\n# Results format: 1\n",
]


def generate_text(rng: Random) -> str:
    """Return a short text that is not empty."""
    pieces = rng.choices(PIECES, k=rng.choice([1, 1, 2, 3, 8]))
    if rng.random() < 0.2:
        pieces.append(chr(rng.choice([rng.randrange(0xD800), rng.randrange(0xE000, 0x110000)])))
    return "".join(pieces)
