"""Run a check within its limits: first up to the verdict, and then on to the details."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from msgspec.structs import replace

from weaklink.checker.base.budget import (
    DEFAULT_MEMORY_LIMIT,
    NO_MEMORY_LIMIT,
    LimitExceeded,
    TimeBudget,
    default_budget,
    format_limit_hint,
    run_within_limits,
)
from weaklink.checker.interface import CheckResult, CheckStages, Detail
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.errors import stable_exception_name
from weaklink.harness.base.text import join_with_conjunction

T = TypeVar("T")

OUT_OF_MEMORY = FindingCode.OUT_OF_MEMORY.finding("the machine ran out of memory")
_DETAIL_PHRASES = {
    Detail.COUNTEREXAMPLE: "the counterexample",
    Detail.MINIMIZATION: "the rest of the search for a small counterexample",
    Detail.PARTIAL_LINEARIZATIONS: "the partial linearizations",
    Detail.CONSISTENCY_LEVELS: "the verdicts for other consistency levels",
    Detail.LINEARIZATION: "the linearization",
}


def load_within_limit(
    load: Callable[[], T], time_limit: Nanos, memory_limit: int = DEFAULT_MEMORY_LIMIT
) -> tuple[T, TimeBudget]:
    """Return `load()`, which reads a history, and the budget that remains for checking it.

    Reading counts against the time limit. The memory limit applies on top of the history.

    Raises:
        LimitExceeded: If the history is too large to read.
    """
    reading = default_budget(time_limit, NO_MEMORY_LIMIT)
    reading.wall_deadline = sys.maxsize  # The input may be a pipe from a slow program.
    try:
        loaded = run_within_limits(reading, load)
    except (LimitExceeded, MemoryError) as error:
        limit = error.finding if isinstance(error, LimitExceeded) else OUT_OF_MEMORY
        message = f"{limit}: the history was not read completely"
        raise LimitExceeded(replace(limit, message=message)) from None
    budget = default_budget(time_limit, memory_limit)
    budget.charge(reading.spent)
    return loaded, budget


def reach_verdict(stages: CheckStages, budget: TimeBudget) -> CheckResult:
    """Run a check up to its verdict, which is unknown if the check has to be interrupted.

    Exceptions from the checker propagate.
    """
    try:
        return run_within_limits(budget, stages.__next__)
    except LimitExceeded as error:
        return CheckResult.unknown(error.finding)
    except MemoryError:
        return CheckResult.unknown(OUT_OF_MEMORY)


def explain_verdict(
    result: CheckResult, stages: CheckStages, budget: TimeBudget, *, findings_only: bool = False
) -> CheckResult:
    """Continue the check that has reached `result`, and return its most detailed result.

    The verdict never changes. If the check is interrupted or crashes, the result says what was
    omitted and why. With `findings_only`, the check ends as soon as its findings are final.
    """
    try:
        while Detail.COUNTEREXAMPLE in result.omitted if findings_only else result.omitted:
            if (detailed := run_within_limits(budget, partial(next, stages, None))) is None:
                break
            assert detailed.verdict == result.verdict, "a later stage changed the verdict"
            result = detailed
    except LimitExceeded as error:
        return replace(result, omitted_because=error.finding)
    except MemoryError:
        return replace(result, omitted_because=OUT_OF_MEMORY)
    except Exception as error:
        return replace(result, omitted_because=describe_crash(error))
    finally:
        stages.close()
    return result


def describe_crash(error: Exception) -> Finding:
    """Create the finding for a checker that raised an exception."""
    message = f"the checker crashed: {type(error).__name__}: {error}"
    return FindingCode.CHECKER_CRASHED.finding(message, exception=stable_exception_name(error))


def describe_omissions(result: CheckResult, time_hint: str, memory_hint: str, *others: str) -> str:
    """Say which details a limit or an error prevented, or return "" if there are none.

    Each hint tells the user how to raise that limit. `others` name further omissions.
    """
    if result.omitted_because is None:
        return ""
    phrases = [_DETAIL_PHRASES[detail] for detail in result.omitted]
    details = join_with_conjunction([*phrases, *others], "and")
    return describe_omission(details, result.omitted_because, time_hint, memory_hint)


def describe_omission(details: str, reason: Finding, time_hint: str, memory_hint: str) -> str:
    """Say that `details`, such as "the evidence", were left out because of `reason`."""
    hint = format_limit_hint(reason, time_hint, memory_hint)
    return f"the verdict is final, but {details} had to be left out: {reason}{hint}"
