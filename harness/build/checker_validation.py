"""Check the names in a plan's `checkers` and `expect` against the checks that its run performs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.checker.interface import Verdict
from weaklink.checker.proof.codes import FindingCode
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.base.package_codes import PACKAGE_CODES
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.build.system_config import (
    check_log_services,
    check_single_program,
    runs_as_service,
)
from weaklink.harness.build.workload_builder import DeclaredCheck
from weaklink.harness.interfaces.performance import LIMITS_CHECK
from weaklink.harness.interfaces.system import System, is_import_path, short_name
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import Plan
from weaklink.nemesis.catalog import DataEffect
from weaklink.nemesis.validation.kinds import has_data_effect

# The checks that a run may perform although neither its plan nor its workload names them.
AUTOMATIC_CHECKS = frozenset(
    {
        "assertions",
        "availability",
        "completeness",
        "convergence",
        "corruption",
        "coverage",
        "effects",
        "evidence",
        "faults-applied",
        "invariants",
        "limits",
        "liveness",
        "logs",
        "node-crashes",
        "operation-assertions",
        "single-leader",
        "stats",
    }
)


def check_checkers(
    plan: Plan,
    workload: Workload | None,
    system: System | None,
    declared: Sequence[DeclaredCheck],
    automatic: Sequence[str],
) -> Iterator[OptionError]:
    """Yield an error for each unknown name in a plan's `checkers`, `expect` or `logs.services`.

    An expectation for a checker that does not run is an error, because it would always be met.
    `declared` and `automatic` are the checks that the plan's `WorkloadBuilder` adds.
    """
    from weaklink.checker import REGISTRY

    if system:
        yield from check_log_services(plan, () if runs_as_service(plan) else system.services)
        yield from check_single_program(plan)
    for i, name in enumerate(plan.checkers):
        if name not in REGISTRY and not is_import_path(name):
            message = f"unknown checker {name!r}: {suggest_spelling(name, set(REGISTRY))}"
            yield OptionError(("checkers", i), message, OptionCode.UNKNOWN_NAME)

    yield from _check_unique_names(plan, workload, declared)

    running = _list_running_checks(plan, workload, system)
    running.update(automatic, (check.name for check in declared))
    for name, verdict in plan.expect.items():
        path = ("expect", name)
        if name not in running and name in REGISTRY:
            message = f"this check is not enabled; add it with `checkers: [{name}]`"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        elif name not in running:
            message = f"unknown checker {name!r}: {suggest_spelling(name, running)}"
            yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
        if name == "faults-applied" and verdict != Verdict.VALID:
            message = (
                "this check cannot be expected to fail: to allow faults that are never applied, "
                "set `thresholds: {all_faults_applied: false}`"
            )
            yield OptionError(path, message, OptionCode.INVALID_VALUE)
        if isinstance(verdict, tuple):
            yield from _check_expected_findings(plan, name, verdict)


def _check_expected_findings(plan: Plan, check: str, names: Sequence[str]) -> Iterator[OptionError]:
    """Yield an error for each of `names` that no built-in checker reports."""
    from weaklink.checker.transactions.explanation import ANOMALY_NAMES

    if any(map(is_import_path, (plan.workload.name, *plan.checkers))):
        return  # The user's checkers may have their own codes.
    known = {*map(str, FindingCode), *map(str, ErrorCode), *ANOMALY_NAMES}
    for package in PACKAGE_CODES.values():
        known.update(map(str, package.findings + package.errors))
    for index, name in enumerate(names):
        if name not in known:
            suggestion = find_suggestion(name, known)
            hint = suggestion.question if suggestion else "see the `findings` in results.json"
            message = f"unknown finding code or anomaly {name!r}: {hint}"
            yield OptionError(("expect", check, index), message, OptionCode.UNKNOWN_NAME)


def _check_unique_names(
    plan: Plan, workload: Workload | None, declared: Sequence[DeclaredCheck]
) -> Iterator[OptionError]:
    """Yield an error for each of the user's checks that has the name of another check.

    Verdicts are stored by name, so one of the two would be lost.
    """
    checks: list[tuple[OptionPath, str, str]] = []
    if workload:
        names = sorted(workload.checkers.keys() - {"availability"})  # It may bring its own.
        checks += [(("workload",), name, "the workload's checker") for name in names]
    for index, reference in enumerate(plan.checkers):
        if is_import_path(reference):
            checks.append((("checkers", index), short_name(reference), f"the checker {reference}"))
    checks += declared

    added = {name for name in plan.checkers if not (workload and name in workload.checkers)}
    owners = dict.fromkeys(AUTOMATIC_CHECKS | added, "a built-in check")
    for path, name, owner in checks:
        if name in owners:
            message = f"{owner} has the same name as {owners[name]}, {name!r}: rename it"
            yield OptionError(path, message, OptionCode.CONFLICT)
        owners.setdefault(name, owner)


def _list_running_checks(plan: Plan, workload: Workload | None, system: System | None) -> set[str]:
    """Return the names of all checks that a run of the plan may perform."""
    from weaklink.checker.run.node_reports import NO_DATA_REASONS

    # The checkers of an invalid workload are unknown, so accept every name.
    workload_checkers = workload.checkers if workload else plan.expect
    running = {
        "faults-applied",
        "stats",
        "availability",
        "invariants",
        "liveness",
        "node-crashes",
        *NO_DATA_REASONS,
        *workload_checkers,
    }
    running |= {short_name(name) for name in plan.checkers}
    running |= plan.declared_checks
    if plan.limits:
        running.add(LIMITS_CHECK)
    if has_data_effect(plan, DataEffect.DAMAGES):
        running.add("corruption")
    if system is None or system.reports_state:
        running.add("convergence")
    return running
