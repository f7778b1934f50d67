"""The histories and the page of the checker benchmark."""

from pathlib import Path

import pytest

from bench.performance.checking import page
from bench.performance.checking.cases import CheckCase, write_history
from bench.performance.process_tree import ProcessTreeUsage
from tests.support.paths import ROOT
from weaklink import check


@pytest.mark.parametrize(("has_stale_read", "verdict"), [(False, "valid"), (True, "invalid")])
def test_generated_history_has_the_intended_verdict(
    has_stale_read: bool, verdict: str, tmp_path: Path
) -> None:
    path = tmp_path / "history.jsonl"
    write_history(CheckCase(200, 3, has_stale_read, 1.0), path)
    assert len(path.read_text().splitlines()) == 400
    assert check(path, "cas-register", explain=False).verdict == verdict


def test_a_program_without_a_verdict_neither_wins_nor_meets_a_target() -> None:
    fast = ProcessTreeUsage(0.1, 0.1, 20, 0, None, "")
    slow = fast._replace(cpu_s=0.5)
    stopped = fast._replace(exit_code=-9, exceeded="memory")
    results = [
        page.CaseResult(
            CheckCase(ops, 5, False, 1.0), {page.WEAKLINK: ours, page.PORCUPINE: theirs}, 1.0
        )
        for ops, ours, theirs in [(1, slow, fast), (2, slow, stopped), (3, stopped, slow)]
    ]
    assert [result.meets_target for result in results] == [True, True, False]
    winners = "- 1 operations, 5 clients, valid\n- 3 operations, 5 clients, valid\n"
    section = page.format_section(results, 1.0, [])
    assert f"faster on 2 of these 3 histories:\n\n{winners}" in section


def test_update_replaces_only_the_generated_text_of_the_page() -> None:
    text = (ROOT / "docs/measurements.md").read_text()
    updated = page.update_page(text, "new")
    assert f"{page.START_MARKER}\n\nnew\n\n{page.END_MARKER}" in updated
    generated = text.partition(page.START_MARKER)[2].partition(page.END_MARKER)[0]
    assert page.update_page(updated, generated.strip()) == text
