"""Print the table of episodes while a test runs: each row and new symptom, once it is known."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.symptoms import LOST_WRITES, Symptom
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.cli.terminal import echo
from weaklink.harness.report.text.episode_table import (
    HEADINGS,
    PARTLY_RUN,
    align_cells,
    describe_finding,
    describe_observation,
    format_table,
    list_cells,
    list_episodes_not_run,
    measure_name_width,
)
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeRow, EpisodeTable

_ROW_COLORS = {Verdict.VALID: "", Verdict.UNKNOWN: "yellow", Verdict.INVALID: "red"}


class LiveTable:
    """Prints the versions of a table that it is given as one table that grows.

    Args:
        title: The line above the table.
        episodes: The names of all episodes, which decide the width of the first column.
        make_room: Returns a context in which no progress display is in the way.

    Attributes:
        table: The latest version.
    """

    def __init__(
        self,
        title: str,
        episodes: Sequence[str],
        make_room: Callable[[], AbstractContextManager[None]],
    ) -> None:
        self.table = EpisodeTable(unfinished=tuple(episodes))
        self._title = title
        self._name_width = measure_name_width(episodes)
        self._make_room = make_room
        self._has_heading = False
        self._printed_rows: dict[str, EpisodeRow] = {}
        self._printed_symptoms: set[Symptom] = set()

    def update(self, table: EpisodeTable) -> None:
        """Print what is new in a version of the table."""
        self.table = table
        self._print_heading()
        for row in table.rows:
            for _, finding in table.list_findings(row.name):
                self._announce(finding)
            if row.name not in self._printed_rows and row.name not in table.unfinished:
                self._print_row(row, "; ".join(row.list_remarks()))
        for finding in table.findings:  # Its episode may have no row yet.
            self._announce(finding)

    def finish(self, table: EpisodeTable) -> None:
        """Print the rest of the final version, and all of it again if a printed row is outdated."""
        if not (self._has_heading or table.rows):
            return
        self.update(table)
        if any(self._is_outdated(row) for row in table.rows):
            self._print("\nThe checks at the end have changed some verdicts:\n")
            for line in format_table(table):
                self._print(f"  {line}")
        else:
            for row in table.rows:
                if row.name not in self._printed_rows:
                    self._print_row(row, PARTLY_RUN)
            # A run that ends in an error has no table, although it has printed rows.
            without_row = list_episodes_not_run(table)
            if not_run := [name for name in without_row if name not in self._printed_rows]:
                self._print(f"  not run: {sanitize_line(', '.join(not_run))}")
        self._print("")

    def _is_outdated(self, row: EpisodeRow) -> bool:
        """Return whether a printed row has other verdicts now. Its times may differ."""
        printed = self._printed_rows.get(row.name)
        return printed is not None and _list_verdicts(printed) != _list_verdicts(row)

    def _print_heading(self) -> None:
        if not self._has_heading:
            self._has_heading = True
            self._print(f"{self._title}\n\n  {align_cells(HEADINGS, self._name_width)}")

    def _announce(self, finding: EpisodeFinding) -> None:
        if finding.symptom in self._printed_symptoms:
            return
        self._printed_symptoms.add(finding.symptom)
        place = sanitize_line(finding.visit or "before the first episode")
        text = describe_finding(finding) if finding.check else _describe_alarm(finding)
        self._print(f"  > {place}: {text}", _ROW_COLORS[finding.verdict])

    def _print_row(self, row: EpisodeRow, remark: str) -> None:
        self._printed_rows[row.name] = row
        line = align_cells(list_cells(row), self._name_width, sanitize_line(remark))
        self._print(f"  {line}", _ROW_COLORS[row.verdict])

    def _print(self, text: str, color: str = "") -> None:
        # The run must still be saved if the output is closed. Its summary reports the error.
        with self._make_room(), suppress(OSError):
            echo(text, color=color)


def _describe_alarm(finding: EpisodeFinding) -> str:
    """Return what has happened so far. Only the end of the run tells a lost from a late write."""
    observation = describe_observation(finding)
    return f"so far, {observation}" if finding.symptom == LOST_WRITES else observation


def _list_verdicts(row: EpisodeRow) -> set[tuple[str, Verdict, frozenset[str]]]:
    """Return the cells of a row that are not simply valid."""
    return {
        (promise, cell.verdict, frozenset(cell.symptoms))
        for promise, cell in row.cells.items()
        if cell.symptoms or cell.verdict is not Verdict.VALID
    }
