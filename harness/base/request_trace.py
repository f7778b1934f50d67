"""Describe the requests that clients send and the responses to them, for a smoke run.

Clients call these functions for every request. They do nothing unless a trace is being collected.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from weaklink.harness.base.captured_secrets import is_short_session_cookie
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.log import redact

if TYPE_CHECKING:
    import httpx

# The value of a password field in a form or in JSON.
_PASSWORD_VALUE = re.compile(r'(?i)(passw(?:or)?d\w*(?:=|": ?"))((?<==)[^&]*|(?:\\.|[^"])*)')
_MAX_LINE_LENGTH = 10_000
_ROUTINE_REQUEST_HEADERS = frozenset(
    ("host", "accept", "accept-encoding", "connection", "user-agent", "content-length")
)
_SHOWN_RESPONSE_HEADERS = frozenset(("location", "set-cookie", "www-authenticate"))
_traces: list[list[str]] = []


def trace_request(*parts: object) -> None:
    """Add a line for a request to the trace. Parts that are not strings are shown as JSON."""
    if _traces:
        _add_line(">", parts)


def trace_response(*parts: object) -> None:
    """Add a line for a response to the trace. Parts that are not strings are shown as JSON."""
    if _traces:
        _add_line("<", parts)


def trace_step(name: str) -> None:
    """Add a line that explains the surrounding requests, such as "login", to the trace."""
    if _traces:
        _add_line("*", (name,))


def trace_http_request(request: httpx.Request) -> None:
    """Add the method, path, notable headers and body of a request to the trace."""
    if _traces:
        trace_request(request.method, request.url.raw_path.decode())
        for name, value in request.headers.multi_items():
            if name not in _ROUTINE_REQUEST_HEADERS:
                trace_request(_format_header(name, value))
        if body := request.read():
            trace_request(_PASSWORD_VALUE.sub(r"\1***", body.decode(errors="replace")))


def trace_http_response(response: httpx.Response) -> None:
    """Add the status, notable headers and body of a response that has been read to the trace."""
    if _traces:
        import httpx

        trace_response(response.status_code, httpx.codes.get_reason_phrase(response.status_code))
        for name, value in response.headers.multi_items():
            if name in _SHOWN_RESPONSE_HEADERS:
                trace_response(_format_header(name, value))
        if response.content:
            trace_response(response.text)


def _format_header(name: str, value: str) -> str:
    """Format a header, without the values of session cookies that redaction could miss."""
    if name in ("cookie", "set-cookie"):
        value = "; ".join(
            f"{pair.partition('=')[0]}=***" if is_short_session_cookie(pair) else pair
            for pair in map(str.strip, value.split(";"))
        )
    return f"{name}: {value}"


def _add_line(direction: str, parts: tuple[object, ...]) -> None:
    text = " ".join(
        part if isinstance(part, str) else json.dumps(part, default=str, ensure_ascii=False)
        for part in parts
    )
    for trace in _traces:
        trace.append(f"{direction} {truncate_middle(redact(text), _MAX_LINE_LENGTH)}")


@contextmanager
def collect_trace(lines: list[str]) -> Iterator[None]:
    """Append to `lines` what any thread traces within a `with` block."""
    _traces.append(lines)
    try:
        yield
    finally:
        _traces[:] = [trace for trace in _traces if trace is not lines]
