"""A command from a saved run is offered only if it can run nothing but Weaklink."""

from __future__ import annotations

import pytest

from weaklink.harness.results.triage import _safe_repro_command


@pytest.mark.parametrize("saved", ["weaklink run a.yaml", "weaklink fuzz raft --max-time 0s"])
def test_saved_command_is_offered(saved: str) -> None:
    assert _safe_repro_command(saved, None, "weaklink") == saved


def test_saved_command_may_name_variables_but_not_run_other_programs() -> None:
    for assignment in ('BUG="${BUG?}"', "BUG=1"):
        saved = f"{assignment} weaklink run a.yaml"
        assert _safe_repro_command(saved, None, "weaklink") == saved
    for assignment in ("BUG=$(id)", "PATH=results", "LD_PRELOAD=evil", "PYTHONPATH=results"):
        assert _safe_repro_command(f"{assignment} weaklink run a.yaml", None, "weaklink") == ""
    for saved in ('BUG="${BUG?$(id)}" weaklink run a.yaml', 'B="${B?}" weaklink run $(id)'):
        assert _safe_repro_command(saved, None, "weaklink") == ""
