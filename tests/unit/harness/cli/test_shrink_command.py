"""The output of `weaklink shrink`."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaklink.harness.cli.commands import shrink
from weaklink.harness.search.shrink import saved_run


@pytest.mark.parametrize("ran_out_of_time", [False, True])
def test_unchanged_plan_is_reported_with_the_number_of_runs(
    ran_out_of_time: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.setattr(shrink, "find_run_directory", lambda *_: tmp_path)
    result = saved_run.NoSmallerPlan(7, ran_out_of_time=ran_out_of_time)
    monkeypatch.setattr(saved_run, "shrink_saved_run", lambda *_, **__: result)
    monkeypatch.setattr(saved_run, "load_results", lambda _: {"exit_code": 1})
    assert shrink.run_shrink("latest", max_time="240s", results_dir=tmp_path) == 1
    output = capsys.readouterr().out
    assert "7 candidate runs" in output
    assert ("time ran out" in output) == ("increase --max-time" in output) == ran_out_of_time
