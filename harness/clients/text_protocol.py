"""Clients for line-based text protocols, such as those of memcached and beanstalkd."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Any

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.base.options import OneOrMany, OptionError, OptionPath, Options
from weaklink.harness.base.request_trace import trace_request, trace_response
from weaklink.harness.clients.declarations import NO_DECLARATIONS, OutcomeDeclarations
from weaklink.harness.clients.outcome import (
    MISMATCH_CODES,
    NEEDS_TARGET,
    DeclaredFailureError,
    DefiniteFailureError,
    IndeterminateError,
    raise_if_rejected,
)
from weaklink.harness.clients.request_rendering import (
    CACHED_TEMPLATES,
    PLACEHOLDER_PATTERN,
    READ_OPERATIONS,
    SETTLE_OPERATIONS,
    TAKE_OPERATIONS,
    check_placeholders,
    example_placeholders,
    op_placeholders,
    pair_with_paths,
    render_text,
)
from weaklink.harness.clients.response import ServiceResponse
from weaklink.harness.clients.served import ERROR_REPLY
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.op import Op, info, ok
from weaklink.harness.interfaces.external_system import ExternalClient, format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress

LINE_BREAK = re.compile("\r?\n")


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

    @property
    def response_lines(self) -> tuple[str, ...]:
        """The template of each line of a successful response."""
        return _split_response(self.response)

    def list_captures(self) -> list[str]:
        """Return the names of the placeholders in `response`."""
        matches = PLACEHOLDER_PATTERN.finditer(self.response)
        return [match["name"] for match in matches if match["name"]]

    def render(self, placeholders: Mapping[str, Any]) -> bytes:
        """Return the request as bytes. Raise ValueError for an unknown placeholder."""
        rendered = ""
        for line, measured in _split_request(self.send):
            size = 0
            if measured:
                with_defaults = {"size": 0, "value": "", **placeholders}
                size = len(render_text(measured, with_defaults).encode())
            rendered += render_text(line, {**placeholders, "size": size})
        return rendered.encode()


@lru_cache(CACHED_TEMPLATES)
def _split_response(template: str) -> tuple[str, ...]:
    return tuple(LINE_BREAK.split(template.rstrip("\r\n")))


@lru_cache(CACHED_TEMPLATES)
def _split_request(template: str) -> tuple[tuple[str, str], ...]:
    """Return each line with its line break, and the template that its `{size}` measures, if any.

    That is the value if it is on the same line, or if the line is the last. Otherwise it is the
    next line.
    """
    if not template.endswith("\n"):
        template = "\r\n".join((*LINE_BREAK.split(template), ""))
    lines = re.split("(?<=\n)", template)[:-1]
    pairs = []
    for line, next_line in zip(lines, [*lines[1:], "{value}"], strict=True):
        measured = "{value}" if "{value}" in line else next_line.rstrip("\r\n")
        pairs.append((line, measured if "{size" in line else ""))
    return tuple(pairs)


def check_text_requests(
    path: OptionPath, requests: TextRequest | list[TextRequest], f: str, receipt: Sequence[str] = ()
) -> Iterator[OptionError]:
    """Yield an error for each unknown placeholder in the request templates of operation type `f`.

    Also yields an error if `f` returns a value, but no response template contains `{value}`.
    `receipt` has the names that an earlier operation captures for this one.
    """
    captured = list(receipt)
    for request_path, request in pair_with_paths(path, requests):
        yield from check_placeholders(
            (*request_path, "send"), request.send, [*example_placeholders(f), *captured, "size"]
        )
        captured += request.list_captures()

    returns_value = f in READ_OPERATIONS | (TAKE_OPERATIONS - {"acquire"})
    if returns_value and "value" not in captured:
        yield OptionError(
            (*request_path, "response"),
            "the response pattern must contain {value} at the place where the server sends "
            "the value",
        )


class TextClientFactory:
    """Creates clients for a line-based protocol from request templates."""

    def __init__(
        self,
        requests: Mapping[str, TextRequest | list[TextRequest]],
        declarations: OutcomeDeclarations = NO_DECLARATIONS,
    ) -> None:
        self.declarations = declarations
        self.supports = frozenset(requests)
        self.read_operations = self.supports & READ_OPERATIONS
        self.requests = {
            f: spec if isinstance(spec, list) else [spec] for f, spec in requests.items()
        }

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a client that connects on its first operation."""
        return TextProtocolClient(self, node)


class TextProtocolClient:
    """A client that sends templated text requests to one node, one at a time."""

    def __init__(self, factory: TextClientFactory, node: NodeAddress) -> None:
        self._factory = factory
        self._node = node
        self._writer: asyncio.StreamWriter | None = None
        self._receipt: dict[str, str] = {}

    async def invoke(self, op: Op) -> Op:
        """Send the operation's requests in order, without retries.

        If a value was dequeued but its acknowledgment failed, the operation completes as `info`
        with that value.
        """
        if self._writer is None:
            address = self._node.address, self._node.ports["client"]
            try:
                self._reader, self._writer = await asyncio.open_connection(*address)
            except OSError as error:
                raise DefiniteFailureError("unavailable", format_client_error(error)) from error
        placeholders = op_placeholders(op)
        captured = dict(self._receipt) if op.f in SETTLE_OPERATIONS else {}
        requests = self._factory.requests[op.f]
        fully_read = False
        try:
            for index, request in enumerate(requests):
                data = request.render({**placeholders, **captured})
                trace_request(data.decode().rstrip())
                self._writer.write(data)
                known = {**captured, "size": None, **placeholders}
                line = await self._read_line()
                if self._means_not_found(op, index, line, known):
                    if op.f in NEEDS_TARGET:
                        raise DeclaredFailureError(MISMATCH_CODES.get(op.f, "refused"))
                    if op.f in TAKE_OPERATIONS and "value" in captured:  # The queue was not empty.
                        raise IndeterminateError("unconfirmed", line)
                    fully_read = True
                    return ok(op, None, node=self._node.name)
                captured |= await self._read_rest(request, line, known)
            fully_read = True
        except DefiniteFailureError:
            fully_read = True
            raise
        except (OSError, EOFError, IndeterminateError) as error:
            if op.f not in TAKE_OPERATIONS or "value" not in captured:
                raise
            is_reply = isinstance(error, IndeterminateError)
            details = error.args if is_reply else ("connection-lost", format_client_error(error))
            return info(op, list(details), value=decode_stored_value(captured["value"].encode()))
        finally:
            if not fully_read:  # Otherwise the next request would receive this response.
                await self.close()
        if op.f == "receive":
            self._receipt = captured
        return ok(op, _result_value(op, captured), node=self._node.name)

    def _means_not_found(
        self, op: Op, index: int, line: str, placeholders: Mapping[str, Any]
    ) -> bool:
        """Classify the first line of the response to the request number `index` of `op`.

        Returns:
            True if it matches `not_found_on`, and False if it starts a successful response.

        Raises:
            DefiniteFailureError: If the plan says that the operation had no effect.
            IndeterminateError: After any other line.
        """
        requests = self._factory.requests[op.f]
        request = requests[index]
        response = ServiceResponse(line, is_text=True)
        if index == len(requests) - 1:
            self._factory.declarations.raise_if_mismatch(op, response)

        first = request.response_lines[0]
        best = _choose_template(
            [first, *request.not_found_on, *request.fail_on], line, placeholders
        )
        if best not in (first, None):
            if best in request.not_found_on:
                return True
            raise DeclaredFailureError("busy" if op.f == "acquire" else "refused", line)
        try:
            self._factory.declarations.raise_if_declared(response)
        except DefiniteFailureError:
            if index and op.f not in READ_OPERATIONS:  # An earlier request may have written.
                raise IndeterminateError(ERROR_REPLY, line) from None
            raise
        if best is None:
            raise IndeterminateError("malformed-response", truncate_middle(line, 200))
        return False

    async def _read_rest(
        self, request: TextRequest, line: str, placeholders: Mapping[str, Any]
    ) -> dict[str, str]:
        """Read the successful response that starts with `line`, and return what it captures.

        Raises:
            IndeterminateError: If a line does not match its template.
        """
        first, *rest = request.response_lines
        captured = _match_line(first, line, placeholders) or {}

        for template in rest:
            if template == "{value}" and captured.get("size", "").isdecimal():
                data = await self._reader.readexactly(int(captured["size"]))
                trace_response(data.decode(errors="replace"))
                line = data.decode(errors="replace") + await self._read_line()
            else:
                line = await self._read_line()
            line_captures = _match_line(template, line, {**placeholders, **captured})
            if line_captures is None:
                raise IndeterminateError("malformed-response", truncate_middle(line, 200))
            captured |= line_captures
        return captured

    async def _read_line(self) -> str:
        line = (await self._reader.readuntil(b"\n")).decode(errors="replace").rstrip("\r\n")
        if line:
            trace_response(line)
        return line

    async def close(self) -> None:
        if self._writer is not None:
            self._writer.close()
            self._writer = None


def _choose_template(
    templates: Sequence[str], line: str, placeholders: Mapping[str, Any]
) -> str | None:
    """Return the first of the templates that spell out most of a line, or None if none matches.

    >>> _choose_template(["{value}", "ERR {reason}", "NIL"], "ERR full", {})
    'ERR {reason}'
    """
    captured_lengths = {
        template: sum(map(len, captured.values()))
        for template in templates
        if (captured := _match_line(template, line, placeholders)) is not None
    }
    return min(captured_lengths, key=captured_lengths.__getitem__, default=None)


def _match_line(template: str, line: str, placeholders: Mapping[str, Any]) -> dict[str, str] | None:
    """Match a response line against a template, and return the text captured by each placeholder.

    A placeholder that has a value in `placeholders` must match that value, and captures nothing.
    Returns None if the line does not match.

    >>> _match_line("VALUE k{key} 0 {size}", "VALUE k3 0 5", {"key": 3, "value": None})
    {'size': '5'}
    >>> _match_line("END", "VALUE k3 0 5", {})
    """
    if "{" not in template:
        return {} if line == template else None
    known = tuple(
        None if name and placeholders.get(name) is None else render_text(text, placeholders)
        for text, name in _list_placeholders(template)
    )
    pattern, names = _compile_template(template, known)
    match = pattern.fullmatch(line)
    return None if match is None else dict(zip(names, match.groups(), strict=True))


@lru_cache(CACHED_TEMPLATES)
def _list_placeholders(template: str) -> tuple[tuple[str, str | None], ...]:
    """Return the text and the name of each placeholder. An escaped one has no name."""
    return tuple((match[0], match["name"]) for match in PLACEHOLDER_PATTERN.finditer(template))


@lru_cache(CACHED_TEMPLATES)
def _compile_template(
    template: str, known: tuple[str | None, ...]
) -> tuple[re.Pattern[str], tuple[str, ...]]:
    """Return a regex for `template`, and the name of each group.

    `known` has the text that each placeholder must match, or None if it captures.
    """
    regex = ""
    names = []
    end = 0
    for match, text in zip(PLACEHOLDER_PATTERN.finditer(template), known, strict=True):
        regex += re.escape(restore_braces(template[end : match.start()]))
        end = match.end()
        if text is None:
            names.append(match["name"])
            regex += "(.*?)"
        else:
            regex += re.escape(text)
    regex += re.escape(restore_braces(template[end:]))
    return re.compile(regex, re.DOTALL), tuple(names)


def _result_value(op: Op, captured: Mapping[str, str]) -> Any:
    """Return an operation's result, given the text extracted from the server's responses.

    `captured` maps each placeholder of the response templates, such as "value", to the text that it
    matched. For an operation that returns no data, such as a write, the result is `op.value`.
    """
    if op.f not in READ_OPERATIONS | TAKE_OPERATIONS:
        return op.value
    value: Any = captured.get("token", captured.get("value"))
    if value is not None:
        raise_if_rejected(op, value)
    if op.f in ("elements", "drain") and value is not None and not value.startswith("["):
        return re.split(r"[\s,]+", value.strip()) if value.strip() else []
    return value
