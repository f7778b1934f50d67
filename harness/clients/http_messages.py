"""Build, encode and parse the messages of HTTP/1.1, with httpx and h11.

These libraries take most of the time of a short request, and nearly all of it on the message's
head. The heads of a run repeat, so what the libraries make of each is cached. For that, a body is
replaced by as many zero bytes.
"""

from __future__ import annotations

from functools import cache, lru_cache
from json import JSONEncoder
from typing import Any
from urllib.parse import urlsplit

import h11
import httpx
from msgspec import Struct

CACHED_HEADS = 1024  # Enough for each operation on each node and on all keys that are in use.
_END_OF_HEAD = b"\r\n\r\n"
_encode_json = JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode

HeaderPairs = tuple[tuple[str, str], ...]


class Origin(Struct, frozen=True):
    """What all requests of a connection have in common.

    Attributes:
        base_url: The URL to which paths are relative.
        advertised_address: The host for the Host header, if it is not the one in the URL.
        headers: The headers of all requests.
    """

    base_url: str
    advertised_address: str
    headers: HeaderPairs


class _CompleteRequest(httpx.Request):
    """A request whose `headers` are complete, so that httpx need not derive any from the body."""

    def __init__(self, method: str, url: httpx.URL, headers: httpx.Headers, body: bytes) -> None:
        super().__init__(method, url, headers=headers, stream=httpx.ByteStream(body))
        self._body = body

    @property
    def content(self) -> bytes:
        return self._body


def build_request(
    origin: Origin, method: str, url: str, headers: HeaderPairs, **body: Any
) -> httpx.Request:
    """Return a request to a path or an absolute URL. `body` is `json`, `data` or `content`."""
    content, content_type = _encode_body(**body)
    resolved, root = _resolve_url(origin.base_url, url)
    complete = _complete_headers(origin, method, root, headers, content_type, len(content))
    return _CompleteRequest(method, resolved, complete, content)


def _encode_body(json: Any = None, data: Any = None, content: bytes = b"") -> tuple[bytes, str]:
    """Return a body and its default content type, which may be ""."""
    if data:
        form = httpx.Request("POST", "/", data=data)
        return form.content, form.headers["Content-Type"]
    if json is not None:
        return _encode_json(json).encode(), "application/json"
    return content, ""


@lru_cache(CACHED_HEADS)
def _resolve_url(base: str, path: str) -> tuple[httpx.URL, str]:
    """Return the URL of a request, and the part of it that comes before the path."""
    url = httpx.URL(path if urlsplit(path).scheme else f"{base}/{path.lstrip('/')}")
    return url, f"{url.scheme}://{url.netloc.decode()}"


@lru_cache(CACHED_HEADS)
def _complete_headers(
    origin: Origin, method: str, url: str, headers: HeaderPairs, content_type: str, size: int
) -> httpx.Headers:
    common = httpx.Headers(origin.headers, encoding="utf-8")
    request = httpx.Request(method, url, headers=common, content=bytes(size))
    if content_type:
        request.headers.setdefault("Content-Type", content_type)
    if origin.advertised_address and request.url.port and "host" not in common:
        request.headers["Host"] = f"{origin.advertised_address}:{request.url.port}"
    request.headers.update(httpx.Headers(headers, encoding="utf-8"))
    return request.headers


class EncodedRequest(Struct, frozen=True):
    """The bytes of a request, and whether it allows another on the same connection."""

    data: bytes
    keeps_alive: bool


def encode_request(request: httpx.Request) -> EncodedRequest:
    """Encode a request, or raise h11.LocalProtocolError if it is malformed."""
    body = request.content
    before, after, keeps_alive = _frame_request(
        request.method, tuple(request.headers.raw), len(body)
    )
    parts = (request.method.encode(), b" ", request.url.raw_path, before, body, after)
    return EncodedRequest(b"".join(parts), keeps_alive)


@lru_cache(CACHED_HEADS)
def _frame_request(
    method: str, headers: tuple[tuple[bytes, bytes], ...], size: int
) -> tuple[bytes, bytes, bool]:
    """Encode a request, except for its method, its path and its body of `size`.

    Returns:
        The bytes between the path and the body, those after the body, and whether the connection
        stays open.
    """
    protocol = h11.Connection(h11.CLIENT)
    data = protocol.send(h11.Request(method=method, target="/", headers=list(headers)))
    if size:
        data += protocol.send(h11.Data(data=bytes(size)))
    data += protocol.send(h11.EndOfMessage())
    _, _, after_path = data.partition(b"/")
    before, _, rest = after_path.partition(b"\0")  # A valid head has no zero byte.
    return before, rest.lstrip(b"\0"), protocol.our_state is h11.DONE


class ParsedResponse(Struct, frozen=True):
    """A complete response.

    Attributes:
        response: The response.
        keeps_alive: Whether it allows another request on the same connection.
        excess: The bytes that have arrived after its end.
    """

    response: httpx.Response
    keeps_alive: bool
    excess: bytes = b""


class ResponseParser:
    """Parses the response to `request`, in whatever pieces it arrives."""

    def __init__(self, request: httpx.Request) -> None:
        self._request = request
        self._protocol = h11.Connection(h11.CLIENT)
        # Only the method affects where a response ends.
        self._protocol.send(h11.Request(method=request.method, target="/", headers=[("Host", "")]))
        self._protocol.send(h11.EndOfMessage())
        self._head: h11.Response | None = None
        self._content: list[bytes] = []

    def feed(self, data: bytes) -> ParsedResponse | None:
        """Parse more data, or b"" at the connection's end. Return the response once it is complete.

        Raises:
            ConnectionResetError: If the connection has ended before a response began.
            h11.RemoteProtocolError: If the response is malformed.
        """
        if not data and self._head is None:
            raise ConnectionResetError("the connection was closed without a response")
        self._protocol.receive_data(data)
        while not isinstance(event := self._protocol.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                return None
            if isinstance(event, h11.Response):
                self._head = event
            elif isinstance(event, h11.Data):
                self._content.append(bytes(event.data))

        assert self._head is not None
        response = httpx.Response(
            self._head.status_code,
            headers=self._head.headers.raw_items(),
            content=b"".join(self._content),
            request=self._request,
        )
        excess, _ = self._protocol.trailing_data
        return ParsedResponse(response, self._protocol.their_state is h11.DONE, excess)


class _ResponseHead(Struct, frozen=True):
    status: int
    headers: httpx.Headers
    text_encoding: str
    keeps_alive: bool


class _PlainResponse(httpx.Response):
    """A response whose body is not compressed, so that httpx need not decode it as a stream."""

    def __init__(self, request: httpx.Request, head: _ResponseHead, body: bytes) -> None:
        super().__init__(head.status, stream=httpx.ByteStream(body), request=request)
        self.headers = head.headers.copy()
        self.encoding = head.text_encoding
        self._body = body

    @property
    def content(self) -> bytes:
        return self._body


def parse_whole_response(request: httpx.Request, data: bytes) -> ParsedResponse | None:
    """Parse `data` if it is exactly one response with a plain body, as it usually is.

    Otherwise the result is None, and a `ResponseParser` must decide.
    """
    head_data, end_of_head, body = data.partition(_END_OF_HEAD)
    head = _parse_response_head(request.method, head_data, len(body)) if end_of_head else None
    if head is None:
        return None
    return ParsedResponse(_PlainResponse(request, head, body), head.keeps_alive)


@lru_cache(CACHED_HEADS)
def _parse_response_head(method: str, data: bytes, body_size: int) -> _ResponseHead | None:
    """Parse a head, if the next `body_size` bytes are its whole body whatever they contain."""
    body = bytes(body_size)
    try:
        parsed = ResponseParser(_make_bare_request(method)).feed(data + _END_OF_HEAD + body)
    except (h11.RemoteProtocolError, httpx.DecodingError):
        return None
    if parsed is None or parsed.excess:
        return None
    response = parsed.response
    if response.content != body or "content-encoding" in response.headers:
        return None
    encoding = response.encoding or "utf-8"
    return _ResponseHead(response.status_code, response.headers, encoding, parsed.keeps_alive)


@cache
def _make_bare_request(method: str) -> httpx.Request:
    return httpx.Request(method, "/")
