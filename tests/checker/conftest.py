"""Lets these tests import their own builders, and run at both speeds."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from weaklink.checker import compiled

_HERE = str(Path(__file__).parent)
if _HERE not in sys.path:
    sys.path.insert(0, _HERE)


@pytest.fixture(params=["never", "always"], ids=["plain", "compiled"])
def speed(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test twice: with kernels as plain Python, and as machine code."""
    monkeypatch.setattr(compiled, "MODE", request.param)
