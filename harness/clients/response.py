"""A response in any protocol, and the rules by which a plan classifies it and selects from it."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.captured_secrets import register_captured_secret
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.json_path import PathNotFoundError, find_path_error, select_path
from weaklink.harness.base.options import OptionError, OptionPath
from weaklink.harness.base.secret_names import is_secret_field
from weaklink.harness.clients.outcome import DeclaredFailureError, IndeterminateError
from weaklink.harness.clients.request_rendering import (
    PLACEHOLDER_PATTERN,
    check_placeholders,
    format_text,
)
from weaklink.harness.clients.requests import CONDITION_KEYS, ResponseCondition, TemplateRequest

NOT_FOUND_CODE = "absent"  # The error code of a custom operation that found nothing to act on.
# Every 2xx status confirms a request (RFC 9110, section 15.3), except for these.
INCOMPLETE_STATUSES = {
    202: "the request was accepted, but may not have been processed",  # Section 15.3.3
    206: "the response has only a part of the content",  # Section 15.3.7
    207: "the body has a separate status for each part",  # RFC 4918, section 11.1
}
_HEADER_REFERENCE = re.compile(r'(?<![\w.])headers\."?([\w-]+)')
_COOKIE_REFERENCE = re.compile(r'(?<![\w.])cookies\.(?:"([^"]+)"|([\w-]+))')


class ServiceResponse(Struct, frozen=True):
    """The response to an HTTP request, an SQL transaction, a Redis command or a local command.

    Attributes:
        body: JSON data or text. For SQL, the last rows, as objects keyed by column name.
        is_text: Whether the protocol has only text.
        status: The HTTP status, or a command's exit status.
        headers: The HTTP headers, whose names are not case-sensitive.
        first_row: For SQL, the columns of the first row of each statement.
        cookies: For HTTP, the client's cookies after this response.
        rows: For SQL, the last rows as lists. None if no statement is a query or has RETURNING.
    """

    body: Any
    is_text: bool = False
    status: int = 0
    headers: Mapping[str, str] = {}
    first_row: Mapping[str, Any] = {}
    cookies: Mapping[str, str] = {}
    rows: list[list[Any]] | None = None

    @property
    def written_status(self) -> int | str:
        """The status, as a plan writes it."""
        return self.status

    def is_covered_by(self, condition: ResponseCondition) -> bool:
        """Return whether a condition is tested on a response with this status."""
        return condition.applies_to(self.status)

    def select(self, path: str) -> Any:
        """Return the value at a path, which may name a header, a cookie or a column.

        Raises:
            PathNotFoundError: If the response does not have the path.
        """
        if (header := self.select_header(path)) is not None:
            return header
        if self.first_row:
            with suppress(PathNotFoundError):
                if (value := select_path(self.first_row, path)) is not None:
                    return value
        return select_path(self.body, path)

    def select_header(self, path: str) -> Any:
        """Return the value at a path such as `headers.etag` or `cookies.sid`, or else None."""
        if "headers." not in path and "cookies." not in path:
            return None
        names = _HEADER_REFERENCE.findall(path)
        headers = {name: self.headers[name] for name in names if name in self.headers}
        names = [quoted or plain for quoted, plain in _COOKIE_REFERENCE.findall(path)]
        cookies = {name: self.cookies[name] for name in names if name in self.cookies}
        if not (headers or cookies):
            return None
        return select_path({"headers": headers, "cookies": cookies}, path)

    def matches(self, condition: ResponseCondition) -> bool:
        """Return whether the response satisfies all parts of a condition."""
        if not self.is_covered_by(condition):
            return False
        if not condition.path and condition.equals is UNSET and not condition.contains:
            return True

        try:
            value = self.select(condition.path)
        except PathNotFoundError:
            value = None
        if condition.contains and (value is None or condition.contains not in format_text(value)):
            return False
        if condition.equals is UNSET:
            return bool(value)
        if isinstance(value, (str, bool)) or isinstance(condition.equals, (str, bool)):
            return format_text(value) == format_text(condition.equals)
        return bool(value == condition.equals)

    def matches_any(self, conditions: Sequence[ResponseCondition]) -> bool:
        """Return whether the response satisfies at least one of the conditions."""
        return any(map(self.matches, conditions))

    def excerpt(self) -> str:
        """Return the body as text, shortened for an error message."""
        return "" if self.body is None else truncate_middle(format_text(self.body), 200)


class DeclaredOutcome(Enum):
    """What a plan says about a response that is neither a rejection nor indeterminate."""

    OK = auto()
    NOT_FOUND = auto()


def classify_response(
    request: TemplateRequest, response: ServiceResponse, *, is_success: bool
) -> DeclaredOutcome | None:
    """Classify a response by the conditions that the plan sets, such as `fail_if`.

    Args:
        request: The request as written in the plan, with its conditions.
        response: The response to that request.
        is_success: Whether the protocol itself reports success, as with HTTP status 200.

    Returns:
        OK or NOT_FOUND. None means that the response is unsuccessful and no condition matches, so
            the caller must classify the error.

    Raises:
        DeclaredFailureError: If the plan says that the response is a rejection.
        IndeterminateError: If the plan says that the outcome is unknown, or a successful response
            does not satisfy `ok_if`.
    """
    if response.matches_any(request.not_found_if):
        return DeclaredOutcome.NOT_FOUND
    if response.matches_any(request.unknown_if):
        raise IndeterminateError("unconfirmed", f"`unknown_if` matches: {response.excerpt()}")
    if response.written_status in request.fail_on or response.matches_any(request.fail_if):
        raise DeclaredFailureError("refused")
    if response.written_status in request.not_found_on and not is_success:
        return DeclaredOutcome.NOT_FOUND
    if response.written_status in request.ok_on or response.matches_any(request.ok_if):
        return DeclaredOutcome.OK
    if is_success and any(map(response.is_covered_by, request.ok_if)):
        raise IndeterminateError("unconfirmed", f"`ok_if` does not match: {response.excerpt()}")
    return DeclaredOutcome.OK if is_success else None


def register_if_credential(name: str, path: str, value: Any) -> None:
    """Have a captured value redacted if its name or its path suggests a credential."""
    if is_secret_field(name) or is_secret_field(path):
        register_captured_secret(value)


def check_paths(
    path: OptionPath, request: TemplateRequest, known_names: Collection[str]
) -> Iterator[OptionError]:
    """Yield an error for each malformed JSON path in the options of `request`.

    Options such as `value_path` and `capture` use these paths to select values from the response.
    `path` is the location of the request in the plan. `known_names` are the placeholders that the
    JSON paths may use.
    """
    templates: dict[OptionPath, str] = {("value_path",): request.value_path}
    templates |= {("capture", name): template for name, template in request.capture.items()}
    for key, template in templates.items():
        yield from check_placeholders((*path, *key), template, known_names)
        # A placeholder may stand for an index or for a key.
        error_as_index = find_path_error(PLACEHOLDER_PATTERN.sub("0", template))
        error_as_key = find_path_error(PLACEHOLDER_PATTERN.sub("a", template))
        if error_as_index and error_as_key:
            yield OptionError((*path, *key), error_as_index)

    for name in CONDITION_KEYS:
        for condition in getattr(request, name):
            if error := find_path_error(condition.path):
                yield OptionError((*path, name), error)
