"""Clients that send lines of text and read lines, as memcached, beanstalkd and many small servers
want it: an operation is a request, or several."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Mapping
from typing import Any

from weaklink.harness.base.errors import shortened
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import OneOrMany, OptionError, OptionPath, Options
from weaklink.harness.contracts.external_system import (
    ExternalClient,
    NodeAddress,
    error_text,
    value_of,
)
from weaklink.harness.history.op import Op, info, ok
from weaklink.systems.external.clients.outcome import REFUSALS, Refused, Unsure, granted
from weaklink.systems.external.clients.template import (
    READS,
    TAKES,
    WORD,
    check_placeholders,
    example,
    with_paths,
    words_of,
    written,
)

END = re.compile("\r?\n")


class TextRequest(Options):
    """A request in a line-based protocol.

    A placeholder in a response that the operation does not define, such as `{value}` in a read,
    captures what the server sends there. Later requests of the operation may use it. `{size}` is
    the length in bytes of the next line, or of `{value}` on the same line; if a response has it,
    exactly that many bytes are read as the value.

    Attributes:
        send: The text to send. Lines end with CRLF, unless the text ends with a newline.
        response: The response to a successful request.
        not_found_on: Responses that mean that there is no value.
        fail_on: Responses that mean that the request had no effect.
    """

    send: str
    response: str
    not_found_on: OneOrMany[str] = ()
    fail_on: OneOrMany[str] = ()

    def sent(self, words: Mapping[str, Any]) -> bytes:
        """The request with the words of an operation. Raises ValueError."""
        is_ended = self.send.endswith("\n")
        text = self.send if is_ended else "\r\n".join((*END.split(self.send), ""))
        lines = re.split("(?<=\n)", text)[:-1]
        known, sent = {"size": 0, "value": "", **words}, ""
        for line, following in zip(lines, [*lines[1:], "{value}"], strict=True):
            data = "{value}" if "{value}" in line else following.rstrip("\r\n")
            sent += written(line, {**words, "size": len(written(data, known).encode())})
        return sent.encode()


def check_text_requests(
    path: OptionPath, requests: TextRequest | list[TextRequest], f: str
) -> Iterator[OptionError]:
    """Yield the errors in the placeholders of the requests of the operation `f`."""
    captured: list[str] = []
    for at, request in with_paths(path, requests):
        yield from check_placeholders((*at, "send"), request.send, [*example(f), *captured, "size"])
        captured += [match[2] for match in WORD.finditer(request.response) if match[2]]
    if f in READS | TAKES - {"acquire"} and "value" not in captured:
        yield OptionError((*at, "response"), "write {value} where the server sends the value")


class ByText:
    """Requests by operation."""

    def __init__(self, calls: Mapping[str, TextRequest | list[TextRequest]]) -> None:
        self.supports = frozenset(calls)
        self.reads = self.supports & READS
        self.calls = {f: call if isinstance(call, list) else [call] for f, call in calls.items()}

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client that connects when it first asks."""
        return TextClient(self, place)


class TextClient:
    """A client at one node, which asks one thing at a time."""

    def __init__(self, way: ByText, place: NodeAddress) -> None:
        self._way, self._place = way, place
        self._writer: asyncio.StreamWriter | None = None

    async def invoke(self, op: Op) -> Op:
        """Ask once. What was taken and could not be acknowledged is told with the outcome."""
        if self._writer is None:
            address = self._place.address, self._place.ports["client"]
            try:
                self._reader, self._writer = await asyncio.open_connection(*address)
            except OSError as error:
                raise Refused("unavailable", error_text(error)) from error
        words, told = words_of(op), dict[str, str]()
        is_over = False
        try:
            for call in self._way.calls[op.f]:
                self._writer.write(call.sent({**words, **told}))
                found = await self._answer(call, {**told, "size": None, **words})
                if found is None:
                    is_over = True
                    return ok(op, None, node=self._place.name)
                told |= found
            is_over = True
        except Refused as error:
            is_over = True
            raise Refused(REFUSALS[op.f]) if op.f in REFUSALS else error from error
        except (OSError, EOFError, Unsure) as error:
            if op.f not in TAKES or "value" not in told:
                raise
            what = ["connection-lost", error_text(error)]
            return info(op, what, value=value_of(told["value"].encode()))
        finally:
            if not is_over:  # or the next one would get this answer
                await self.close()
        return ok(op, _value(op, told), node=self._place.name)

    async def _answer(self, call: TextRequest, words: Mapping[str, Any]) -> dict[str, str] | None:
        """What the program said in the place of each word that is not known; None where there is no
        value. Raises Refused and Unsure."""
        first, *more = END.split(call.response.rstrip("\r\n"))
        line = await self._line()
        found = _found(first, line, words)
        if found is None:
            if any(_found(text, line, words) is not None for text in call.not_found_on):
                return None
            if any(_found(text, line, words) is not None for text in call.fail_on):
                raise Refused("refused", line)
            raise Unsure("odd-answer", shortened(line, 200))
        for template in more:
            if template == "{value}" and found.get("size", "").isdecimal():
                data = await self._reader.readexactly(int(found["size"]))
                line = data.decode(errors="replace") + await self._line()
            else:
                line = await self._line()
            part = _found(template, line, {**words, **found})
            if part is None:
                raise Unsure("odd-answer", shortened(line, 200))
            found |= part
        return found

    async def _line(self) -> str:
        line = await self._reader.readuntil(b"\n")
        return line.decode(errors="replace").rstrip("\r\n")

    async def close(self) -> None:
        """Close the connection."""
        if self._writer is not None:
            self._writer.close()
            self._writer = None


def _found(template: str, line: str, words: Mapping[str, Any]) -> dict[str, str] | None:
    """What a line has where a template has words that are not known; None where it does not fit.

    >>> _found("VALUE k{key} 0 {size}", "VALUE k3 0 5", {"key": 3, "value": None})
    {'size': '5'}
    >>> _found("END", "VALUE k3 0 5", {})
    """
    names: list[str] = []
    match = re.fullmatch("".join(_pattern(template, words, names)), line, re.DOTALL)
    return None if match is None else dict(zip(names, match.groups(), strict=True))


def _pattern(template: str, words: Mapping[str, Any], names: list[str]) -> Iterator[str]:
    end = 0
    for word in WORD.finditer(template):
        yield re.escape(restore_braces(template[end : word.start()]))
        end = word.end()
        if word[2] and words.get(word[2]) is None:
            names.append(word[2])
            yield "(.*?)"
        else:
            yield re.escape(written(word[0], words))
    yield re.escape(restore_braces(template[end:]))


def _value(op: Op, told: Mapping[str, str]) -> Any:
    """What an operation is answered."""
    if op.f not in READS | TAKES:
        return op.value
    value: Any = told.get("token", told.get("value"))
    if value is not None:
        granted(op, value)
    if op.f in ("elements", "drain") and value is not None and not value.startswith("["):
        return re.split(r"[\s,]+", value.strip()) if value.strip() else []
    return value
