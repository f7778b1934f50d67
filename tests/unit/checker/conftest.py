"""These tests compare the checkers' own verdicts with oracles, also on histories of failures."""

from __future__ import annotations

import pytest


@pytest.fixture(autouse=True)
def compare_own_verdicts(without_success_guard: None) -> None:
    pass
