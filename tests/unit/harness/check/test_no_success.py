"""Like the command, `weaklink.check` does not pass a history in which no operation succeeded."""

from __future__ import annotations

import pytest

from tests.support.builders.histories import build_history
from weaklink import check


@pytest.mark.parametrize(
    ("outcome", "verdict"), [("ok", "valid"), ("fail", "unknown"), ("info", "unknown")]
)
def test_pass_needs_a_success(outcome: str, verdict: str) -> None:
    history = build_history([(0, 0, "invoke", "write", 1), (1, 0, outcome, "write", 1)])
    assert check(history, "register").verdict == verdict


def test_empty_history_does_not_pass() -> None:
    assert check([], "register").verdict == "unknown"
