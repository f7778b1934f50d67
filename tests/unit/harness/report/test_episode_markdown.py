"""The table of episodes in Markdown."""

from __future__ import annotations

import re

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import Promise
from weaklink.harness.report.text.episode_markdown import format_overview
from weaklink.harness.report.text.episode_overview import build_overview
from weaklink.harness.results.episode_table import EpisodeCell, EpisodeRow, EpisodeTable


def test_every_row_has_all_columns_whatever_its_text() -> None:
    text = "a|b `c|d` \\| <e>"
    row = EpisodeRow(
        text, {Promise.ANSWERS: EpisodeCell(Verdict.UNKNOWN, (text,))}, remarks=(text,)
    )
    markdown = format_overview(build_overview(EpisodeTable((row,), unfinished=("later",)), None))
    lines = markdown.partition("\n\n")[0].splitlines()
    assert [len(re.findall(r"(?<!\\)\|", line)) for line in lines] == [7] * 4
    assert lines[2].startswith("| ? a") and "not run" in lines[3]
    assert not re.search(r"(?<!\\)<", markdown)
