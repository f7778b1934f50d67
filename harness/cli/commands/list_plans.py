"""`weaklink list` and `weaklink validate`: list plans and components, and validate plans."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from pathlib import Path
from textwrap import indent, wrap

from weaklink.checker.interface import Verdict
from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.log import is_verbose
from weaklink.harness.base.text import pluralize, sanitize_line, strip_control_chars
from weaklink.harness.build import plan_loader, seeded_bugs
from weaklink.harness.build.describe.component_names import list_component_names
from weaklink.harness.cli.layout import TEXT_WIDTH, format_rows
from weaklink.harness.cli.terminal import echo
from weaklink.harness.plan.lookup import list_plan_directories, list_plans_in, plan_search_roots
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import expand_matrix, read_plan
from weaklink.harness.plan.schema import NO_WORKLOAD, Plan

OVERVIEW_COMPONENTS = ("systems", "databases", "workloads", "faults")
_OVERVIEW_FOOTER = """\
What each plan tests, and what this machine lacks for it: weaklink list WORD, such as craq or redis
Other names: weaklink list checkers, models or workloads. Everything: weaklink list -v"""
_DETAILS_FOOTER = """
What a plan does, and what it downloads: weaklink validate --explain NAME"""


def list_all(directory: Path | None, words: Sequence[str] = ()) -> None:
    """Print plans, and the names of components such as systems and faults.

    Without words or -v, print an overview that has only names.

    Args:
        directory: Where to look for plans. None means ./plans and the bundled plans.
        words: Print only what matches all of these, ignoring case.
    """
    is_overview = not words and not is_verbose()
    lines = []
    listed: set[Path] = set()  # A plan in ./plans hides a bundled one with the same relative path.
    for root in plan_search_roots() if directory is None else [directory]:
        plan_dirs = list_plan_directories(root)
        if not words and not any(map(list_plans_in, plan_dirs)):
            lines += [f"plans in {root}/:", "  none"]
        for plan_dir in plan_dirs:
            paths = [
                path for path in list_plans_in(plan_dir) if path.relative_to(root) not in listed
            ]
            listed.update(path.relative_to(root) for path in paths)
            if is_overview:
                rows = _wrap_names([path.stem for path in paths])
            else:
                rows = _describe_plans(paths, root, words)
            if rows:
                lines += [f"plans in {plan_dir}/:", *(f"  {row}" for row in rows)]
    for kind, names in list_component_names():
        if is_overview and kind not in OVERVIEW_COMPONENTS:
            continue
        if matches := [name for name in names if _matches(f"{kind} {name}", words)]:
            lines += _wrap_names(matches, heading=f"{kind}: ")
    if not lines:
        echo(f"Nothing matches {' '.join(words)!r}. `weaklink list` shows what there is.")
        return
    echo("\n".join(lines))
    echo(_OVERVIEW_FOOTER if is_overview else _DETAILS_FOOTER)


def list_seeded_bugs(words: Sequence[str]) -> None:
    """Print the seeded bugs whose system, name, kind and description match all these words."""
    lines = []
    for owner, bugs in seeded_bugs.list_bugs_by_owner().items():
        rows = {
            name: [f"{bug.description} ({bug.kind})"]
            for name, bug in sorted(bugs.items())
            if _matches(f"{owner} {name} {bug.kind} {bug.description}", words)
        }
        if rows:
            lines += [f"seeded bugs in the {owner}:", *(f"  {row}" for row in format_rows(rows))]
    echo("\n".join(lines) or f"No seeded bug matches {' '.join(words)!r}.")


def _wrap_names(names: Sequence[str], heading: str = "") -> list[str]:
    return wrap(
        heading + ", ".join(map(sanitize_line, names)),
        TEXT_WIDTH,
        subsequent_indent="  " if heading else "",
        break_long_words=False,
        break_on_hyphens=False,
    )


def _matches(text: str, words: Sequence[str]) -> bool:
    return all(word.casefold() in text.casefold() for word in words)


def _describe_plans(paths: Sequence[Path], root: Path, words: Sequence[str]) -> list[str]:
    """Return a line for each matching plan, and one for each need that is unmet."""
    from weaklink.harness.build.describe.plan_needs import list_unmet_needs  # Slow to import.

    rows = {}
    for path in paths:
        name = str(path.relative_to(root).with_suffix(""))
        try:
            plan = read_plan(path)
            cells = expand_matrix(path) if plan.cell else []
        except PlanError as error:
            summary = f"invalid: {error.issues[0]}"
            if _matches(f"{name} {summary}", words):
                rows[path.stem] = [summary]
            continue
        detail = _format_matrix_size(len(cells)) if cells else _format_expectations(plan)
        summary = f"{sanitize_line(plan.title) or plan.system.name}{detail}"
        components = [spec.name for spec in (plan.system, plan.workload, *plan.nemesis)]
        components += [selector.label for cell in cells for selector in cell.selectors]
        if _matches(" ".join([name, summary, *components]), words):
            needs = [f"  {sanitize_line(need)}" for need in list_unmet_needs(plan)]
            rows[path.stem] = [summary, *needs]
    return format_rows(rows)


def _format_matrix_size(cell_count: int) -> str:
    return f" (a matrix of {pluralize(cell_count, 'combination')})"


def _format_expectations(plan: Plan) -> str:
    """Format the plan's expected verdicts other than valid, or return "" if it has none."""
    non_valid = []
    for name, verdict in plan.expect.items():
        if isinstance(verdict, tuple):
            non_valid.append(f"{name}: {' and '.join(verdict)}")
        elif verdict != Verdict.VALID:
            non_valid.append(f"{name}: {verdict}")
    return f" (expects {', '.join(non_valid)})" if non_valid else ""


def validate_plans(
    names: Sequence[str], overrides: PlanOverrides, *, explain: bool = False
) -> None:
    """Validate the plans, and print a confirmation for each that is valid.

    With `explain`, also print the text of each plan, and what a run of it will do.

    Raises:
        PlanError: With all problems in all plans.
    """
    from weaklink.harness.build.describe.plan_info import list_validation_notes

    plans, issues = plan_loader.load_plans_or_systems(names, overrides)
    for _, group in groupby(plans, key=lambda plan: plan.path):
        cells = list(group)
        plan = cells[0]
        if plan.workload.name == NO_WORKLOAD:
            echo(f"{plan.path}: ok")
            echo("  Note: only the system was validated. `weaklink run` also needs a `workload`")
            continue
        detail = _format_expectations(plan)
        if plan.cell:
            detail = _format_matrix_size(len(cells))
        title = f": {sanitize_line(plan.title)}" if plan.title else ""
        echo(f"{plan.path}: ok{title}{detail}")
        for note in dict.fromkeys(note for cell in cells for note in list_validation_notes(cell)):
            echo(f"  Note: {note}")
        if explain:
            _print_explanation(cells)
    if issues:
        raise PlanError(issues)


def _print_explanation(cells: Sequence[Plan]) -> None:
    """Print the text of a plan, and describe its run. Of a matrix, describe the first cell."""
    from weaklink.harness.build.describe.plan_description import describe_plan

    plan = cells[0]
    assert plan.path is not None
    text = plan.path.read_text(encoding="utf-8-sig", errors="replace").rstrip()
    lines = ["", indent(text, "    "), ""]
    if plan.cell:
        lines.append("Combinations:")
        lines += [
            f"  {format_cell(cell.cell_labels)}{_format_expectations(cell)}" for cell in cells
        ]
        lines += ["", "The first combination (select another with --set):"]
    lines += [*describe_plan(plan, verbose=is_verbose()), ""]
    echo(strip_control_chars("\n".join(lines)))
