"""The ranking of exit codes."""

from __future__ import annotations

from itertools import combinations

from weaklink.harness.base.exit_codes import combine_exit_codes


def test_errors_outrank_failures_which_outrank_unknown_verdicts() -> None:
    assert combine_exit_codes([]) == 0
    for milder, worse in combinations([0, 2, 1, 254, 255], 2):
        assert combine_exit_codes([milder, worse]) == combine_exit_codes([worse, milder]) == worse
