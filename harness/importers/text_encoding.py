"""Convert the content of a history file to UTF-8."""

from __future__ import annotations

import codecs
import json
import re
from contextlib import suppress

# How the `surrogateescape` error handler represents the bytes that are not valid UTF-8.
_ESCAPED_BYTE = re.compile("[\udc80-\udcff]")


def to_utf8(data: bytes) -> bytes:
    r"""Convert Unicode or legacy text to UTF-8 without byte order marks.

    A byte that is not valid UTF-8 is read as Windows-1252, a superset of Latin-1. Replacing all
    such bytes with one character would merge different values, and could hide a stale read.

    >>> to_utf8(b"caf\xe9").decode(), to_utf8("a,b".encode("utf-16-be"))
    ('café', b'a,b')
    """
    encoding = json.detect_encoding(data)  # Applies to any text that starts with ASCII.
    if not encoding.startswith("utf-8"):
        with suppress(UnicodeError):
            data = data.decode(encoding).encode()
    if data.isascii():
        return data
    # Concatenated files have a mark at the start of each part.
    data = data.removeprefix(codecs.BOM_UTF8).replace(b"\n" + codecs.BOM_UTF8, b"\n")
    with suppress(UnicodeError):
        data.decode()
        return data
    return _ESCAPED_BYTE.sub(_decode_legacy_byte, data.decode(errors="surrogateescape")).encode()


def _decode_legacy_byte(escaped: re.Match[str]) -> str:
    byte = escaped[0].encode(errors="surrogateescape")
    return byte.decode("cp1252", errors="ignore") or byte.decode("latin-1")
