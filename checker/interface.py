"""The checker interface, and the verdicts and results that checkers return."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Generator, Iterable, Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Any, Protocol

from msgspec import Struct
from msgspec.structs import force_setattr, replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.findings import Finding
from weaklink.checker.proof.gaps import Gap, mark_accepted
from weaklink.checker.proof.symptoms import Symptom
from weaklink.harness.base.durations import Nanos

if TYPE_CHECKING:
    from weaklink.harness.history.history import History


class Verdict(StrEnum):
    """The conclusion of a checker, in order of increasing severity.

    Attributes:
        VALID: The history satisfies the checked property.
        UNKNOWN: The checker could not decide, for example because it reached a time limit.
        INVALID: The history violates the property.
    """

    VALID = "valid"
    UNKNOWN = "unknown"
    INVALID = "invalid"


_BY_SEVERITY = tuple(Verdict)


def worst_verdict(verdicts: Iterable[Verdict]) -> Verdict:
    """Return the most severe verdict, or VALID if there are none.

    >>> print(worst_verdict([Verdict.VALID, Verdict.INVALID, Verdict.UNKNOWN]))
    invalid
    """
    return max(verdicts, key=_BY_SEVERITY.index, default=Verdict.VALID)


class LogExcerpt(Struct, frozen=True):
    """Node output that shows a bug.

    Attributes:
        sentence: A one-sentence summary.
        node: The node that wrote the output.
        time: The time of the output, in nanoseconds since the start of the run.
        lines: The lines to display verbatim.
    """

    sentence: str
    node: str
    time: Nanos
    lines: tuple[str, ...] = ()


def format_log_excerpts(excerpts: Sequence[LogExcerpt], cause: str | None) -> list[str]:
    """Return the lines that display excerpts from node logs.

    Each excerpt is shown as a summary sentence followed by its log lines. `cause` is an explanation
    that the caller has already shown. A summary that equals `cause` is not repeated.
    """
    lines = []
    for excerpt in excerpts:
        if excerpt.sentence != cause:
            lines.append(f"also: {excerpt.sentence}")
        lines += excerpt.lines
    return lines


class Detail(StrEnum):
    """A part of a result that is computed after the verdict, and that a limit may cut short.

    Attributes:
        COUNTEREXAMPLE: The anomalies, and the findings that classify them. Until they are known,
            the result has a generic finding.
        MINIMIZATION: The rest of the search for a small counterexample.
        PARTIAL_LINEARIZATIONS: The longest legal orders of each counterexample.
        CONSISTENCY_LEVELS: The verdicts for levels other than the requested one.
        LINEARIZATION: The order of operations that shows that a history is valid.
    """

    COUNTEREXAMPLE = "counterexample"
    MINIMIZATION = "minimization"
    PARTIAL_LINEARIZATIONS = "partial-linearizations"
    CONSISTENCY_LEVELS = "consistency-levels"
    LINEARIZATION = "linearization"


class CheckResult(Struct, frozen=True):
    """The verdict of a checker, with its reasons.

    Use `CheckResult.invalid` and `CheckResult.unknown` to create a result from a finding. A
    user-defined checker may instead pass only a verdict and a cause, as in `CheckResult("invalid",
    "n2 is silent")`.

    Attributes:
        verdict: The verdict. A string is converted; an unrecognized one raises ValueError.
        message: The full explanation, for people. None if the verdict is valid.
        data: JSON-compatible statistics.
        anomalies: The counterexamples to plot.
        summary: A one-sentence summary of a violation. Defaults to the headline of the first
            anomaly, or else to the beginning of the cause.
        log_excerpts: The node output that shows the violation, if any.
        findings: The machine-readable reasons for the verdict, most important first.
        omitted: The details that are missing or incomplete. They do not affect the verdict.
        omitted_because: The limit or error that prevented them, or None if they were not attempted.
        gaps: What the checker should have checked, but could not. The verdict covers the rest.
    """

    verdict: Verdict
    message: str | None = None
    data: dict[str, Any] = {}
    anomalies: tuple[Anomaly, ...] = ()
    summary: str = ""
    log_excerpts: tuple[LogExcerpt, ...] = ()
    findings: tuple[Finding, ...] = ()
    omitted: tuple[Detail, ...] = ()
    omitted_because: Finding | None = None
    gaps: tuple[Gap, ...] = ()

    def __post_init__(self) -> None:
        """Convert a verdict that was given as a string to a `Verdict`."""
        if type(self.verdict) is not Verdict:
            force_setattr(self, "verdict", Verdict(self.verdict))

    def has_code(self, *codes: str) -> bool:
        """Return whether any finding has one of the given codes.

        Args:
            *codes: Finding codes, such as "not-linearizable".
        """
        return any(finding.code in codes for finding in self.findings)

    @classmethod
    def invalid(cls, finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        """Create a result with the verdict `invalid`.

        Args:
            finding: The violation. Its message becomes the result's cause.
            data: JSON-compatible statistics.
        """
        return cls(Verdict.INVALID, finding.message, data or {}, findings=(finding,))

    @classmethod
    def unknown(cls, finding: Finding, data: dict[str, Any] | None = None) -> CheckResult:
        """Create a result with the verdict `unknown`.

        Args:
            finding: The reason why there is no verdict. Its message becomes the result's cause.
            data: JSON-compatible statistics.
        """
        return cls(Verdict.UNKNOWN, finding.message, data or {}, findings=(finding,))


def apply_gaps(result: CheckResult, accepted: Collection[str]) -> CheckResult:
    """Return `result`, made unknown if it has no violation, but a gap that is not `accepted`."""
    result = replace(result, gaps=mark_accepted(result.gaps, accepted))
    findings = tuple(gap.to_finding() for gap in result.gaps if not gap.is_accepted)
    if result.verdict == Verdict.INVALID or not findings:
        return result
    if result.verdict == Verdict.UNKNOWN:
        return replace(result, findings=(*result.findings, *findings))
    return replace(result, verdict=Verdict.UNKNOWN, message=findings[0].message, findings=findings)


class CheckBudget(Protocol):
    """The time and memory limits of a check.

    The caller provides the budget, because checkers do not read a clock.
    """

    def exceeded_limit(self) -> Finding | None:
        """Return a finding that names the exceeded time or memory limit, or None. Cheap to call."""
        ...


class Checker(Protocol):
    """Checks a history against a property, without performing any I/O.

    Attributes:
        name: The name shown in results.
    """

    name: str

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check a history. Must not raise an exception, whatever the history contains.

        Args:
            history: The recorded history.
            budget: The resource limits. A long check should poll it, and return `unknown` once a
                limit is exceeded.

        Returns:
            The verdict, with its reasons.
        """
        ...


CheckStages = Generator[CheckResult, None, None]


class StagedChecker(ABC):
    """The base class of checkers that report their verdict before they explain it."""

    @abstractmethod
    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Yield a result as soon as the verdict is known, and then ever more detailed results.

        All results have the same verdict, and each lists what it still lacks in `omitted`. The
        findings do not change once `Detail.COUNTEREXAMPLE` is no longer listed.
        """

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check a history, and explain the verdict.

        Args:
            history: The history to check.
            budget: The time and memory limits.

        Returns:
            The most detailed result that the budget allows.
        """
        *_, result = self.check_in_stages(history, budget)
        return result


def iter_check_stages(checker: Checker, history: History, budget: CheckBudget) -> CheckStages:
    """Yield the stages of a StagedChecker, or the only result of any other checker."""
    # The stages would bypass the `check` method of a subclass that overrides it.
    check = getattr(type(checker), "check", None)
    if isinstance(checker, StagedChecker) and check is StagedChecker.check:
        yield from checker.check_in_stages(history, budget)
    else:
        yield checker.check(history, budget)


class ViolationAlarm(Struct, frozen=True):
    """A violation that was detected while the history was being recorded.

    Attributes:
        time: The end of the part of the history that has it, in nanoseconds.
        description: A one-sentence explanation.
        symptom: What kind of violation it is, if that is known.
    """

    time: Nanos
    description: str
    symptom: Symptom | None = None
