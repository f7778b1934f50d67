"""Find the settings of a plan that turn a check off, or make it accept more."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from weaklink.harness.base.options import dump_options
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.schema import DisabledCheck, Plan


def find_disabled_checks(
    plan: Plan, checks: Mapping[str, Mapping[str, object]]
) -> tuple[DisabledCheck, ...]:
    """Return the checks, or parts of checks, that a plan's settings turn off.

    `checks` has the `data` of each check that applies to the plan's run, by name.
    """
    return (
        *(item for item in _find_run_settings(plan) if item.check in checks),
        *_find_data_losses(plan, checks.get("availability", {})),
        *_find_zero_thresholds(plan),
        *_find_workload_settings(plan),
        *(item for section in plan.sections for item in section.find_disabled_checks(plan)),
        *_find_log_settings(plan),
    )


def _find_run_settings(plan: Plan) -> Iterator[DisabledCheck]:
    """Yield the checks that a plan disables through driver options or thresholds."""
    if plan.driver_options.get("invariants") is False:
        yield DisabledCheck("invariants", "driver_options.invariants")
    if plan.nemesis and not plan.thresholds.all_faults_applied:
        yield DisabledCheck("faults-applied", "thresholds.all_faults_applied")


def _find_data_losses(plan: Plan, availability: Mapping[str, object]) -> Iterator[DisabledCheck]:
    """Yield the options that destroy data, if they kept the recovery from being checked."""
    if not availability.get("skips_recovery"):
        return
    for index, fault in enumerate(plan.nemesis):
        for option in ("silent_wipe", "last", "allow_outage"):
            if fault.options.get(option):
                yield DisabledCheck("availability", f"nemesis.{index}.{option}")


def _find_zero_thresholds(plan: Plan) -> Iterator[DisabledCheck]:
    """Yield the minimum operation counts that a plan disables by setting them to 0."""
    thresholds = plan.thresholds
    if thresholds.min_ok_ops == 0:
        yield DisabledCheck("", "thresholds.min_ok_ops", "minimum of successful operations")
    if thresholds.reads_per_node == 0:
        yield DisabledCheck("", "thresholds.reads_per_node", "minimum of reads on each node")
    if thresholds.min_ok_ops_during_faults == 0 and plan.nemesis:
        setting = "thresholds.min_ok_ops_during_faults"
        yield DisabledCheck("", setting, "the check that requests succeed during faults")


def _find_workload_settings(plan: Plan) -> Iterator[DisabledCheck]:
    """Yield the parts of checks that a built-in workload's options, such as `allow`, disable."""
    if is_import_path(plan.workload.name):  # Its options can mean anything.
        return
    options = plan.workload.options
    if allowed := options.get("allow"):
        names = allowed if isinstance(allowed, str) else ", ".join(map(str, allowed))
        yield DisabledCheck("", "workload.allow", f"detection of {names}")
    if options.get("duplicates"):
        yield DisabledCheck("", "workload.duplicates", "detection of duplicates")


def _find_log_settings(plan: Plan) -> Iterator[DisabledCheck]:
    """Yield the parts of the log check that a plan, its system or its services disable."""
    system = {} if is_import_path(plan.system.name) else plan.system.options
    sections = [("logs", dump_options(plan.logs)), ("system.logs", system.get("logs"))]
    sections += [
        (f"system.services.{name}.logs", _as_mapping(service).get("logs"))
        for name, service in _as_mapping(system.get("services")).items()
    ]
    for path, section in sections:
        yield from _find_log_exceptions(path, _as_mapping(section))


def _find_log_exceptions(path: str, rules: Mapping[str, Any]) -> Iterator[DisabledCheck]:
    """Yield the parts of the log check that one `logs` section disables.

    `rules` is the content of the section, and `path` is its dotted path in the plan.
    """
    if rules.get("builtin_patterns") is False:
        yield DisabledCheck("logs", f"{path}.builtin_patterns", "the built-in patterns")
    if rules.get("allow"):  # The patterns are not quoted, because they may contain secrets.
        yield DisabledCheck("logs", f"{path}.allow", "lines that match an exception")
    for name, nested in _as_mapping(rules.get("services")).items():
        yield from _find_log_exceptions(f"{path}.services.{name}", _as_mapping(nested))


def _as_mapping(value: Any) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}
