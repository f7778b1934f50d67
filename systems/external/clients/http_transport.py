"""Plain HTTP to a node: requests and answers are httpx's, HTTP/1.1 is h11's.

`httpx.AsyncClient` is not used. Its pool and its layers take most of the time of a short request,
and there are hundreds a second, also in simulated time. It also loads certificates, which would
hold up all clients for up to 70 ms.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Mapping
from typing import Any, Self
from urllib.parse import urlsplit

import h11
import httpx

from weaklink.harness.contracts.external_system import NodeAddress
from weaklink.systems.external.clients.template import written

PIECE = 1 << 16  # bytes that are read at a time
USUAL = {  # headers, as httpx sends them
    "Accept": "*/*",
    "Accept-Encoding": "gzip, deflate",
    "Connection": "keep-alive",
    "User-Agent": f"python-httpx/{httpx.__version__}",
}


class Connection:
    """Requests to the port `client` of a node, with cookies and these `headers`. Each may take
    `limit` seconds. The machine's proxy settings are ignored, and no redirect is followed."""

    def __init__(
        self, place: NodeAddress, limit: float | None = None, headers: Mapping[str, str] = {}
    ) -> None:
        self._base, self._limit = f"http://{place.at('client')}", limit
        self._headers, self._cookies = httpx.Headers(USUAL), httpx.Cookies()
        self._headers.update({name: written(text, {}) for name, text in headers.items()})
        self._free: dict[tuple[str, int], _Stream] = {}  # by host and port

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        self.close()

    async def request(
        self, method: str, url: str, headers: Mapping[str, str] = {}, **body: Any
    ) -> httpx.Response:
        """The whole answer. `url` is a path at this node, or a whole URL; `body` is `json` or
        `content`. Raises httpx.ConnectError, httpx.ConnectTimeout or httpx.UnsupportedProtocol
        where nothing was sent, and another httpx.TransportError where nobody knows."""
        cookies = self._cookies or None
        request = httpx.Request(
            method, _url(self._base, url), headers=self._headers, cookies=cookies, **body
        )
        request.headers.update(headers)
        answer = await self._send(request)
        if "set-cookie" in answer.headers:
            self._cookies.extract_cookies(answer)
        return answer

    async def _send(self, request: httpx.Request) -> httpx.Response:
        if request.url.scheme != "http":  # where somebody was sent on to
            raise httpx.UnsupportedProtocol(f"{request.url} is not plain HTTP", request=request)
        where = request.url.host, request.url.port or 80
        stream = self._free.pop(where, None) or _Stream()
        if stream.is_made and stream.is_over:
            stream.close()
            stream = _Stream()
        try:
            async with asyncio.timeout(self._limit):
                await stream.open(request, *where)
                return await stream.ask(request)
        except TimeoutError as error:
            kind = httpx.ReadTimeout if stream.is_made else httpx.ConnectTimeout
            raise kind("no answer in time", request=request) from error
        except (OSError, h11.RemoteProtocolError) as error:
            raise httpx.ReadError(str(error) or type(error).__name__, request=request) from error
        finally:  # also of one whose answer would be taken for that of the next request
            if stream.is_free and where not in self._free:
                self._free[where] = stream
            else:
                stream.close()

    def close(self) -> None:
        """Close all that is open."""
        while self._free:
            self._free.popitem()[1].close()


@functools.lru_cache(1024)
def _url(base: str, path: str) -> httpx.URL:
    return httpx.URL(path if urlsplit(path).scheme else f"{base}/{path.lstrip('/')}")


class _Stream:
    """One connection of TCP, with one request at a time."""

    def __init__(self) -> None:
        self._http = h11.Connection(h11.CLIENT)
        self._reader: asyncio.StreamReader | None = None
        self._writer: asyncio.StreamWriter | None = None

    @property
    def is_made(self) -> bool:
        """Whether it ever came about."""
        return self._writer is not None

    @property
    def is_free(self) -> bool:
        """Whether it can be asked something else."""
        return self._http.our_state is h11.IDLE and not self.is_over

    @property
    def is_over(self) -> bool:
        """Whether it was closed, by whichever end."""
        reader, writer = self._reader, self._writer
        return reader is None or writer is None or reader.at_eof() or writer.is_closing()

    async def open(self, request: httpx.Request, host: str, port: int) -> None:
        """Connect, unless it is. Raises httpx.ConnectError."""
        if self._writer is None:
            try:
                self._reader, self._writer = await asyncio.open_connection(host, port)
            except OSError as error:
                raise httpx.ConnectError(str(error), request=request) from error

    async def ask(self, request: httpx.Request) -> httpx.Response:
        """The answer to a request. Raises OSError and h11.RemoteProtocolError."""
        assert self._reader is not None and self._writer is not None
        http, body = self._http, await request.aread()
        head = h11.Request(
            method=request.method, target=request.url.raw_path, headers=request.headers.raw
        )
        said = [http.send(head), http.send(h11.Data(data=body)) if body else b""]
        self._writer.write(b"".join(part or b"" for part in (*said, http.send(h11.EndOfMessage()))))
        answer: Any = None
        content: list[bytes] = []
        while not isinstance(event := http.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                http.receive_data(await self._reader.read(PIECE))
            elif isinstance(event, h11.Response):
                answer = event
            elif isinstance(event, h11.Data):
                content.append(bytes(event.data))
            elif isinstance(event, h11.ConnectionClosed):
                raise ConnectionResetError("the connection was closed without an answer")
        if http.our_state is h11.DONE and http.their_state is h11.DONE:
            http.start_next_cycle()
        return httpx.Response(
            answer.status_code,
            headers=answer.headers.raw_items(),
            content=b"".join(content),
            request=request,
        )

    def close(self) -> None:
        """Close it at once."""
        if self._writer is not None:
            self._writer.transport.abort()
