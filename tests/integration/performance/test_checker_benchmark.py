"""The histories and the page of the checker benchmark."""

from pathlib import Path

import pytest

from bench.performance.checking import page
from bench.performance.checking.cases import CheckCase, write_history
from bench.performance.process_tree import ProcessTreeUsage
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
    assert f"faster on 2 of these 3 histories:\n\n{winners}" in page.format_page(results, 1.0, [])
