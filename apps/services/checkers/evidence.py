"""Check that the operations of a Python workload exercised the application."""

from __future__ import annotations

from weaklink.checker.run.evidence import EvidenceChecker


class PythonEvidenceChecker(EvidenceChecker):
    """Suggests changes to the workload's code instead of the plan."""

    def _suggest_minimum(self, name: str, count: int) -> str:
        return f"decorate `{name}` with `@weaklink.operation(min_ok_ops={count})`"
