"""`weaklink list` and `weaklink validate`: list plans and components, and validate plans."""

from __future__ import annotations

import shutil
from collections.abc import Iterable, Sequence
from pathlib import Path

from weaklink.harness.base.errors import PlanError
from weaklink.harness.cli.terminal import echo
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.history.formatting import sanitize_line
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_loader


def list_all(directory: Path | None) -> None:
    """Print the plans under `directory`, and the names of all components.

    If `directory` is None, list the plans in all search roots.
    """
    for root in plan_loader.plan_search_roots() if directory is None else [directory]:
        plan_dirs = [
            plan_dir
            for plan_dir in plan_loader.list_plan_directories(root)
            if plan_loader.list_plans_in(plan_dir)
        ]
        for plan_dir in plan_dirs or [root]:
            _list_plans(plan_dir)
    for kind, names in _component_names():
        echo(f"{kind}: {', '.join(names)}")
    echo("descriptions and options: docs/reference/")


def _list_plans(directory: Path) -> None:
    echo(f"plans in {directory}/:")
    paths = plan_loader.list_plans_in(directory)
    width = max((len(path.stem) for path in paths), default=0)
    for path in paths:
        echo(f"  {path.stem:<{width}}  {_describe_plan(path)}")
    if not paths:
        echo("  none")


def _describe_plan(path: Path) -> str:
    """Return a plan file's title and expected failures in one line, or why it is invalid."""
    try:
        plan = read_plan(path)
    except PlanError as error:
        return f"invalid: {error.issues[0]}"
    return f"{sanitize_line(plan.title) or plan.system.name}{_format_expectations(plan)}"


def _format_expectations(plan: Plan) -> str:
    """Format the plan's expected verdicts other than valid, or return "" if it has none."""
    non_valid = [
        f"{name}: {verdict}" for name, verdict in plan.expect.items() if verdict != Verdict.VALID
    ]
    return f" (expects {', '.join(non_valid)})" if non_valid else ""


def _component_names() -> Iterable[tuple[str, list[str]]]:
    """Yield a category, such as "systems" or "faults", with the names available in it."""
    from weaklink import checker, nemesis, systems, workloads
    from weaklink.checker.lookup import list_model_names

    yield "systems", list(systems.REGISTRY)
    yield "databases (`weaklink doctor` shows which are installed)", list(systems.EXTERNAL_SYSTEMS)
    yield "workloads", list(workloads.REGISTRY)
    for system, factories in workloads.WORKLOADS_BY_SYSTEM.items():
        yield (
            f"workloads of {system}",
            [name for name in factories if factories[name] is not workloads.REGISTRY.get(name)],
        )
    yield "faults", list(nemesis.REGISTRY)
    yield "checkers", ["linearizable", *checker.REGISTRY]
    yield "models", list_model_names()


def validate_plans(names: Sequence[str], overrides: plan_loader.PlanOverrides) -> None:
    """Validate the plans, and print a confirmation for each.

    Raises:
        PlanError: With all problems in all plans.
    """
    for plan in plan_loader.load_plans(names, overrides):
        expected = _format_expectations(plan) or " (expects every check valid)"
        echo(f"{plan.path}: ok: {sanitize_line(plan.title) or plan.name}{expected}")
        for executable in plan.system.options.get("command", ())[:1]:
            if shutil.which(str(executable)) is None:
                echo(f"  Note: a run needs the program {executable}, which was not found")
        components = (plan.system, plan.workload, *plan.nemesis)
        for name in filter(
            is_import_path, (*(component.name for component in components), *plan.checkers)
        ):
            echo(f"  Note: {name} and its options are validated only when the plan runs")
