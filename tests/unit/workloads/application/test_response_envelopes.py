"""Tests for responses that are only one page or that report an error."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.client.envelope import find_error_envelope, find_list_pages
from weaklink.harness.client.requests import HttpRequest
from weaklink.harness.client.response import ServiceResponse

TEN = [{"n": 5}] * 10


@pytest.mark.parametrize(
    ("body", "path", "is_partial"),
    [
        ({"items": [1], "page": 1, "total": 2}, "items", True),
        ({"items": TEN, "total": 11}, "length(items)", True),
        ({"content": [1], "last": False}, "content[?n]", True),
        ({"data": {"a": {"nodes": [1], "pageInfo": {"hasNextPage": True}}}}, "data.a.nodes", True),
        ({"data": [1], "meta": {"pagination": {"total": 2}}}, "data", True),
        ({"hits": {"total": {"value": 11}, "hits": TEN}}, "hits.hits[*].n", True),
        ({"items": [1], "has_more": False, "next_cursor": "x"}, "items", False),
        ({"items": [1], "total": 59}, "items", False),
        ({"id": 7, "items": TEN, "total": 59}, "items", False),
        ({"items": TEN, "total": 50}, "items", False),
        ({"items": [1], "has_more": True, "total": 2}, "total", False),
        ({"items": [1], "has_more": True}, "items[0]", False),
    ],
)
def test_partial_list_is_recognized(body: Any, path: str, is_partial: bool) -> None:
    pages = find_list_pages(ServiceResponse(body), path)
    assert any(page.find_continuation() for page in pages) == is_partial


@pytest.mark.parametrize("headers", [{"x-total-count": "2"}, {"content-range": "0-0/2"}])
def test_header_shows_that_a_list_is_partial(headers: dict[str, str]) -> None:
    for body, is_partial in (([1], True), ([1, 2], False)):
        (page,) = find_list_pages(ServiceResponse(body, headers=headers), "")
        assert bool(page.find_continuation()) == is_partial


@pytest.mark.parametrize(
    ("body", "path", "is_error"),
    [
        ({"data": {"a": None}, "errors": [{}]}, "data.a", True),
        ({"ok": False, "error": "absent", "id": 7}, "", True),
        ({"items": [], "error": "timeout"}, "items", True),
        ({"data": [], "errors": []}, "data", False),
        ({"errors": ["x"]}, "errors", False),
        ({"id": 7, "error": "declined"}, "", False),
    ],
)
def test_error_envelope_is_recognized(body: Any, path: str, is_error: bool) -> None:
    response = ServiceResponse(body, status=200)
    assert bool(find_error_envelope(HttpRequest(get="/"), response, path)) == is_error
