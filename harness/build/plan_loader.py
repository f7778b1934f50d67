"""Load and validate the plans that command-line arguments name.

Some commands only name plans, so each function imports the modules that build them when it runs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from weaklink.harness.base.errors import PlanError, ValidationIssue
from weaklink.harness.interfaces.system import is_import_path
from weaklink.harness.plan.lookup import find_plan_file, find_plan_files, omit_accepted_files
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import PlanDraft, PlanSource, expand_matrix
from weaklink.harness.plan.schema import PROGRAM, Plan
from weaklink.harness.plan.yaml_source import FieldOverride
from weaklink.systems import EXTERNAL_SYSTEMS, get_system_traits

if TYPE_CHECKING:
    from weaklink.harness.build.plan_builder import BuiltPlan

T = TypeVar("T")
SourceT = TypeVar("SourceT", bound=PlanSource)


def load_plans(names: Sequence[str], overrides: PlanOverrides) -> list[Plan]:
    """Load plans by name, file or directory, without importing user code.

    Raises:
        PlanError: With the problems of all the plans.
    """
    from weaklink.harness.build.build import load_plan

    return _load_each(names, overrides, load_plan)


def load_plans_or_systems(
    names: Sequence[str], overrides: PlanOverrides
) -> tuple[list[Plan], list[ValidationIssue]]:
    """Return the valid plans and the problems of the others. A plan of services needs no workload.

    Such a plan gets its requests from elsewhere, as with `weaklink.start`. Only its system is
    validated, and its workload is `NO_WORKLOAD`.
    """
    return _try_loading_each(names, overrides, _load_plan_or_system)


def _load_plan_or_system(path: Path, overrides: Sequence[str | FieldOverride]) -> Plan:
    from weaklink.harness.build.build import load_plan
    from weaklink.harness.build.resolved_plan import ResolvedPlan
    from weaklink.harness.build.system_config import locate_errors

    draft = PlanDraft(path, overrides)
    if not draft.tree.child("workload"):
        draft.keep_only_system()
        parsed = draft.parse()
        if parsed.plan and get_system_traits(parsed.plan.system.name).has_services:
            resolved = ResolvedPlan(parsed.plan, imports_plugins=False, system_only=True)
            return parsed.require_valid(locate_errors(parsed.plan, resolved.errors))
    return load_plan(path, overrides)


def build_plans(names: Sequence[str], overrides: PlanOverrides) -> list[BuiltPlan]:
    """Work like `build_plans_without_kernel`, and then build the kernel if a plan needs it."""
    from weaklink.harness.build.libraries import prepare_kernel

    plans = build_plans_without_kernel(names, overrides)
    for built in plans:
        prepare_kernel(built.plan.driver)
    return plans


def build_plans_without_kernel(names: Sequence[str], overrides: PlanOverrides) -> list[BuiltPlan]:
    """Load plans by name, file or directory, and construct their systems, workloads and faults.

    This imports any user code that the plans name, and installs their packages. It suffices for a
    command that never boots a guest.

    Raises:
        UserError: If a plan is missing or invalid.
        InfrastructureError: If a plan needs a library that is not installed.
    """
    from weaklink.harness.build.build import load_built_plan
    from weaklink.harness.build.libraries import prepare_packages

    plans = _load_each(names, overrides, load_built_plan)
    for built in plans:
        prepare_packages(built.plan, built.list_systems())
    return plans


def load_runnable_plans(names: Sequence[str], overrides: PlanOverrides) -> list[Plan]:
    """Load plans by name, file or directory, and fully validate them, importing any user code.

    The constructed components are discarded, so that callers can modify the plans before a run.
    """
    return [built.plan for built in build_plans(names, overrides)]


def _load_each(
    names: Sequence[str],
    overrides: PlanOverrides,
    load: Callable[[Path, Sequence[str | FieldOverride]], T],
) -> list[T]:
    """Call `load` on each plan or cell that `names` refer to, and return the results.

    Raise a single PlanError with the problems of all the plans.
    """
    plans, issues = _try_loading_each(names, overrides, load)
    if issues:
        raise PlanError(issues)
    return plans


def _try_loading_each(
    names: Sequence[str],
    overrides: PlanOverrides,
    load: Callable[[Path, Sequence[str | FieldOverride]], T],
) -> tuple[list[T], list[ValidationIssue]]:
    plans: list[T] = []
    issues: dict[ValidationIssue, None] = {}  # An ordered set: a bad flag repeats for every plan.
    for name in omit_accepted_files(names):
        try:
            paths = find_plan_files(name)
        except PlanError as error:
            issues |= dict.fromkeys(error.issues)
            continue
        for path in paths:
            try:
                plans += load_cells(path, overrides, load)
            except PlanError as error:
                issues |= dict.fromkeys(error.issues)
    return plans, list(issues)


def load_cells(
    source: SourceT,
    overrides: PlanOverrides,
    load: Callable[[SourceT, Sequence[str | FieldOverride]], T],
) -> list[T]:
    """Call `load` for each cell of a plan's matrix, or once if it has none.

    Raises:
        PlanError: With each distinct problem, and a cell that has it unless all do.
    """
    changes = overrides.to_list()
    cells = expand_matrix(source, changes, overrides.matrix)
    if not cells:
        return [load(source, changes)]

    plans = []
    cells_by_issue: dict[ValidationIssue, list[str]] = {}
    for cell in cells:
        try:
            plans.append(load(source, [*changes, *cell.selectors]))
        except PlanError as error:
            name = format_cell({selector.field: selector.label for selector in cell.selectors})
            for issue in error.issues:
                cells_by_issue.setdefault(issue, []).append(name)
    issues = []
    for issue, names in cells_by_issue.items():
        others = f", and {len(names) - 1} more" if len(names) > 1 else ""
        scope = f" (in the cell {names[0]}{others})" if len(names) < len(cells) else ""
        issues.append(issue._replace(message=issue.message + scope))
    if issues:
        raise PlanError(issues)
    return plans


def may_declare_guarantees(name: str) -> bool:
    """Return whether an argument names a built-in database or a user's system class."""
    if name in EXTERNAL_SYSTEMS:
        return name != PROGRAM and not get_system_traits(name).has_services
    return is_import_path(name)


def find_searched_path(name: str) -> Path:
    """Return the `path` of the plans that a search of `name` uses, or raise UserError."""
    return Path(name) if may_declare_guarantees(name) else find_plan_file(name)
