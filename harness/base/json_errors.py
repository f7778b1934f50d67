"""Explain why a JSON document was rejected, where the decoder's own message is misleading."""

from __future__ import annotations

import re

# Matches every escape, so that an escaped backslash does not appear to start one.
_ESCAPE = re.compile(
    rb"\\(?:ud[89ab]\w\w\\ud[c-f]\w\w|(?P<lone>ud[89a-f][0-9a-f]{2})|.)", re.IGNORECASE
)


def describe_lone_surrogate(document: bytes) -> str | None:
    """Describe the first escape of an unpaired UTF-16 surrogate, or return None if there is none.

    JSON's grammar allows such an escape, but it has no UTF-8 encoding, so the decoder rejects it.
    """
    for escape in _ESCAPE.finditer(document):
        if escape["lone"]:
            text = escape[0].decode()
            return f"a string contains {text}, an unpaired surrogate, which is not valid Unicode"
    return None
