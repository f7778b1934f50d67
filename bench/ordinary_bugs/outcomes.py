"""The outcomes of runs, and their totals."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Any

from msgspec import Struct

from bench.ordinary_bugs.findings import ReportedFinding
from bench.ordinary_bugs.servers import Case


class Verdict(StrEnum):
    """How a run ended. After an ERROR, nothing is known about the server."""

    PASS = "PASS"
    FAIL = "FAIL"
    UNKNOWN = "UNKNOWN"
    ERROR = "ERROR"

    @classmethod
    def from_exit_code(cls, exit_code: int) -> Verdict:
        """Return the verdict for an exit code of `weaklink run`."""
        return {0: cls.PASS, 1: cls.FAIL, 2: cls.UNKNOWN}.get(exit_code, cls.ERROR)


class Outcome(Struct, frozen=True):
    """The result of one case with one seed.

    `cpu_s` covers Weaklink and all nodes. Both times are 0 for a run that was reused.
    """

    server: str
    case: Case
    seed: int
    verdict: Verdict
    codes: tuple[str, ...]
    wall_s: float
    cpu_s: float
    findings: tuple[ReportedFinding, ...] = ()


def list_finding_codes(results: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the distinct codes in a results.json, with those of violations first."""
    codes = (
        finding["code"]
        for verdict in ("invalid", "unknown")
        for check in results["results"].values()
        if check["verdict"] == verdict
        for finding in check["findings"]
    )
    return tuple(dict.fromkeys(codes))


def format_outcome(outcome: Outcome) -> str:
    """Return the line of one run."""
    return (
        f"{outcome.server:<9}  {outcome.case.name:<31}  seed {outcome.seed}  {outcome.verdict:<7}  "
        f"{outcome.wall_s:4.0f} s wall  {outcome.cpu_s:4.0f} s CPU  {' '.join(outcome.codes)}"
    ).rstrip()


def format_totals(server: str, outcomes: Sequence[Outcome]) -> str:
    """Return the totals of one server's runs. Each seed of a case counts separately."""
    broken = Counter(outcome.verdict for outcome in outcomes if outcome.case.is_broken)
    correct = Counter(outcome.verdict for outcome in outcomes if not outcome.case.is_broken)
    return (
        f"{server}\n"
        f"  runs with a defect: {broken.total()} (found: {broken[Verdict.FAIL]}, "
        f"unknown: {broken[Verdict.UNKNOWN]}, missed: {broken[Verdict.PASS]}, "
        f"errors: {broken[Verdict.ERROR]})\n"
        f"  runs without: {correct.total()} (passed: {correct[Verdict.PASS]}, "
        f"unknown: {correct[Verdict.UNKNOWN]}, false failures: {correct[Verdict.FAIL]}, "
        f"errors: {correct[Verdict.ERROR]})"
    )
