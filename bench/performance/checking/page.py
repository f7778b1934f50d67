"""Format the results of the checker benchmark as a page of the documentation."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from bench.performance.checking.cases import CheckCase
from bench.performance.process_tree import ProcessTreeUsage

WEAKLINK = "Weaklink"
BASELINE = "Baseline"
PORCUPINE = "Porcupine"
VERDICTS = {0: "valid", 1: "invalid"}  # By exit code, for all three programs.

PAGE = """\
# Checker performance

This page gives the cost of `weaklink check FILE --model cas-register` as a user measures it: the
CPU time and peak memory of the whole command, including startup, parsing, and the counterexample of
an invalid history. The files are JSON Lines with integer values; [other formats](formats.md) take
longer. [The algorithms](../explanation/algorithms.md) have their own page.

{table}

{comparison}

## Method

The histories have reads, writes and compare-and-sets of five values on one register. Repeated
values make this a case that needs a search. An invalid history has one stale read near its end.

One unit, U, is the CPU time of a fixed Python loop, and makes results from different machines
comparable. The target for the shortest history is 1.5 times the cost of
`python -c "import numpy, msgspec"`. Memory below about 20 MB is not resolved.

Porcupine is called by a small Go program, which parses the same file and gives the model a `Hash`
function. That program prints only the verdict, without a counterexample.

{conditions}

## Running the benchmark

In a checkout, `python -m bench.performance.checker --page docs/benchmarks/performance.md` generates
this page. To add Porcupine, run `go mod tidy` and `go build` in
`bench/performance/checking/porcupine/`, and pass the executable with `--porcupine`. To add another
version of Weaklink, pass its executable with `--baseline`.
"""

RECORDED_PORCUPINE_RESULTS = """\
## Porcupine

Porcupine was not part of this measurement. The following figures for version 1.3.0 are single
samples from another machine, where U was 2.2 s, on histories of the same kind. Compare them with
the table above by their values in U.

| History | Porcupine |
|---|---|
| 5 operations, 5 clients, valid | 0.005 U |
| 1,000 operations, 5 clients, stale read | 0.014 U, 8 MB |
| 10,000 operations, 5 clients, valid | 0.08 U, 19 MB |
| 10,000 operations, 5 clients, stale read | 0.15 U, 74 MB |
| 10,000 operations, 10 clients, stale read | 2.9 U, 1,266 MB |
| 100,000 operations, 5 clients, valid | 1.3 U, 1,210 MB |
| 10,000 operations, 50 clients, valid or stale read | stopped at 15 s or 4 GB |
| 100,000 operations, 5 clients, stale read | stopped at 15 s or 4 GB |
| 1,000,000 operations, 5 clients, valid | stopped at 15 s or 4 GB |

Porcupine starts in milliseconds, and is faster on the first four histories. Weaklink is faster on
the longer and the more concurrent ones."""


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


def format_page(results: Sequence[CaseResult], unit_s: float, conditions: Sequence[str]) -> str:
    """Return the page as Markdown. `conditions` are sentences that describe the measurement."""
    rows = [format_row(result, unit_s) for result in results]
    return PAGE.format(
        table="\n".join([format_header(list(results[0].usages)), *rows]),
        comparison=_compare_with_porcupine(results),
        conditions="\n".join(f"- {condition}" for condition in conditions),
    )


def format_header(programs: Sequence[str]) -> str:
    titles = ["History", *programs, "Weaklink's target"]
    return f"| {' | '.join(titles)} |\n{'|---' * len(titles)}|"


def format_row(result: CaseResult, unit_s: float) -> str:
    target = f"{result.target_s / unit_s:.2f} U"
    target += f", {result.case.target_mb:,} MB" if result.case.target_mb else ""
    target += ": met" if result.meets_target else ": **missed**"
    cells = [_format_usage(usage, unit_s) for usage in result.usages.values()]
    return f"| {' | '.join([result.case.name, *cells, target])} |"


def _format_usage(usage: ProcessTreeUsage, unit_s: float) -> str:
    cost = f"{usage.cpu_s:.2f} s ({usage.cpu_s / unit_s:.2f} U), {usage.peak_mb:,.0f} MB"
    if usage.exceeded:
        return f"stopped at the {usage.exceeded} limit"
    return cost if has_verdict(usage) else f"no verdict after {cost}"


def _compare_with_porcupine(results: Sequence[CaseResult]) -> str:
    if PORCUPINE not in results[0].usages:
        return RECORDED_PORCUPINE_RESULTS
    wins = [
        f"- {result.case.name}"
        for result in results
        if has_verdict(porcupine := result.usages[PORCUPINE])
        if not has_verdict(weaklink := result.usages[WEAKLINK]) or porcupine.cpu_s < weaklink.cpu_s
    ]
    heading = f"Porcupine is faster on {len(wins)} of these {len(results)} histories"
    return "\n".join([f"{heading}:", "", *wins]) if wins else f"{heading}."
