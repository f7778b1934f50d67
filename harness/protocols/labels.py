"""Remove the values from a label, so that repetitions of one request can be recognized."""

from __future__ import annotations

import re

MAX_LABEL_LENGTH = 100
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_TEMPORARY_NAME = re.compile(r"(?<=tmp)[a-z0-9_]{8}(?![^\W_])")  # From Python's `tempfile`.
_IDENTIFIER = re.compile(r"(?<![^\W_])(?!v\d\b)[^\W_]*\d[^\W_]*")


def mask_identifiers(text: str) -> str:
    """Replace the parts of a path or key that vary between requests.

    >>> mask_identifiers("/v1/orders/17/items/ch_3a9"), mask_identifiers("{queue}:a1")
    ('/v1/orders/*/items/ch_*', '(queue):*')
    """
    masked = text[: 10 * MAX_LABEL_LENGTH]
    for pattern in (_UUID, _TEMPORARY_NAME, _IDENTIFIER):
        masked = pattern.sub("*", masked)
    masked = masked.replace("{", "(").replace("}", ")")  # A plan expands braces.
    return "".join(char if char.isprintable() else "?" for char in masked[:MAX_LABEL_LENGTH])
