"""Clients over HTTP: an operation is a request, or several."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import httpx
from msgspec import UNSET

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.base.options import OptionError, OptionPath
from weaklink.harness.contracts.external_system import (
    ExternalClient,
    NodeAddress,
    error_text,
    value_of,
)
from weaklink.harness.contracts.requests import HttpRequest
from weaklink.harness.history.op import Op, ok
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.outcome import REFUSALS, Refused, Unsure, granted
from weaklink.systems.external.clients.template import (
    READS,
    TAKES,
    check_placeholders,
    filled,
    picked,
    with_paths,
    words_of,
    written,
)

REDIRECTS = (301, 302, 307, 308)
MOST_REDIRECTS = 3


def render_request(request: HttpRequest, words: Mapping[str, Any]) -> dict[str, Any]:
    """Fill in a request's placeholders, and return the arguments for `Connection.request`."""
    body: dict[str, Any] = {}
    if request.json is not UNSET:
        body["json"] = filled(request.json, words)
    elif isinstance(request.text, str):
        body["content"] = written(request.text, words).encode()
    headers = {name: written(text, words) for name, text in request.headers.items()}
    url = written(getattr(request, request.method), words, in_url=True)
    return {"method": request.method.upper(), "url": url, "headers": headers, **body}


def check_http_requests(
    path: OptionPath, requests: HttpRequest | list[HttpRequest], known: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each placeholder that is neither `known` nor captured before its use."""
    for at, request in with_paths(path, requests):
        for key in (request.method, "json", "text", "headers", "value_path", "expect", "capture"):
            yield from check_placeholders((*at, key), getattr(request, key), known)
        known = [*known, *request.capture]


class ByHttp:
    """Requests by operation, with `headers` that all have. `follow` says whether a client goes on
    to the node that another one names: in the header Location, or at this way in its answer; `find`
    gives that node's place."""

    def __init__(
        self,
        calls: Mapping[str, HttpRequest | list[HttpRequest]],
        headers: Mapping[str, str] | None = None,
        follow: bool | str = False,
        find: Callable[[str], NodeAddress | None] = lambda name: None,
    ) -> None:
        self.supports = frozenset(calls)
        self.reads = self.supports & READS
        self.calls = {f: c if isinstance(c, list) else [c] for f, c in calls.items()}
        self.headers, self.follow, self.find = headers or {}, follow, find

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client with a connection of its own."""
        return HttpClient(self, place)


class HttpClient:
    """A client at one node."""

    def __init__(self, way: ByHttp, place: NodeAddress) -> None:
        self._way, self._place = way, place
        self._http = Connection(place, headers=way.headers)

    async def invoke(self, op: Op) -> Op:
        """Ask once. Of several requests the last says what came of the operation; one before it
        that comes to nothing has done nothing, unless something may have been changed by then."""
        words = words_of(op)
        *before, last = self._way.calls[op.f]
        has_changed = False  # perhaps something, by requests that succeeded
        for call in before:
            try:
                _, answer = await self._ask(call, words)
                words |= self._kept(call, words, answer)
            except Refused as error:
                raise (_half_done(error) if has_changed else error) from None
            except (InfrastructureError, OSError, Unsure) as error:
                if has_changed or not call.get:
                    raise
                raise Refused("unavailable", error_text(error)) from error
            has_changed = has_changed or not call.get
        try:
            place, answer = await self._ask(last, words)
        except Refused as error:
            if op.f in REFUSALS and error.args[0] == "refused":
                raise Refused(REFUSALS[op.f]) from error
            raise (_half_done(error) if has_changed else error) from None
        is_told = last.value_path or op.f in READS | TAKES or _is_missing(last, answer)
        value = _read(last, last.value_path, words, answer) if is_told else op.value
        if last.value_path:
            granted(op, value)
        if last.capture and isinstance(op.value, dict):
            value = {**op.value, **self._kept(last, words, answer)}
        return ok(op, op.value if op.f == "cas" else value, node=place.name)

    def _kept(
        self, call: HttpRequest, words: Mapping[str, Any], answer: httpx.Response
    ) -> dict[str, Any]:
        """The words that an answer adds. Raises Refused where it is not the one to expect."""
        if isinstance(call.expect, str):
            seen = {"seen": _read(call, call.value_path, words, answer)}
            if written("{seen}", seen) != written(call.expect, words):
                raise Refused("bad-version")
        return {name: _read(call, way, words, answer) for name, way in call.capture.items()}

    async def _ask(
        self, call: HttpRequest, words: Mapping[str, Any]
    ) -> tuple[NodeAddress, httpx.Response]:
        """Who answered, and what: a success, or that there is no value. Raises Refused, Unsure, and
        OSError."""
        place, request = self._place, render_request(call, words)
        path = request["url"]
        if call.node:
            place = self._way.find(call.node) or place
            request["url"] = f"http://{place.at('client')}{path}"
        for _ in range(MOST_REDIRECTS + 1):
            try:
                answer = await self._http.request(**request)
            except (httpx.ConnectError, httpx.ConnectTimeout) as error:
                raise Refused("unavailable", error_text(error)) from error
            except httpx.HTTPError as error:
                raise ConnectionError(error_text(error)) from error
            status = answer.status_code
            if 200 <= status < 300 or _is_missing(call, answer):
                return place, answer
            if status in call.fail_on:
                raise Refused("refused")
            leader = self._leader(answer)
            if not leader:
                break
            found = self._way.find(leader)
            if found is None:
                raise Refused("not-leader", f"it names {leader}, which is no node")
            place = found
            target = urlsplit(leader)
            if target.scheme and target.path.strip("/"):
                path = target._replace(scheme="", netloc="").geturl()
            request["url"] = f"http://{place.at('client')}{path}"
        is_certain = 300 <= status < 500 and status != 408
        raise (Refused if is_certain else Unsure)(f"status-{status}", shortened(answer.text, 200))

    def _leader(self, answer: httpx.Response) -> str:
        """Whom a node names instead of doing it, if the plan says to go there; else ""."""
        follow = self._way.follow
        if follow and answer.status_code in REDIRECTS and "location" in answer.headers:
            return str(answer.url.join(answer.headers["location"]))
        if isinstance(follow, str):
            with suppress(KeyError):
                return str(picked(value_of(answer.content.strip()), follow) or "")
        return ""

    async def close(self) -> None:
        """Close the connection."""
        self._http.close()


def _half_done(error: Refused) -> Refused | Unsure:
    """What a refusal means after others have succeeded: the plan's own word for it counts."""
    is_told = error.args[0] in ("refused", "bad-version")
    return error if is_told else Unsure(*error.args)


def _read(call: HttpRequest, way: str, words: Mapping[str, Any], answer: httpx.Response) -> Any:
    """What an answer has at this way; None where it may be missing. Raises InfrastructureError."""
    way = written(way, words)
    kind, _, header = way.partition(".")
    if kind == "headers" and header in answer.headers:
        return answer.headers[header]
    if _is_missing(call, answer) and not (answer.is_success and way):
        return None
    try:
        return picked(value_of(answer.content.strip()), way)
    except KeyError:
        is_empty = call.get and answer.headers.get("content-length") == "0"  # and not cut short
        if _is_missing(call, answer) or (is_empty and way == written(call.value_path, words)):
            return None
        said = shortened(answer.text, 200)
        what = f"{answer.request.method} {answer.request.url.path}: {said!r}"
        raise InfrastructureError(
            f"there is no {way!r} in the answer to {what}", code=ErrorCode.INVALID_RESPONSE
        ) from None


def _is_missing(call: HttpRequest, answer: httpx.Response) -> bool:
    return answer.status_code in call.not_found_on
