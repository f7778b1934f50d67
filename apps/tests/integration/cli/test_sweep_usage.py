"""A sweep treats invalid arguments as the other searches do."""

from __future__ import annotations

from pathlib import Path

import pytest

import weaklink
from tests.integration.cli.test_unfinished_jobs import PLAN, check_usage_error_is_published
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.main import main


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, in_process_runs: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    Path("good.yaml").write_text(PLAN)
    Path("invalid.yaml").write_text(PLAN + "no_such_key: 1\n")


def test_usage_error_replaces_an_earlier_pass() -> None:
    check_usage_error_is_published("sweep missing.yaml")


def test_misspelled_gap_code_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sweep", "good.yaml", "--accept-gap", "case-not-run"]) == 254
    assert "cases-not-run" in capsys.readouterr().err


def test_invalid_argument_is_rejected_before_the_first_event() -> None:
    events: list[object] = []
    with pytest.raises(UserError, match="depth"):
        weaklink.sweep("good.yaml", depth=3, on_event=events.append)
    assert not events and not Path("results").exists()
