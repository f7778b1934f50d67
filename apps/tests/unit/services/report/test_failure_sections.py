"""The sections of a saved failure report are rendered again from their untrusted data."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from weaklink.harness.base.errors import UserError
from weaklink.harness.report.text.failure_report import (
    ShrinkSummary,
    render_standalone_markdown,
    save_shrink_summary,
)


def write_report_json(run_dir: Path, **sections: object) -> None:
    texts = dict.fromkeys(("summary", "check", "details", "run", "reproduce", "plan"), "text")
    attribution = {"component": "system", "reason": "text"}
    report = {**texts, "driver": "live", "attribution": attribution, **sections}
    (run_dir / "failure.json").write_text(json.dumps(report))


def test_sections_survive_shrinking_and_are_escaped(tmp_path: Path) -> None:
    write_report_json(tmp_path, sweep_case="POST /pay", sequence={"item": "[a](b)", "steps": []})
    save_shrink_summary(tmp_path, ShrinkSummary("smaller", (), "first", "small"))
    text = render_standalone_markdown(tmp_path)
    assert text.count("## What happened to") == 2
    assert "POST /pay" in text and "[a](b)" not in text


@pytest.mark.parametrize("name", ["sweep_case", "sequence"])
def test_malformed_section_is_an_error_of_its_file(name: str, tmp_path: Path) -> None:
    write_report_json(tmp_path, **{name: 7})
    with pytest.raises(UserError, match=r"failure\.json"):
        render_standalone_markdown(tmp_path)
