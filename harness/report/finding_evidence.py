"""Find what a run's checks say about a finding of its table of episodes."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from weaklink.checker.interface import CheckResult
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.symptoms import classify_finding
from weaklink.harness.results.episode_table import EpisodeFinding


def find_anomaly(finding: EpisodeFinding, result: CheckResult) -> Anomaly | None:
    """Return the anomaly that a finding describes, or else the first with its symptom."""
    alike = [
        anomaly
        for anomaly in result.anomalies
        if classify_finding(finding.check, anomaly.finding or result.findings[0]) == finding.symptom
    ]
    described = [anomaly for anomaly in alike if anomaly.headline == finding.summary]
    return next(iter([*described, *alike]), None)


def select_main_findings(
    findings: Sequence[EpisodeFinding], result: CheckResult
) -> list[EpisodeFinding]:
    """Return the first of a check's `findings` with the symptom of its main violation, if any."""
    return [
        finding
        for finding in findings
        if result.findings
        and classify_finding(finding.check, result.findings[0]) == finding.symptom
    ][:1]


def narrow_result(finding: EpisodeFinding, result: CheckResult) -> CheckResult:
    """Return a check's result as if it had found only the violations with a finding's symptom."""
    alike = tuple(
        each for each in result.findings if classify_finding(finding.check, each) == finding.symptom
    )
    return replace(result, findings=alike, anomalies=(), summary="")
