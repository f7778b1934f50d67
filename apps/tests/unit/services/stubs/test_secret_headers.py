"""A stub hides more headers than the history does."""

from __future__ import annotations

import pytest

from weaklink.apps.services.stubs.secret_headers import is_secret_stub_header


@pytest.mark.parametrize("name", ["Authorization", "X-Api-Key", "DB_PASS", "X-Hub-Signature-256"])
def test_credential_is_secret(name: str) -> None:
    assert is_secret_stub_header(name)


def test_ordinary_header_is_not_secret() -> None:
    assert not is_secret_stub_header("Content-Type")
