"""Report the credentials that clients receive during a run, so that they are never recorded.

A client registers each token or cookie as soon as it has it, and keeps using the real value. The
`SecretRedactor` of the run subscribes, and replaces the value in everything that is recorded.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import TYPE_CHECKING
from urllib.parse import unquote

from weaklink.harness.base.secret_names import is_secret_field

if TYPE_CHECKING:
    import httpx

_SESSION_COOKIE_NAME = re.compile("sess|sid", re.IGNORECASE)  # Such as PHPSESSID.
MIN_CAPTURED_LENGTH = 8
# Properties treat a numeral as equal to its number, and a word may be a key of the history format.
_ORDINARY_VALUE = re.compile(r"-?\d+(\.\d+)?|[a-z]{,9}")
_subscribers: list[Callable[[str], object]] = []


def is_ordinary_value(value: str) -> bool:
    """Return whether a value may occur by chance, so that it cannot be redacted everywhere."""
    return len(value) < MIN_CAPTURED_LENGTH or bool(_ORDINARY_VALUE.fullmatch(value))


def is_short_session_cookie(pair: str) -> bool:
    """Return whether "name=value" is a credential that can be recognized only by its name.

    >>> [*map(is_short_session_cookie, ("PHPSESSID=a1", "theme=dark", "sid=", "sid=9f8a7b6c5d"))]
    [True, False, False, False]
    """
    name, _, value = pair.partition("=")
    is_session = is_secret_field(name) or _SESSION_COOKIE_NAME.search(name)
    return bool(is_session and value.strip('"')) and is_ordinary_value(value.strip('"'))


def register_captured_secret(value: object) -> None:
    """Redact a string from the records of the current run. Other values are ignored.

    This may be called from any thread, and in the simulated controller.
    """
    if isinstance(value, str):
        for subscriber in tuple(_subscribers):
            subscriber(value)


def register_named_secrets(fields: object) -> None:
    """Register each value in nested mappings whose key names a credential, such as `token`."""
    if not isinstance(fields, Mapping):
        return
    for name, value in fields.items():
        if isinstance(value, Mapping):
            register_named_secrets(value)
        elif is_secret_field(str(name)):
            for item in value if isinstance(value, list) else [value]:
                register_captured_secret(item)


def register_http_secrets(response: httpx.Response) -> None:
    """Register the credentials in an HTTP response, whose body has been read, and in its request.

    These are new cookies, and the headers and JSON members whose names suggest a credential.
    """
    for headers in (response.request.headers, response.headers):
        if _has_secret_name(tuple(headers.raw)):
            _register_header_secrets(headers)
    body = response.content
    if body.lstrip().startswith(b"{"):
        with suppress(ValueError, RecursionError):
            register_named_secrets(json.loads(body))


@lru_cache(256)  # The headers of a run's messages repeat.
def _has_secret_name(headers: tuple[tuple[bytes, bytes], ...]) -> bool:
    """Return whether any header is named like a credential, as Set-Cookie is."""
    return any(is_secret_field(name.decode(errors="replace")) for name, _ in headers)


def _register_header_secrets(headers: httpx.Headers) -> None:
    for name, value in headers.multi_items():
        if name == "set-cookie":
            pair = value.partition(";")[0].strip()
            if is_short_session_cookie(pair):
                register_captured_secret(pair)
            cookie = pair.partition("=")[2].strip().strip('"')
            register_captured_secret(unquote(cookie))
            register_captured_secret(cookie)
        elif name != "cookie" and is_secret_field(name):
            register_captured_secret(value.rpartition(" ")[2])  # Without a scheme such as Bearer.


@contextmanager
def subscribe_to_secrets(subscriber: Callable[[str], object]) -> Iterator[None]:
    """Call `subscriber` with each secret that is registered within a `with` block."""
    _subscribers.append(subscriber)
    try:
        yield
    finally:
        _subscribers.remove(subscriber)
