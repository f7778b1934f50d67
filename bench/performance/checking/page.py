"""Format the results of the checker benchmark for the terminal and the documentation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench.performance.checking.cases import CheckCase
from bench.performance.process_tree import ProcessTreeUsage

WEAKLINK = "Weaklink"
BASELINE = "Baseline"
PORCUPINE = "Porcupine"
VERDICTS = {0: "valid", 1: "invalid"}  # By exit code, for all three programs.

START_MARKER = (
    "<!-- `python -m bench.performance.checker --page FILE` generates the text up to the next "
    "comment. -->"
)
END_MARKER = "<!-- end of generated text -->"

# These stand in for a measurement of Porcupine, by the name of the case.
_STOPPED = "stopped at 15 s or 4 GB"
RECORDED_PORCUPINE_RESULTS = {
    "5 operations, 5 clients, valid": "0.005 U",
    "1,000 operations, 5 clients, stale read": "0.014 U, 8 MB",
    "10,000 operations, 5 clients, valid": "0.08 U, 19 MB",
    "10,000 operations, 5 clients, stale read": "0.15 U, 74 MB",
    "10,000 operations, 10 clients, stale read": "2.9 U, 1,266 MB",
    "10,000 operations, 50 clients, valid": _STOPPED,
    "10,000 operations, 50 clients, stale read": _STOPPED,
    "100,000 operations, 5 clients, valid": "1.3 U, 1,210 MB",
    "100,000 operations, 5 clients, stale read": _STOPPED,
    "1,000,000 operations, 5 clients, valid": _STOPPED,
}
RECORDED_PORCUPINE_NOTE = (
    "**This comparison is indirect.** Porcupine's figures are single samples of version 1.3.0 from "
    "another machine, where U was 2.2 s, on histories of the same kind."
)


class CaseResult(NamedTuple):
    """The median usage of each program on one history, and Weaklink's target in CPU seconds."""

    case: CheckCase
    usages: Mapping[str, ProcessTreeUsage]
    target_s: float

    @property
    def meets_target(self) -> bool:
        usage = self.usages[WEAKLINK]
        fits = self.case.target_mb is None or usage.peak_mb <= self.case.target_mb
        return has_verdict(usage) and usage.cpu_s <= self.target_s and fits


def has_verdict(usage: ProcessTreeUsage) -> bool:
    return usage.exceeded is None and usage.exit_code in VERDICTS


def update_page(text: str, section: str) -> str:
    """Return the text of a page with `section` between its two markers."""
    start = text.index(START_MARKER) + len(START_MARKER)
    return f"{text[:start]}\n\n{section}\n\n{text[text.index(END_MARKER, start) :]}"


def format_section(results: Sequence[CaseResult], unit_s: float, conditions: Sequence[str]) -> str:
    """Return the results as Markdown. `conditions` are sentences that describe the measurement."""
    programs = list(dict.fromkeys([*results[0].usages, PORCUPINE]))
    rows = [["History", *programs], ["---"] * (len(programs) + 1)]
    for result in results:
        cells = {PORCUPINE: RECORDED_PORCUPINE_RESULTS.get(result.case.name, "not measured")}
        cells |= {name: _format_usage(usage, unit_s) for name, usage in result.usages.items()}
        rows.append([result.case.name, *(cells[name] for name in programs)])
    table = "\n".join(f"| {' | '.join(row)} |" for row in rows)
    return "\n\n".join([table, _compare_with_porcupine(results), " ".join(conditions)])


def format_header(programs: Sequence[str]) -> str:
    titles = ["History", *programs, "Weaklink's target"]
    return f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|"


def format_row(result: CaseResult, unit_s: float) -> str:
    target = f"{result.target_s / unit_s:.2f} U"
    target += f", {result.case.target_mb:,} MB" if result.case.target_mb else ""
    target += ": met" if result.meets_target else ": **missed**"
    cells = [
        f"{usage.cpu_s:.2f} s: {_format_usage(usage, unit_s)}" for usage in result.usages.values()
    ]
    return f"| {' | '.join([result.case.name, *cells, target])} |"


def _format_usage(usage: ProcessTreeUsage, unit_s: float) -> str:
    cost = f"{usage.cpu_s / unit_s:.2f} U, {usage.peak_mb:,.0f} MB"
    if usage.exceeded:
        return f"stopped at the {usage.exceeded} limit"
    return cost if has_verdict(usage) else f"no verdict after {cost}"


def _compare_with_porcupine(results: Sequence[CaseResult]) -> str:
    if PORCUPINE not in results[0].usages:
        return RECORDED_PORCUPINE_NOTE
    wins = [
        f"- {result.case.name}"
        for result in results
        if has_verdict(porcupine := result.usages[PORCUPINE])
        if not has_verdict(weaklink := result.usages[WEAKLINK]) or porcupine.cpu_s < weaklink.cpu_s
    ]
    heading = f"Porcupine is faster on {len(wins)} of these {len(results)} histories"
    return "\n".join([f"{heading}:", "", *wins]) if wins else f"{heading}."
