"""Fixtures for the checker's tests."""

from __future__ import annotations

import pytest

from weaklink.checker.base import jit


@pytest.fixture(params=["never", "always"], ids=["plain", "compiled"])
def jit_mode(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test twice: with interpreted kernels and with compiled kernels."""
    monkeypatch.setattr(jit, "COMPILE_MODE", request.param)
