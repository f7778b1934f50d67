"""Build rows of the table of counts."""

from __future__ import annotations

from typing import Any

from weaklink.harness.results.circumstances import Occurrences
from weaklink.harness.results.run_counts import Counts
from weaklink.harness.results.run_origin import Purpose, RunKey, RunOrigin


def make_counts(plan: str, passed: int, failed: int = 0, **fields: Any) -> Counts:
    """Return the row of a plan's samples, of which `failed` have the signature "bug"."""
    origin = RunOrigin(RunKey(f"{plan}.yaml", "digest", "sim"), Purpose.SAMPLE)
    failures = {"bug": Occurrences(configuration="", runs=failed, failed=failed)} if failed else {}
    return Counts(origin, plan, passed=passed, decided=passed + failed, failures=failures, **fields)
