"""Put the table of episodes and its findings into words, for the terminal and every report."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import Promise
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.results.episode_table import (
    EpisodeCell,
    EpisodeFinding,
    EpisodeRow,
    EpisodeTable,
)

HEADINGS = ("episode", *(promise.replace("-", " ") for promise in Promise))
NOT_RUN = "not run"
PARTLY_RUN = "not all of its visits ran"
NOT_TESTED = "-"
# Rows are printed before the later ones are known, so each column fits its usual symptoms.
_CELL_WIDTHS = (12, 12, 8, 8, 8)


def format_cell(cell: EpisodeCell | None) -> str:
    """Return the text of a cell. None stands for a promise that the episode did not test.

    >>> format_cell(EpisodeCell(Verdict.VALID, time_ns=840_000_000))
    '0.8 s'
    >>> format_cell(EpisodeCell(Verdict.INVALID, ("stale read", "duplicate")))
    'stale read, duplicate'
    """
    if cell is None:
        return NOT_TESTED
    if cell.symptoms:
        return sanitize_line(", ".join(cell.symptoms))
    if cell.verdict is not Verdict.VALID:
        return str(cell.verdict)
    return "ok" if cell.time_ns is None else f"{cell.time_ns / SECOND:.1f} s"


def list_cells(row: EpisodeRow) -> list[str]:
    """Return the texts of a row, one for each of `HEADINGS`."""
    return [sanitize_line(row.name), *(format_cell(row.cells.get(promise)) for promise in Promise)]


def describe_remarks(row: EpisodeRow, table: EpisodeTable) -> str:
    """Return why an episode tested less than it was meant to, or ""."""
    remarks = row.list_remarks()
    if row.name in table.unfinished:
        remarks.append(PARTLY_RUN)
    return sanitize_line("; ".join(remarks))


def list_episodes_not_run(table: EpisodeTable) -> list[str]:
    """Return the names of the episodes that have no row, because the test ended before them."""
    begun = {row.name for row in table.rows}
    return [name for name in table.unfinished if name not in begun]


def measure_name_width(names: Iterable[str]) -> int:
    """Return the width of the first column of a table with these episodes."""
    return max(map(len, (HEADINGS[0], *names)))


def align_cells(cells: Sequence[str], name_width: int, remark: str = "") -> str:
    """Format the headings or the cells of a row as one line."""
    widths = (name_width, *_CELL_WIDTHS)
    line = ""
    column_end = 0
    for cell, width in zip(cells, widths, strict=True):
        column_end += width + 2
        line = f"{line}{cell}  ".ljust(column_end)  # A long cell takes room from the next ones.
    return f"{line}({remark})" if remark else line.rstrip()


def format_table(table: EpisodeTable) -> list[str]:
    """Format a whole table as aligned lines."""
    width = measure_name_width([*(row.name for row in table.rows), *table.unfinished])
    rows = [align_cells(list_cells(row), width, describe_remarks(row, table)) for row in table.rows]
    not_run = [f"{sanitize_line(name):{width}}  {NOT_RUN}" for name in list_episodes_not_run(table)]
    return [align_cells(HEADINGS, width), *rows, *not_run]


def describe_finding(finding: EpisodeFinding) -> str:
    """Return a finding's symptom and what happened, in one line."""
    return f"{sanitize_line(finding.symptom.name)}: {describe_observation(finding)}"


def describe_observation(finding: EpisodeFinding) -> str:
    """Return what happened, without the name of the symptom."""
    start, parenthesis, label = finding.summary.rpartition(" (")
    repeats_name = parenthesis and finding.symptom.name.startswith(label.removesuffix(")"))
    return sanitize_line(start if repeats_name else finding.summary)


def describe_episodes(finding: EpisodeFinding) -> str:
    """Return the visit that first showed a finding, and the other episodes that showed it."""
    text = finding.visit or "before the first episode"
    if finding.visit and finding.precedes_faults:
        text += " (before any fault was injected, so it needs none)"
    if others := finding.episodes[1:]:
        text += f", and also {join_truncated(others)}"
    return sanitize_line(text)


def describe_totals(table: EpisodeTable) -> str:
    """Return a phrase such as "3 findings in 15 episodes"."""
    findings = pluralize(len(table.findings), "finding")
    episodes = pluralize(len(table.rows), "episode")
    if not_run := list_episodes_not_run(table):
        episodes = f"{len(table.rows):,} of {pluralize(len(table.rows) + len(not_run), 'episode')}"
        return f"{findings} after {episodes}" if table.findings else episodes
    return f"{findings} in {episodes}" if table.findings else episodes
