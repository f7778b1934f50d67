"""Put a run's verdicts and the checks' statistics into words."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.base.durations import format_duration
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.formatting import format_unquoted
from weaklink.harness.report.text.warnings import (
    explain_outcome,
    has_invariant_violation,
    is_unknown_from_early_stop,
)
from weaklink.harness.results.headlines import (
    capitalize_sentence,
    describe_check,
    describe_outcome,
    format_headline,
)
from weaklink.harness.results.outcomes import (
    COMPLETENESS_CHECK,
    EVIDENCE_CHECK,
    INVARIANTS_CHECK,
    NODE_REPORT_CHECKS,
    CheckOutcome,
)

# Checks of the run itself. The summary mentions them only if their verdict is unexpected.
AUXILIARY_CHECKS = (
    "stats",
    EVIDENCE_CHECK,
    COMPLETENESS_CHECK,
    "availability",
    "faults-applied",
    "coverage",
    "invariants",
    "liveness",
    "node-crashes",
    "convergence",
    *NODE_REPORT_CHECKS,
)
_VERDICT_PHRASES = {
    ("linearizable", Verdict.VALID): "linearizable",
    ("linearizable", Verdict.INVALID): "not linearizable",
    ("linearizable", Verdict.UNKNOWN): "linearizability is unknown",
    ("zookeeper", Verdict.VALID): "ZooKeeper's guarantees hold",
    ("zookeeper", Verdict.INVALID): "ZooKeeper's guarantees are violated",
    ("zookeeper", Verdict.UNKNOWN): "unknown whether ZooKeeper's guarantees hold",
}
ALL_PASSED_MESSAGE = "All checks passed"
ENABLED_PASSED_MESSAGE = "All enabled checks passed"


class VerdictRow(Struct, frozen=True):
    """One check's row in the table of verdicts."""

    name: str
    verdict: Verdict
    expected: Verdict
    message: str
    data: Any
    is_property: bool = False
    is_disabled: bool = False
    remedy: str = ""
    missing_findings: tuple[str, ...] = ()

    @property
    def css_class(self) -> str:
        """The row's style: "unsure" if unknown, "good" if as expected, and otherwise "bad"."""
        if self.verdict == Verdict.UNKNOWN:
            return "unsure"
        return "good" if self.verdict == self.expected and not self.missing_findings else "bad"


def build_verdict_rows(outcomes: Mapping[str, CheckOutcome]) -> list[VerdictRow]:
    """Return the rows of the table of verdicts, in display order.

    A violated invariant comes first, then the workload's checks, then the auxiliary checks. Within
    each group, the worst verdict comes first.
    """
    rows = []
    for name, outcome in outcomes.items():
        message = explain_outcome(
            replace(outcome, message=sanitize_line(outcome.message or "")), outcomes
        )
        data = humanize_metrics(_to_builtins(outcome.data))
        rows.append(
            VerdictRow(
                name,
                outcome.verdict,
                outcome.expected,
                message,
                data,
                outcome.is_property,
                outcome.is_disabled,
                outcome.remedy,
                outcome.missing_findings,
            )
        )
    severity_order = {"bad": 0, "unsure": 1, "good": 2}
    stopped = has_invariant_violation(outcomes)
    return sorted(
        rows,
        key=lambda row: (
            not (stopped and row.name == INVARIANTS_CHECK),
            row.name in AUXILIARY_CHECKS,
            severity_order[row.css_class],
        ),
    )


def _to_builtins(data: Mapping[str, Any]) -> Any:
    return msgspec.to_builtins(data, enc_hook=str)


def describe_verdict(check_name: str, verdict: Verdict, *, is_property: bool = False) -> str:
    """Describe a verdict regardless of what the plan expects, as in "not linearizable"."""
    predicate = {Verdict.VALID: "passed", Verdict.INVALID: "failed"}.get(verdict, "gave no verdict")
    if is_property:
        predicate = {Verdict.VALID: "holds", Verdict.INVALID: "is violated"}.get(
            verdict, "could not be checked"
        )
    check = describe_check(check_name, is_property=is_property)
    return _VERDICT_PHRASES.get((check_name, verdict), f"{check} {predicate}")


def describe_verdict_row(row: VerdictRow) -> str:
    """Describe a verdict and its expectation, as in "not linearizable, as the plan expects".

    If the check states which consistency model held, its statement replaces the default wording.
    """
    if row.name == INVARIANTS_CHECK and row.verdict == Verdict.INVALID:
        text = "an invariant was violated"
    else:
        default_text = describe_verdict(row.name, row.verdict, is_property=row.is_property)
        text = row.data.get("statement") or default_text
    if row.expected == Verdict.VALID or row.css_class == "unsure":
        return text
    if row.missing_findings:
        return f"{text}, but without the expected {', '.join(row.missing_findings)}"
    expectation = "as the plan expects" if row.css_class == "good" else "but was expected to fail"
    return f"{text}, {expectation}"


def format_heading(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return a sentence about the run's main failure, even an expected one, or "" if none."""
    violations = (
        describe_outcome(name, outcome)
        for name, outcome in outcomes.items()
        if outcome.verdict == Verdict.INVALID
    )
    return format_headline(outcomes) or next((f"As expected: {text}" for text in violations), "")


def summarize_verdicts(outcomes: Mapping[str, CheckOutcome]) -> tuple[str, str]:
    """Return a one-line summary of a run's verdicts, and the CSS class for that line."""
    if not outcomes:
        return "nothing was checked", "unsure"
    rows = build_verdict_rows(outcomes)
    stopped = has_invariant_violation(outcomes)
    unexpected = {
        name
        for name, outcome in outcomes.items()
        if outcome.exit_code and not is_unknown_from_early_stop(outcome, outcomes)
    }
    shown = [row for row in rows if row.name not in AUXILIARY_CHECKS or row.name in unexpected]
    if stopped and rows[0] not in shown:
        shown = [rows[0], *shown]  # The violation was expected, but it ended the run.

    parts = []
    for row in shown:
        suffix = " until then" if stopped and row.verdict == Verdict.VALID else ""
        parts.append(describe_verdict_row(row) + suffix)
    text = "; ".join(parts) or describe_pass(outcomes)
    css_classes = {row.css_class for row in rows}
    return text[:1].upper() + text[1:], "bad" if "bad" in css_classes else max(css_classes)


def describe_pass(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return the heading of a passing run, which says "enabled checks" if any was skipped."""
    has_disabled = any(outcome.is_disabled or outcome.gaps for outcome in outcomes.values())
    return ENABLED_PASSED_MESSAGE if has_disabled else ALL_PASSED_MESSAGE


def format_anomaly_title(check_name: str, anomaly: Anomaly) -> str:
    """Return an anomaly's headline, followed by its key if it has one."""
    text = anomaly.headline or describe_verdict(check_name, Verdict.INVALID)
    key = "" if anomaly.key is None else f" · key {format_unquoted(anomaly.key)}"
    return capitalize_sentence(sanitize_line(text)) + key


def format_metric(value: Any) -> str:
    """Format a value for a table, with thousands separators and floats rounded to four digits."""
    if isinstance(value, bool) or value is None:
        return {True: "yes", False: "no", None: "–"}[value]
    if isinstance(value, int):
        return f"{value:,}"
    if isinstance(value, float):
        return f"{value:,.4g}" if abs(value) < 10_000 else f"{value:,.0f}"
    return sanitize_line(str(value))


def humanize_metrics(data: Any) -> Any:
    """Prepare a checker's metrics for display, with spaces in names and formatted durations.

    >>> humanize_metrics({"longest_ns": 25_000_000, "by_f": {"read": [1, 2]}})
    {'longest': '25 ms', 'by f': {'read': [1, 2]}}
    """
    if isinstance(data, Mapping):
        humanized = {}
        for name, value in data.items():
            label = str(name).removesuffix("_ns").replace("_", " ")
            is_duration = str(name).endswith("_ns") and _is_integer(value)
            humanized[label] = format_duration(value) if is_duration else humanize_metrics(value)
        return humanized
    return [humanize_metrics(item) for item in data] if isinstance(data, (list, tuple)) else data


def _is_integer(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def tabulate_records(value: Any) -> list[list[Any]]:
    """Convert records with identical fields to a header row and data rows.

    Returns [] for any other value, and for more than 200 records.

    >>> tabulate_records({"read": {"ok": 3}, "write": {"ok": 5}})
    [['', 'ok'], ['read', 3], ['write', 5]]
    """
    is_mapping = isinstance(value, Mapping)
    if not is_mapping and not isinstance(value, (list, tuple)):
        return []
    records = list(value.values()) if is_mapping else list(value)
    if not records or not all(isinstance(record, Mapping) and record for record in records):
        return []
    fields = list(records[0])
    if any(list(record) != fields for record in records) or len(records) > 200:
        return []
    rows = [[record[field] for field in fields] for record in records]
    if is_mapping:
        return [["", *fields], *([name, *row] for name, row in zip(value, rows, strict=True))]
    return [fields, *rows]
