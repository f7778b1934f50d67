"""Keep the latest result of each case, and summarize them in tables."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median

from msgspec import Struct, json

from bench.performance import page
from bench.performance.process_tree import ProcessTreeUsage
from bench.performance.scaling.cases import Case
from weaklink.harness.results.atomic_files import exclusive_lock

LOG = Path(__file__).with_name("results.jsonl")
TITLES = ("Command", "Small input", "Cost", "Ten times the input")
_SUMMARY_TITLES = ("Group", "Cases", "Median, small", "Median, large", "Largest growth")
_SHOWN_CASES = (
    "`list`",
    "`run`, passing",
    "`run`, failing",
    "`run --driver live`",
    "`check`, unique values",
    "`check`, EDN",
    "`check`, CSV of events",
    "`check`, list-append",
    "`merge`",
)


class Result(Struct, frozen=True):
    """The usage of a case at each size. `large` is None if it has no input to enlarge."""

    name: str
    small: ProcessTreeUsage
    large: ProcessTreeUsage | None

    @property
    def growth(self) -> float:
        """The factor by which the CPU time or the memory grew, whichever is greater."""
        large = self.large or self.small
        return max(large.cpu_s / self.small.cpu_s, large.peak_mb / self.small.peak_mb)


def load_results() -> dict[str, Result]:
    """Return the saved results by name."""
    results = json.Decoder(Result).decode_lines(LOG.read_bytes())
    return {result.name: result for result in results}


def save_result(result: Result) -> None:
    """Save a result in place of the previous one of its case."""
    with exclusive_lock(LOG.parent):
        results = load_results() | {result.name: result}
        LOG.write_bytes(json.Encoder().encode_lines(results[name] for name in sorted(results)))


def list_cells(case: Case, result: Result) -> list[str]:
    """Return a case's row, with the columns of TITLES."""
    large = page.format_usage(result.large) if result.large else ""
    return [case.name, case.size, page.format_usage(result.small), large]


def format_tables(cases: Sequence[Case], results: Mapping[str, Result]) -> tuple[str, str]:
    """Return a table of the most common commands, and one that summarizes all that can grow."""
    measured = [case for case in cases if case.name in results]
    shown = [list_cells(case, results[case.name]) for case in measured if case.name in _SHOWN_CASES]
    groups: dict[str, list[Result]] = {}
    for case in measured:
        if results[case.name].large:
            groups.setdefault(case.group, []).append(results[case.name])
    summary = [[group, *_summarize(members)] for group, members in groups.items()]
    return page.format_table(TITLES, shown), page.format_table(_SUMMARY_TITLES, summary)


def _summarize(results: Sequence[Result]) -> list[str]:
    worst = max(results, key=lambda result: result.growth)
    return [
        str(len(results)),
        page.format_seconds(median(result.small.cpu_s for result in results)),
        page.format_seconds(median(result.large.cpu_s for result in results if result.large)),
        f"{worst.growth:.1f} times ({worst.name})",
    ]
