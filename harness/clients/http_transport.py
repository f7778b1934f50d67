"""A minimal HTTP/1.1 client, built on h11 and on the request and response types of httpx.

`httpx.AsyncClient` is not used. Its connection pool and other layers take most of the time of a
short request, and a run sends hundreds per second, even in simulation. It also loads certificates,
which would block all clients for up to 70 ms.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any, Self
from urllib.parse import urlsplit

import h11
import httpx

from weaklink.harness.base.tls_contexts import get_client_context
from weaklink.harness.clients.http_messages import (
    Origin,
    ResponseParser,
    build_request,
    encode_request,
    parse_whole_response,
)
from weaklink.harness.clients.keepalive import connect_with_keepalive
from weaklink.harness.clients.request_rendering import render_text
from weaklink.harness.interfaces.node_address import NodeAddress

READ_CHUNK_BYTES = 1 << 16
_X509_NO_CHECK_TIME = 0x200000  # From openssl/x509_vfy.h.
DEFAULT_HEADERS = {  # The same as httpx sends.
    "Accept": "*/*",
    "Accept-Encoding": "gzip, deflate",
    "Connection": "keep-alive",
    "User-Agent": f"python-httpx/{httpx.__version__}",
}


class NodeHttpConnection:
    """An HTTP or HTTPS connection to a node's `client` port, with keep-alive.

    It ignores the machine's proxy settings, and does not follow redirects.

    Args:
        node: The node to connect to.
        timeout_s: The time limit of each request, in seconds. None means no limit.
        headers: Headers for all requests.
    """

    def __init__(
        self, node: NodeAddress, timeout_s: float | None = None, headers: Mapping[str, str] = {}
    ) -> None:
        self._origin = _make_origin(node.http_url, node.advertised_address, headers)
        self._timeout_s = timeout_s
        self._scheme = urlsplit(node.http_url).scheme
        self._idle_streams: dict[tuple[str, int], _HttpStream] = {}  # by host and port

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self.close()

    async def request(
        self, method: str, url: str, headers: Mapping[str, str] = {}, **body: Any
    ) -> httpx.Response:
        """Send a request, and read the complete response.

        Args:
            method: The HTTP method.
            url: A path on this node, or an absolute URL.
            headers: Additional headers.
            **body: `json`, `data` or `content`, as in httpx.

        Raises:
            httpx.TransportError: If the request fails. ConnectError, ConnectTimeout and
                UnsupportedProtocol mean that nothing was sent. Otherwise the outcome is unknown.
        """
        return await self.send(self.build_request(method, url, headers, **body))

    def build_request(
        self, method: str, url: str, headers: Mapping[str, str] = {}, **body: Any
    ) -> httpx.Request:
        """Return a request for `send`. The arguments are those of `request`."""
        return build_request(self._origin, method, url, tuple(headers.items()), **body)

    async def send(self, request: httpx.Request) -> httpx.Response:
        """Send a request on an idle or new TCP connection. Raise httpx errors on failure."""
        if request.url.scheme != self._scheme:  # Possible after a redirect.
            message = f"{request.url} has another scheme than the service's `url`"
            raise httpx.UnsupportedProtocol(message, request=request)

        endpoint = request.url.host, request.url.port or (443 if self._scheme == "https" else 80)
        stream = self._idle_streams.pop(endpoint, None) or _HttpStream()
        if stream.was_connected and stream.is_closed:
            stream.close()
            stream = _HttpStream()

        time_limit = nullcontext() if self._timeout_s is None else asyncio.timeout(self._timeout_s)
        try:
            async with time_limit:
                await stream.open(request, *endpoint)
                return await stream.send_request(request)
        except TimeoutError as error:
            error_type = httpx.ReadTimeout if stream.was_connected else httpx.ConnectTimeout
            raise error_type("the request timed out", request=request) from error
        except (OSError, h11.RemoteProtocolError) as error:
            raise httpx.ReadError(str(error) or type(error).__name__, request=request) from error
        finally:  # Never reuse an interrupted stream: the next request would get its response.
            if stream.is_reusable and endpoint not in self._idle_streams:
                self._idle_streams[endpoint] = stream
            else:
                stream.close()

    def close(self) -> None:
        """Close all idle connections."""
        while self._idle_streams:
            self._idle_streams.popitem()[1].close()


async def verify_certificate(node: NodeAddress, path: str) -> None:
    """Check that a node's certificate is in a PEM file, or was issued by one that is.

    Host names and dates are not compared, because a run has its own addresses and clocks.

    Raises:
        OSError: If it is not, or the file or the node cannot be read.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | _X509_NO_CHECK_TIME
    try:
        context.load_verify_locations(path)
        _, writer = await connect_with_keepalive(node.address, node.ports["client"], context)
    except (ssl.SSLError, FileNotFoundError) as error:
        raise OSError(f"cannot verify the node with the certificate {path}: {error}") from error
    writer.close()


def _make_origin(base_url: str, advertised_address: str, templates: Mapping[str, str]) -> Origin:
    """Return what the requests to a node share. `templates` replace or extend DEFAULT_HEADERS."""
    replaced = {name.lower() for name in templates}
    headers = [pair for pair in DEFAULT_HEADERS.items() if pair[0].lower() not in replaced]
    headers += [(name, render_text(text, {})) for name, text in templates.items()]
    return Origin(base_url, advertised_address, tuple(headers))


class _HttpStream:
    """One TCP connection, which carries one request at a time."""

    def __init__(self) -> None:
        self._is_idle = True
        self._excess = b""  # What has arrived after the last response.
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None

    @property
    def was_connected(self) -> bool:
        """Whether the connection was ever established."""
        return self._writer is not None

    @property
    def is_reusable(self) -> bool:
        """Whether the connection can carry another request."""
        return self._is_idle and not self.is_closed

    @property
    def is_closed(self) -> bool:
        """Whether the connection was closed by either end, or never opened."""
        reader = self._reader
        writer = self._writer
        return reader is None or writer is None or reader.at_eof() or writer.is_closing()

    async def open(self, request: httpx.Request, host: str, port: int) -> None:
        """Connect unless already connected. Raise httpx.ConnectError on failure."""
        if self._writer is None:
            tls = get_client_context() if request.url.scheme == "https" else None
            try:
                self._reader, self._writer = await connect_with_keepalive(host, port, tls)
            except OSError as error:
                raise httpx.ConnectError(str(error), request=request) from error

    async def send_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request, and read the complete response.

        Raises:
            OSError: If the connection is lost.
            h11.RemoteProtocolError: If the response is malformed.
        """
        assert self._reader is not None and self._writer is not None
        encoded = encode_request(request)
        self._is_idle = False
        self._writer.write(encoded.data)

        data = self._excess or await self._reader.read(READ_CHUNK_BYTES)
        parsed = parse_whole_response(request, data)
        if parsed is None:
            parser = ResponseParser(request)
            while (parsed := parser.feed(data)) is None:
                data = await self._reader.read(READ_CHUNK_BYTES)

        self._excess = parsed.excess
        self._is_idle = encoded.keeps_alive and parsed.keeps_alive
        return parsed.response

    def close(self) -> None:
        """Close the connection without flushing it."""
        if self._writer is not None:
            self._writer.transport.abort()
