"""Recognize a JSON response that reports an error, or that is only one page of a list.

The rules are in docs/reference/services.md. Keys are compared without case and punctuation.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec import Struct

from weaklink.harness.client.request_rendering import format_text
from weaklink.harness.client.requests import COMMON_PAGE_SIZES, HttpRequest
from weaklink.harness.client.response import ServiceResponse

_ERROR_ENVELOPE_KEY = re.compile(
    r"ok|success|errors?|data|results?|extensions|meta|type|title|path|timestamp|warnings?"
    r"|(error|status)?(status|code|message|msg|details?|description|reason)|(request|trace)id"
)
_METADATA_KEY = re.compile(r"(response)?meta(data)?|pag(e|ing|ination)(info)?|links|cursors?|info")
_HAS_MORE_KEY = re.compile(r"has(more|next)\w*|more|(is)?truncated")
_IS_LAST_KEY = re.compile(r"(is)?last(page)?")
_CURSOR_KEY = re.compile(
    r"next(page)?(cursor|token|offset|marker|url|uri|link)|nextpage|odatanextlink"
    r"|(next)?continuation(token)?|lastevaluatedkey"
)
_PAGE_COUNT_KEY = re.compile(r"(total|num|nb)pages|pagecount|lastpage")
_TOTAL_KEY = re.compile(
    r"total(count|elements|items|results|records|rows|entries|hits|size|docs)|odatacount|numfound"
)
_POSITION_KEY = re.compile(r"(current)?page(number)?|offset|skip")
_SIZE_KEY = re.compile(r"perpage|(page)?size|limit")
_CONTENT_RANGE = re.compile(r"(?!bytes)\D*\d+-\d+/(\d+)")


def find_error_envelope(request: HttpRequest, response: ServiceResponse, *paths: str) -> str:
    """Return a description of the error that the 2xx response to a query seems to report, or ""."""
    if not find_error_condition(request, response, *paths, is_read=True):
        return ""
    return f"the response has status {response.status}, but reports an error: {response.excerpt()}"


def find_error_condition(
    request: HttpRequest, response: ServiceResponse, *paths: str, is_read: bool
) -> str:
    """Guess whether a 2xx response reports an error, and return a `fail_if` for it, or "".

    There is nothing to ask if `request` classifies such responses, if one of `paths` or a capture
    selects the error, or if a read returns a record that merely has a field such as `error`.
    """
    body, status = response.body, response.status
    conditions = (*request.ok_if, *request.fail_if, *request.unknown_if)
    is_classified = request.handles_status(status) or any(
        it.applies_to(status) for it in conditions
    )
    if is_classified or not isinstance(body, dict):
        return ""
    signs = [
        key
        for key, value in body.items()
        if (key in ("error", "errors") and value and type(value) not in (int, float))
        or (key in ("ok", "success") and value is False)
        or (key == "status" and value == "error")
    ]
    selected = set(re.findall(r"(?<![\w.?])\w+", " ".join((*paths, *request.capture.values()))))
    if not signs or selected & body.keys() & {"error", "errors", "ok", "success", "status"}:
        return ""
    is_record = is_read and any(
        value and not _ERROR_ENVELOPE_KEY.fullmatch(_normalize(key)) for key, value in body.items()
    )
    if is_record and "jsonrpc" not in body and not ("ok" in signs and signs[1:]):
        return ""
    if (key := signs[0]) in ("error", "errors"):
        return f"{{path: {key}}}"
    return f"{{path: {key}, equals: {format_text(body[key])}}}"


class ListPage(Struct, frozen=True):
    """A list in a response, and the fields that may describe its pagination.

    Attributes:
        elements: The list.
        fields: The members of the objects around the list, of their metadata, and the headers.
        metadata_keys: The keys in `fields` that come from metadata or headers.
    """

    elements: list[Any]
    fields: Mapping[str, Any]
    metadata_keys: frozenset[str]

    def find_continuation(self) -> str:
        """Return the field that shows that the list has further pages, as text, or ""."""
        flags = dict(self._select(_HAS_MORE_KEY, bool))
        flags |= {key: not it for key, it in self._select(_IS_LAST_KEY, bool)}
        if flags:
            return self._describe([key for key, has_more in flags.items() if has_more])
        size = len(self.elements)
        limits = [it for _, it in self._select(_SIZE_KEY, int)]
        is_full = size in limits or size in COMMON_PAGE_SIZES
        is_paged = is_full or any(self._select(_POSITION_KEY, int))
        # These names are ambiguous: a total may be a price, and `next` may be the next job.
        ambiguous = {
            key
            for key in self.fields
            if _normalize(key) in ("total", "count", "pages", "next", "cursor", "after")
            and (key in self.metadata_keys or (is_paged and "id" not in self.fields))
        }

        def select(pattern: re.Pattern[str], *names: str) -> dict[str, Any]:
            return {
                key: value
                for key, value in self.fields.items()
                if pattern.fullmatch(_normalize(key))
                or (key in ambiguous and _normalize(key) in names)
            }

        pages = [k for k, it in select(_PAGE_COUNT_KEY, "pages").items() if _count(it) > 1]
        totals = {
            key: _count(value)
            for key, value in select(_TOTAL_KEY, "total", "count").items()
            if _count(value) > size and not (key in ambiguous and self._is_sum(value))
        }
        if limits and not is_full and size < min(limits):
            totals = {}  # The page is not full, so the list and its total disagree.
        cursors = [
            key
            for key, value in select(_CURSOR_KEY, "next", "cursor", "after").items()
            if value and value not in ("0", -1)
        ]
        is_all = any(_count(it) == size for it in select(_TOTAL_KEY, "total").values())
        return self._describe([*pages, *totals, *([] if is_all else cursors)])

    def _select(self, pattern: re.Pattern[str], kind: type) -> Iterator[tuple[str, Any]]:
        """Yield the fields whose key matches `pattern` and whose value has the type `kind`."""
        for key, value in self.fields.items():
            if type(value) is kind and pattern.fullmatch(_normalize(key)):
                yield key, value

    def _is_sum(self, total: Any) -> bool:
        """Return whether `total` is the sum of the elements, or of one of their members."""
        rows = [it if isinstance(it, dict) else {"": it} for it in self.elements]
        return any(
            total == sum(row[key] for row in rows if isinstance(row.get(key), (int, float)))
            for key in (rows[0] if rows else ())
        )

    def _describe(self, keys: list[str]) -> str:
        return f"{keys[0]} is {format_text(self.fields[keys[0]])}" if keys else ""


def find_list_pages(response: ServiceResponse, path: str) -> list[ListPage]:
    """Return the lists in a response that `path` reads completely.

    A path that selects a total, or only the first elements as in `items[0]`, reads none.
    """
    names = set(re.findall(r"[\w-]+", path))
    headers: dict[str, Any] = {
        name: value for name, value in response.headers.items() if name.lower().startswith("x-")
    }
    if match := _CONTENT_RANGE.fullmatch(response.headers.get("content-range", "")):
        headers["total_count"] = match[1]

    def walk(
        value: Any, name: str, fields: dict[str, Any], metadata: dict[str, Any]
    ) -> Iterator[ListPage]:
        if isinstance(value, list):
            start = rf"\b{re.escape(name)}" if name else "^"
            if not re.search(rf"{start}(\[\d+\]|\[0?:\d+\]|\.?\b\d+(\.|$))", path):
                yield ListPage(value, fields | metadata, frozenset(metadata))
        elif isinstance(value, dict):
            fields, metadata = fields | value, metadata | _collect_metadata(value)
            for key in value:
                if key in names:
                    yield from walk(value[key], key, fields, metadata)

    return [*walk(response.body, "", {}, headers)]


def _collect_metadata(envelope: dict[str, Any]) -> dict[str, Any]:
    """Return the members of the objects such as `meta` and `pageInfo` in `envelope`."""
    found: dict[str, Any] = {}
    for key, value in envelope.items():
        if isinstance(value, dict) and _METADATA_KEY.fullmatch(_normalize(key)):
            found |= value | _collect_metadata(value)
    return found


def _count(value: Any) -> int:
    """Read a count from an integer, a numeral or `{"value": n}`. Anything else gives -1."""
    text = str(value.get("value") if isinstance(value, dict) else value)
    return int(text) if text.isdecimal() else -1


def _normalize(key: str) -> str:
    """Remove case, punctuation and the prefix of a custom header from a key.

    >>> _normalize("X-Total-Count"), _normalize("has_more")
    ('totalcount', 'hasmore')
    """
    return re.sub(r"^x-(\w+-(?=total))?|[\W_]", "", key.lower())
