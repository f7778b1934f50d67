"""Compare each check's verdict with what the plan expects, and rank the failures."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import CheckResult, Detail, LogExcerpt, Verdict, apply_gaps
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.exhibits import PartialLinearization
from weaklink.checker.proof.findings import Finding, list_remedies
from weaklink.checker.proof.gaps import Gap, GapCode
from weaklink.checker.proof.symptoms import is_missing_failover
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN
from weaklink.harness.base.package_codes import PACKAGE_CODES
from weaklink.harness.base.text import strip_control_chars
from weaklink.harness.plan.disabled_checks import find_disabled_checks
from weaklink.harness.results.error_findings import find_crash_cause
from weaklink.harness.results.signature import FailureSignature, normalize_summary

if TYPE_CHECKING:
    from weaklink.harness.plan.schema import Plan


# Checks for which a plan cannot expect a failure.
ALWAYS_EXPECTED_VALID = frozenset({"faults-applied"})
# Checks that are meaningful only if the run reached its end.
END_OF_RUN_CHECKS = frozenset(
    {"convergence", "availability", "limits", "liveness", "corruption", "coverage"}
)
# The check that a run of custom operations did enough for its other verdicts to mean something.
EVIDENCE_CHECK = "evidence"
# Has the gaps that belong to no other check. A run without such gaps does not have this check.
COMPLETENESS_CHECK = "completeness"
FAULTS_CHECK = "faults-applied"
INVARIANTS_CHECK = "invariants"
NODE_REPORT_CHECKS = ("single-leader", "logs", "assertions")  # Checks of what the nodes report.

# A plan's `expect`: by check, a verdict or the names of the violations that it must find.
Expectations = Mapping[str, str | tuple[str, ...]]

_ERROR_CODES = frozenset(ErrorCode)
_ERROR_REMEDY = "Repeat the run with -v. If the error recurs, run `weaklink doctor`."


class CheckOutcome(Struct, frozen=True):
    """A checker's verdict and findings, together with the verdict that the plan expects.

    There is one tuple of partial linearizations per anomaly, or none at all. The one-line summary
    is "" unless the checker supplied one. If `is_disabled`, the plan turned the check off, and
    its valid verdict means nothing. `accepted_reason` is "" unless `chaos` or `fuzz` ran the check,
    and the user has accepted all its findings. `missing_findings` has the violations that the plan
    expects by name, if the check found only others.
    """

    verdict: Verdict
    expected: Verdict
    message: str | None = None
    data: Mapping[str, Any] = {}
    anomalies: tuple[str, ...] = ()  # One sentence for each.
    partial_linearizations: tuple[tuple[PartialLinearization, ...], ...] = ()
    summary: str = ""
    log_excerpts: tuple[LogExcerpt, ...] = ()
    findings: tuple[Finding, ...] = ()
    is_property: bool = False
    is_disabled: bool = False
    omitted: tuple[Detail, ...] = ()  # As in CheckResult.
    gaps: tuple[Gap, ...] = ()
    accepted_reason: str = ""
    missing_findings: tuple[str, ...] = ()

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of these codes."""
        return any(finding.code in codes for finding in self.findings)

    @property
    def remedy(self) -> str:
        """How to resolve the findings, in one or more lines, or ""."""
        return strip_control_chars("\n".join(list_remedies(self.findings, self.message)))

    @property
    def crash_cause(self) -> str:
        """The exception type or panic message if the first finding is a crash, or else ""."""
        if self.findings and _is_error_code(self.findings[0].code):
            return find_crash_cause(self.findings[0].details)
        return ""

    @property
    def exit_code(self) -> int:
        """The command-line exit code for this check's outcome.

        The code is 0 for the expected verdict, 1 for an unexpected verdict, and 2 for an unknown
        verdict.
        """
        if self.verdict == Verdict.UNKNOWN:
            return EXIT_UNKNOWN
        if self.missing_findings:
            return EXIT_FAILED
        return EXIT_OK if self.verdict == self.expected else EXIT_FAILED


def get_expected_verdict(name: str, expect: Expectations) -> Verdict:
    """Return the verdict that a plan's `expect` mapping requires of the check `name`."""
    if name in ALWAYS_EXPECTED_VALID:
        return Verdict.VALID
    expected = expect.get(name, Verdict.VALID)
    return Verdict.INVALID if isinstance(expected, tuple) else Verdict(expected)


def compare_all_with_expected(
    results: Mapping[str, CheckResult], plan: Plan
) -> dict[str, CheckOutcome]:
    """Compare each check's result with what the plan expects."""
    data = {name: result.data for name, result in results.items()}
    disabled = {item.check for item in find_disabled_checks(plan, data) if not item.part}
    results = _excuse_missing_violations(results, plan.expect)
    return {
        name: replace(
            compare_with_expected(name, apply_gaps(result, plan.accept_gaps), plan.expect),
            is_property=name in plan.declared_checks or "failed_queries" in result.data,
            is_disabled=name in disabled and result.verdict == Verdict.VALID,
        )
        for name, result in _separate_gaps_from_violations(results).items()
    }


def omit_early_end(outcomes: Mapping[str, CheckOutcome]) -> Mapping[str, CheckOutcome]:
    """Return the outcomes of a run with a finding, without the gap of episodes of other runs.

    Those of any other run are unchanged, because the gap may be why it did not pass.
    """
    coverage = outcomes.get("coverage")
    if coverage is None:
        return outcomes
    has_failed = any(outcome.exit_code == EXIT_FAILED for outcome in outcomes.values())
    if not (has_failed or any(map(is_missing_failover, coverage.findings))):
        return outcomes
    gaps = tuple(gap for gap in coverage.gaps if gap.code != GapCode.RUN_NOT_FINISHED)
    if gaps == coverage.gaps:
        return outcomes
    findings = tuple(each for each in coverage.findings if each.code != GapCode.RUN_NOT_FINISHED)
    remainder = replace(
        coverage,
        verdict=coverage.verdict if findings else Verdict.VALID,
        message="; ".join(map(str, findings)) or None,
        summary="",
        findings=findings,
        gaps=gaps,
    )
    return {**outcomes, "coverage": remainder}


def _excuse_missing_violations(
    results: Mapping[str, CheckResult], expect: Expectations
) -> Mapping[str, CheckResult]:
    """Make each check unknown that lacks its expected violation, if a fault did not happen."""
    faults = results.get(FAULTS_CHECK)
    if faults is None or faults.verdict != Verdict.UNKNOWN:
        return results
    message = "the expected anomaly did not occur, but it may need a fault that did not happen"
    excused = {
        name: replace(result, verdict=Verdict.UNKNOWN, message=message, findings=faults.findings)
        for name, result in results.items()
        if result.verdict == Verdict.VALID and get_expected_verdict(name, expect) == Verdict.INVALID
    }
    return {**results, **excused}


def _separate_gaps_from_violations(results: Mapping[str, CheckResult]) -> dict[str, CheckResult]:
    """Move the gaps of each invalid check to the completeness check.

    A violation that the plan expects or accepts would otherwise let the run pass despite them.
    """
    separated = dict(results)
    for name, result in results.items():
        if result.verdict != Verdict.INVALID or not result.gaps:
            continue
        completeness = separated.get(COMPLETENESS_CHECK, CheckResult(Verdict.VALID))
        # A saved run that is checked again has these gaps in both places.
        gaps = {(gap.code, gap.message): gap for gap in (*completeness.gaps, *result.gaps)}
        separated[COMPLETENESS_CHECK] = replace(completeness, gaps=tuple(gaps.values()))
        separated[name] = replace(result, gaps=())
    return separated


def compare_with_expected(name: str, result: CheckResult, expect: Expectations) -> CheckOutcome:
    """Compare one check's result with the expected verdicts in `expect`."""
    attempts = tuple(
        anomaly.proof.list_exhibits(PartialLinearization) for anomaly in result.anomalies
    )
    return CheckOutcome(
        verdict=result.verdict,
        expected=get_expected_verdict(name, expect),
        message=result.message,
        data=result.data,
        anomalies=tuple(anomaly.message for anomaly in result.anomalies),
        partial_linearizations=attempts if any(attempts) else (),
        summary=result.summary or next((anomaly.headline for anomaly in result.anomalies), ""),
        log_excerpts=result.log_excerpts,
        findings=_get_findings(result),
        omitted=result.omitted,
        gaps=result.gaps,
        missing_findings=_list_missing_findings(result, expect.get(name, ())),
    )


def _list_missing_findings(result: CheckResult, expected: str | tuple[str, ...]) -> tuple[str, ...]:
    if result.verdict != Verdict.INVALID or isinstance(expected, str):
        return ()
    findings = _get_findings(result)
    return tuple(name for name in expected if not any(found.has_name(name) for found in findings))


def _get_findings(result: CheckResult) -> tuple[Finding, ...]:
    """Return a result's findings, or derive one if a user-defined checker gave only a message."""
    if not result.findings and result.verdict != Verdict.VALID:
        return (make_custom_finding(str(result.message or result.summary)),)
    if result.verdict != Verdict.UNKNOWN:
        return result.findings
    return tuple(
        replace(finding, remedy=finding.remedy or _ERROR_REMEDY)
        if _is_error_code(finding.code)
        else finding
        for finding in result.findings
    )


def _is_error_code(code: str) -> bool:
    """Return whether a finding with this code is an error, whose details are `ErrorFields`."""
    return code in _ERROR_CODES or any(code in package.errors for package in PACKAGE_CODES.values())


def make_custom_finding(message: str) -> Finding:
    """Wrap a user-defined checker's message in a finding with the code "custom"."""
    return FindingCode.CUSTOM.finding(message, message=normalize_summary(message) or None)


def failure_signatures(outcomes: Mapping[str, CheckOutcome]) -> tuple[FailureSignature, ...]:
    """Return the signatures that identify a run's distinct failures, most important first."""
    signatures = []
    for name, outcome in primary_failures(outcomes).items():
        if outcome.verdict == Verdict.VALID:
            signatures.append(
                FailureSignature(name, outcome.verdict, FindingCode.EXPECTED_VIOLATION_MISSING)
            )
        else:
            signatures += [
                FailureSignature.from_finding(name, outcome.verdict, finding)
                for finding in outcome.findings
            ]
    return tuple(dict.fromkeys(signatures))


def get_main_remedy(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return the remedy for the most important unexpected verdict, or "" if there is none."""
    return next((outcome.remedy for outcome in primary_failures(outcomes).values()), "")


def select_new_failures(outcomes: Mapping[str, CheckOutcome]) -> dict[str, CheckOutcome]:
    """Return the unexpected outcomes that the user has not accepted.

    An unexpected violation of an invariant ends the run, which explains all unknown verdicts.
    """
    invariants = outcomes.get("invariants")
    exit_codes = [EXIT_FAILED, EXIT_UNKNOWN]
    if invariants and invariants.verdict == Verdict.INVALID and invariants.exit_code == EXIT_FAILED:
        exit_codes = [EXIT_FAILED]
    return {
        name: outcome
        for name, outcome in outcomes.items()
        if outcome.exit_code in exit_codes and not outcome.accepted_reason
    }


def get_accepted_reason(outcomes: Mapping[str, CheckOutcome]) -> str:
    """Return the user's reasons if all of a run's failures are accepted, and otherwise ""."""
    if select_new_failures(outcomes):
        return ""
    reasons = [outcome.accepted_reason for outcome in outcomes.values() if outcome.accepted_reason]
    return "; ".join(dict.fromkeys(reasons))


def primary_failures(outcomes: Mapping[str, CheckOutcome]) -> dict[str, CheckOutcome]:
    """Return the unexpected outcomes that are worth reporting, most important first.

    A violated invariant ends the run, so it is returned alone. Unknown verdicts are included only
    if no other verdict is unexpected, and accepted outcomes only if nothing is new.
    """

    def priority(name: str) -> tuple[bool, bool, bool, bool, str]:
        outcome = outcomes[name]  # Checks with anomalies say most about the data.
        return (
            outcome.verdict != Verdict.INVALID,
            name != EVIDENCE_CHECK,  # Missing evidence explains the other unknown verdicts.
            name in END_OF_RUN_CHECKS,
            not outcome.anomalies,
            name,
        )

    names = sorted(outcomes, key=priority)
    unexpected = {name: outcomes[name] for name in names if outcomes[name].exit_code}
    unexpected = select_new_failures(unexpected) or unexpected
    if "invariants" in unexpected and unexpected["invariants"].verdict == Verdict.INVALID:
        return {"invariants": unexpected["invariants"]}
    definite = {
        name: outcome for name, outcome in unexpected.items() if outcome.verdict != Verdict.UNKNOWN
    }
    return definite or unexpected
