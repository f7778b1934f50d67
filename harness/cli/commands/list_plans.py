"""`weaklink list` and `weaklink validate`: list plans and components, and validate plans."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.errors import PlanError
from weaklink.harness.cli.terminal import echo
from weaklink.harness.contracts.checker import Verdict
from weaklink.harness.history.formatting import sanitize_line
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.schema import Plan
from weaklink.harness.runner import plan_loader
from weaklink.harness.runner.plan_info import list_component_names, list_validation_notes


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
    for kind, names in list_component_names():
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


def validate_plans(names: Sequence[str], overrides: plan_loader.PlanOverrides) -> None:
    """Validate the plans, and print a confirmation for each.

    Raises:
        PlanError: With all problems in all plans.
    """
    for plan in plan_loader.load_plans(names, overrides):
        expected = _format_expectations(plan) or " (expects every check valid)"
        echo(f"{plan.path}: ok: {sanitize_line(plan.title) or plan.name}{expected}")
        for note in list_validation_notes(plan):
            echo(f"  Note: {note}")
