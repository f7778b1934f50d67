"""Remove the values from a label, so that repetitions of one request can be recognized."""

from __future__ import annotations

import functools
import re

from weaklink.harness.base.log import redact

MAX_LABEL_LENGTH = 100
# The forms of values, in the order in which they are masked. Each comes with text that all its
# matches contain, because looking for that is much faster than the pattern.
_VALUE_FORMS = (
    ("@", re.compile(r"(?<=//)[^/\s]+(?=@)")),  # The user and password in a URL.
    ("@", re.compile(r"(?<![\w.+%'-])[\w.+%'-]++@[\w-]+(\.[\w-]+)+")),  # An email address.
    ("eyJ", re.compile(r"(?<![^\W_])eyJ[\w.+=-]{8,}")),  # JSON in Base64, such as a JWT.
    (
        "=",
        re.compile(r"((?<=:)[A-Za-z0-9+/]{6,}+|(?<![\w+-])[\w+-]{6,}+)==?(?![^/:\s])"),
    ),  # Base64.
    ("-", re.compile(r"[0-9a-fA-F]{8}(?:-[0-9a-fA-F]{4}){4}[0-9a-fA-F]{8}")),  # A UUID.
    ("tmp", re.compile(r"(?<=tmp)[a-z0-9_]{8}(?![^\W_])")),  # From Python's `tempfile`.
)
_REDACTED = re.compile(r"\$\{\w+\}|<secret-[\d.]+>|\*\*\*")
# Names consist of these characters. Kombu separates a queue from its priority by \x06\x16.
_NAME_CHARACTERS = r"\w.,|@#$*+~<>(){}\[\]\\\x06\x16-"
_OTHER_CHARACTER = re.compile(rf"[^/: {_NAME_CHARACTERS}]")
_NAME = re.compile(rf"[{_NAME_CHARACTERS}]*")
_PLAIN_VALUE = re.compile(r"[a-z_]*[)}\]]?")
# Separators mean nothing in a query, or in binary or quoted data. In a parameter, only "/" does.
_SEGMENT = re.compile(r'(?=[^/: ])[^/: ;?"\ufffd]*(?:;[^/?]*)?(?:[?"\ufffd].*)?', re.DOTALL)
_MIN_TOKEN_LENGTH = 20
_COMPOUND = re.compile(r"[A-Za-z0-9_+-]{6,}")
_NUMBERED_NAME = re.compile(
    r"(?>(?:[A-Za-z]*+\d[^\W_]*+|[A-Z]?[a-z]{2,}+|[a-z]|[_+-])*)"
    r"|(?>(?:(?:[A-Z]++|\d++)(?:[_-]|$))*)"
)
_AFFIX = r"(?:[a-z]{2,}|[A-Z][a-z]{3,}|[A-Z]{4,})(?:[A-Z][a-z]{3,})*"
_AFFIXED_NAME = re.compile(rf"((?>(?:{_AFFIX}[_-])*))(.*?)((?:[_-](?=.[a-z].){_AFFIX}){{0,5}})")
_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|\d+")
_MIXED_CASE = re.compile(r"[a-z]\d*[A-Z]")
_WORD_WITH_DIGIT = re.compile(r"(?<![^\W_])(?!v\d\b)[^\W_\d]*+\d[^\W_]*")


def mask_identifiers(text: str) -> str:
    """Replace the parts of a path or key that vary between requests, and the run's secrets.

    >>> mask_identifiers("/v1/orders/17/items/ch_3a9"), mask_identifiers("{queue}:a1")
    ('/v1/orders/*/items/ch_*', '(queue):*')
    """
    return _mask_prefix(text[: 10 * MAX_LABEL_LENGTH])


@functools.lru_cache(maxsize=1024)
def _mask_prefix(text: str) -> str:
    """Replace the secrets, numbers and random tokens in the start of a label with "*"."""
    if (redacted := redact(text)) != text:  # A partly masked secret could not be found later.
        text = _REDACTED.sub("*", redacted)
    for marker, pattern in _VALUE_FORMS:
        if marker in text:
            text = pattern.sub("*", text)
    if _OTHER_CHARACTER.search(text):
        text = _SEGMENT.sub(_keep_name, text)
    if not text.islower():
        text = _COMPOUND.sub(_mask_random_token, text)
    text = _WORD_WITH_DIGIT.sub("*", text)[:MAX_LABEL_LENGTH]

    text = text.replace("{", "(").replace("}", ")")  # A plan expands braces.
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else "?" for char in text)


def _keep_name(segment: re.Match[str]) -> str:
    """Keep a segment that is a name, or the name before its parameters. Mask any other."""
    name = _NAME.match(segment[0])
    assert name is not None
    rest = segment[0][name.end() :]
    if not rest or (rest[0] == "=" and _PLAIN_VALUE.fullmatch(rest, 1)):
        return segment[0]
    return f"{name[0]}{rest[0]}*" if rest[0] in "=;?" else "*"


def _mask_random_token(name: re.Match[str]) -> str:
    """Mask a token as a whole, but keep the words around it, as in "session_*_lock".

    In Base64, the case changes about every two characters. Words in camel case are longer.
    """
    parts = _AFFIXED_NAME.fullmatch(name[0])
    assert parts is not None
    prefix, token, suffix = parts.groups()
    if _WORD_WITH_DIGIT.search(token) and not _NUMBERED_NAME.fullmatch(token):
        return f"{prefix}*{suffix}"
    if len(token) < _MIN_TOKEN_LENGTH:
        return name[0]
    words = _WORD.findall(token)
    has_short_words = sum(map(len, words)) < 3 * len(words)
    is_random = has_short_words and _MIXED_CASE.search(token)
    return f"{prefix}*{suffix}" if is_random else name[0]
