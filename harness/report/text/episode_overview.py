"""Lay out the table of episodes and its findings, for the run's page and for Markdown."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.parse import quote

from msgspec import Struct

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import Promise
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.report.text.episode_table import (
    HEADINGS,
    NOT_RUN,
    describe_episodes,
    describe_finding,
    describe_remarks,
    describe_totals,
    format_cell,
    list_episodes_not_run,
)
from weaklink.harness.report.text.logged_errors import describe_errors_before
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeRow, EpisodeTable
from weaklink.harness.results.headlines import capitalize_sentence
from weaklink.harness.results.saved_table import get_runs_directory

MARKS = {Verdict.VALID: "✓", Verdict.UNKNOWN: "?", Verdict.INVALID: "✗"}
LEGEND = (
    "✓ passed, ✗ failed, ? no verdict, - does not apply. A time is the episode's longest wait "
    "for a failover or a recovery."
)


class OverviewCell(Struct, frozen=True):
    """A cell, with the numbers of its findings. It has no verdict if nothing was tested."""

    text: str
    verdict: Verdict | None
    findings: tuple[int, ...] = ()

    @property
    def mark(self) -> str:
        """The sign of a verdict that is not valid, or ""."""
        return MARKS[self.verdict] if self.verdict and self.verdict is not Verdict.VALID else ""


class OverviewRow(Struct, frozen=True):
    """An episode. It has no verdict and no cells if it did not run."""

    name: str
    verdict: Verdict | None
    cells: tuple[OverviewCell, ...]
    remark: str

    @property
    def mark(self) -> str:
        """The sign of its verdict, or ""."""
        return MARKS[self.verdict] if self.verdict else ""


class OverviewFinding(Struct, frozen=True):
    """A numbered finding.

    Attributes:
        run_dir: The directory of its run, or None if that is gone or must not be linked.
        link: The URL of that directory, relative to the report's own, or "" if it is the same.
    """

    number: int
    finding: EpisodeFinding
    run_dir: Path | None = None
    link: str = ""

    @property
    def title(self) -> str:
        """Its symptom, and what happened."""
        return capitalize_sentence(describe_finding(self.finding))

    @property
    def episodes(self) -> str:
        """Where it was seen."""
        return describe_episodes(self.finding)

    @property
    def logged_errors(self) -> list[str]:
        """The lines about the errors that the nodes logged before it."""
        return describe_errors_before(self.finding)

    def link_to(self, name: str) -> str:
        """Return the relative URL of a file in the directory of its run, or "" if there is none."""
        if self.run_dir and name and os.path.isfile(self.run_dir / name):
            return self.link + quote(name)
        return ""


class EpisodeOverview(Struct, frozen=True):
    """What a report shows of a table of episodes.

    Attributes:
        scope: A sentence on which part of the test the report describes, or "" if all of it.
        main_link: The relative URL of the main run's directory, if that is another run.
    """

    totals: str
    rows: tuple[OverviewRow, ...]
    findings: tuple[OverviewFinding, ...]
    scope: str = ""
    main_link: str = ""
    headings: tuple[str, ...] = HEADINGS
    legend: str = LEGEND


def build_overview(table: EpisodeTable, run_dir: Path | None) -> EpisodeOverview:
    """Lay out a table for the report in `run_dir`. Without that, nothing is linked.

    A table that was loaded from a file must have been verified.
    """
    rows = [_build_row(row, table) for row in table.rows]
    if not table.main_run:  # Otherwise other runs have them.
        names = map(sanitize_line, list_episodes_not_run(table))
        rows += [OverviewRow(name, None, (), NOT_RUN) for name in names]
    findings = [
        _link_finding(number, finding, run_dir) for number, finding in enumerate(table.findings, 1)
    ]
    return EpisodeOverview(
        capitalize_sentence(describe_totals(table)),
        tuple(rows),
        tuple(findings),
        describe_scope(table),
        f"../{quote(table.main_run)}/" if run_dir and table.main_run else "",
    )


def describe_scope(table: EpisodeTable) -> str:
    """Return which part of a test the rest of a run's report describes, or "" if all of it."""
    if table.main_run:
        return "The test started a new cluster after each failure, and this report covers only one."
    if len(table.runs) > 1:
        return (
            f"The test used {len(table.runs):,} clusters, and saved each as a separate run. This "
            "section covers them all. The other sections cover only this run."
        )
    return ""


def _build_row(row: EpisodeRow, table: EpisodeTable) -> OverviewRow:
    findings = table.list_findings(row.name)
    cells = []
    for promise in Promise:
        cell = row.cells.get(promise)
        numbers = tuple(number for number, each in findings if each.symptom.promise is promise)
        cells.append(OverviewCell(format_cell(cell), cell.verdict if cell else None, numbers))
    remark = describe_remarks(row, table)
    return OverviewRow(sanitize_line(row.name), row.verdict, tuple(cells), remark)


def _link_finding(number: int, finding: EpisodeFinding, run_dir: Path | None) -> OverviewFinding:
    if run_dir is None or not finding.run:
        return OverviewFinding(number, finding)
    if finding.run == run_dir.resolve().name:
        return OverviewFinding(number, finding, run_dir)
    other_dir = get_runs_directory(run_dir) / finding.run
    return OverviewFinding(number, finding, other_dir, f"../{quote(finding.run)}/")
