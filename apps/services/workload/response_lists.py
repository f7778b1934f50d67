"""Find the list that a query reads in a response, and what the response has beside it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from weaklink.apps.services.properties.query_types import ListOutline
from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.json_path import list_members
from weaklink.harness.clients.response import ServiceResponse

_MAX_MEMBERS = 50
# Unlike members, headers such as `x-request-id` accompany nearly every response.
_PAGING_HEADER = re.compile(r"total|count|pag|next|more|cursor|continu|content-range")


def find_list(response: ServiceResponse, path: str) -> list[Any] | None:
    """Return the first list in a response that `path` reads completely, or None.

    A path that selects a total, or only the first elements as in `items[0]`, reads none.
    """
    names = set(re.findall(r"[\w-]+", path))

    def walk(value: Any, name: str) -> Iterator[list[Any]]:
        if isinstance(value, list):
            start = rf"\b{re.escape(name)}" if name else "^"
            # The pattern matches an index or a slice after the name: `[0]`, `[:5]` or `.0`.
            if not re.search(rf"{start}(\[\d+\]|\[0?:\d+\]|\.?\b\d+(\.|$))", path):
                yield value
        elif isinstance(value, dict):
            for key in value:
                if key in names or f'"{key}"' in path:
                    yield from walk(value[key], key)

    return next(walk(response.body, ""), None)


def outline_list(response: ServiceResponse, path: str) -> ListOutline | None:
    """Return the outline of the list that `path` reads completely, or None if it reads none."""
    elements = find_list(response, path)
    if elements is None:
        return None
    members = list_members(response.body)
    for name, text in response.headers.items():
        if _PAGING_HEADER.search(name.lower()):
            total = text.rpartition("/")[2]  # As in "0-24/85".
            members[f"headers.{name}"] = int(total) if total.isdecimal() else text
    scalars = [
        (name, truncate_middle(value) if isinstance(value, str) else value)
        for name, value in members.items()
        if isinstance(value, str | int) and value != ""
    ]
    return ListOutline(len(elements), dict(scalars[:_MAX_MEMBERS]))
