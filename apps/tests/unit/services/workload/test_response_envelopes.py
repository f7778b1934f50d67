"""Tests for responses that look like an error."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.clients.envelope import find_error_condition
from weaklink.harness.clients.requests import HttpRequest
from weaklink.harness.clients.response import ServiceResponse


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
    assert (
        bool(find_error_condition(HttpRequest(get="/"), response, path, is_read=True)) == is_error
    )
