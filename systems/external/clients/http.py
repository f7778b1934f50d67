"""Clients over HTTP: an operation is a request, or several."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import httpx
from msgspec import UNSET, Struct, UnsetType

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.contracts.external_system import (
    ExternalClient,
    NodeAddress,
    error_text,
    value_of,
)
from weaklink.harness.history.op import Op, ok
from weaklink.systems.external.clients.http_transport import Connection
from weaklink.systems.external.clients.outcome import REFUSALS, Refused, Unsure, granted
from weaklink.systems.external.clients.template import (
    READS,
    TAKES,
    example,
    filled,
    picked,
    words_of,
    written,
)

METHODS = ("get", "put", "post", "patch", "delete")
REDIRECTS = (301, 302, 307, 308)
MOST_REDIRECTS = 3


class Http(Struct, frozen=True, forbid_unknown_fields=True):
    """A request: one of the methods with its path, and `json` or `text` to send. `value` is the way
    to what was read in an answer of JSON ("data.0.value"); without it that is all of the answer. An
    empty answer to a `get` has no value. A status in `missing` means that there is no value, or
    where it is one of success, that there may be none: where `value` leads nowhere. One in
    `refused` means that nothing was done: for a compare-and-set, that the value was another one.
    `keep` names what later requests of the same operation may use: {version: meta.version}, or
    {tag: headers.etag}; they are not made where the value that was read is not the one to `expect`.
    It goes to this `node`, whoever asks."""

    get: str = ""
    put: str = ""
    post: str = ""
    patch: str = ""
    delete: str = ""
    json: Any = UNSET
    text: str | UnsetType = UNSET
    headers: dict[str, str] = {}
    value: str = ""
    missing: int | list[int] = []
    refused: int | list[int] = []
    keep: dict[str, str] = {}
    expect: str | UnsetType = UNSET
    node: str = ""

    def request(self) -> tuple[str, str]:
        """The method and the path. Raises ValueError."""
        asked = [(name, getattr(self, name)) for name in METHODS if getattr(self, name)]
        if len(asked) != 1:
            raise ValueError(f"expected one of {', '.join(METHODS)}, got {len(asked)}")
        return asked[0]

    def is_expected(self, status: int) -> bool:
        """Whether the plan says what this status means."""
        return status in (*_statuses(self.missing), *_statuses(self.refused))

    def sent(self, words: Mapping[str, Any]) -> dict[str, Any]:
        """What httpx is to send, with the words of an operation. Raises ValueError."""
        method, path = self.request()
        body: dict[str, Any] = {}
        if self.json is not UNSET:
            body["json"] = filled(self.json, words)
        elif isinstance(self.text, str):
            body["content"] = written(self.text, words).encode()
        headers = {name: written(text, words) for name, text in self.headers.items()}
        url = written(path, words, in_url=True)
        return {"method": method.upper(), "url": url, "headers": headers, **body}


class ByHttp:
    """Requests by operation, with `headers` that all have. `follow` says whether a client goes on
    to the node that another one names: in the header Location, or at this way in its answer; `find`
    gives that node's place. `known` are an example of the words of operations that are not ours."""

    def __init__(
        self,
        calls: Mapping[str, Http | list[Http]],
        headers: Mapping[str, str] | None = None,
        follow: bool | str = False,
        find: Callable[[str], NodeAddress | None] = lambda name: None,
        known: Mapping[str, Any] | None = None,
    ) -> None:
        self.supports = frozenset(calls)
        self.reads = self.supports & READS
        self.calls = {f: c if isinstance(c, list) else [c] for f, c in calls.items()}
        self.headers, self.follow, self.find = headers or {}, follow, find
        for f, requests in self.calls.items():
            words = example(f) if known is None else dict(known)
            try:
                if not requests:
                    raise ValueError("expected a request, got an empty list")
                for call in requests:
                    call.sent(words)
                    for text in (call.value, call.expect):
                        written(text or "", words)
                    words |= {name: written(way, words) for name, way in call.keep.items()}
            except ValueError as error:
                raise ValueError(f"client.http.{f}: {error}") from None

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
        is_told = last.value or op.f in READS | TAKES or _is_missing(last, answer)
        value = _read(last, last.value, words, answer) if is_told else op.value
        if last.value:
            granted(op, value)
        if last.keep and isinstance(op.value, dict):
            value = {**op.value, **self._kept(last, words, answer)}
        return ok(op, op.value if op.f == "cas" else value, node=place.name)

    def _kept(self, call: Http, words: Mapping[str, Any], answer: httpx.Response) -> dict[str, Any]:
        """The words that an answer adds. Raises Refused where it is not the one to expect."""
        if isinstance(call.expect, str):
            seen = {"seen": _read(call, call.value, words, answer)}
            if written("{seen}", seen) != written(call.expect, words):
                raise Refused("bad-version")
        return {name: _read(call, way, words, answer) for name, way in call.keep.items()}

    async def _ask(
        self, call: Http, words: Mapping[str, Any]
    ) -> tuple[NodeAddress, httpx.Response]:
        """Who answered, and what: a success, or that there is no value. Raises Refused, Unsure, and
        OSError."""
        place, request = self._place, call.sent(words)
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
            if status in _statuses(call.refused):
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


def _read(call: Http, way: str, words: Mapping[str, Any], answer: httpx.Response) -> Any:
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
        if _is_missing(call, answer) or (is_empty and way == written(call.value, words)):
            return None
        said = shortened(answer.text, 200)
        what = f"{answer.request.method} {answer.request.url.path}: {said!r}"
        raise InfrastructureError(
            f"there is no {way!r} in the answer to {what}", code=ErrorCode.INVALID_RESPONSE
        ) from None


def _is_missing(call: Http, answer: httpx.Response) -> bool:
    return answer.status_code in _statuses(call.missing)


def _statuses(given: int | list[int]) -> list[int]:
    return given if isinstance(given, list) else [given]
