"""`weaklink run --smoke`: show each request of a plan, its response and its classification."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import asdict

from weaklink.harness.base.errors import truncate_middle
from weaklink.harness.base.exit_codes import combine_exit_codes
from weaklink.harness.base.text import pluralize
from weaklink.harness.build import plan_loader
from weaklink.harness.cli.layout import (
    format_block,
    format_status_line,
    print_indented,
    print_status_line,
)
from weaklink.harness.cli.terminal import echo, echo_json
from weaklink.harness.executors.subprocess_run import run_in_user_namespace
from weaklink.harness.plan.matrix_labels import format_cell
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.schema import Plan
from weaklink.harness.run.smoke import (
    SmokeResult,
    SmokeStep,
    find_steps_to_correct,
    make_smoke_plan,
    run_smoke,
)

MAX_LINE_LENGTH = 400
MAX_TRACE_LINES = 60
_OUTCOME_LABELS = {"fail": "fail (no effect)", "info": "info (outcome unknown)"}


def run_smoke_tests(names: Sequence[str], overrides: PlanOverrides, *, as_json: bool) -> int:
    """Perform and print a smoke run of each plan, and return the exit code."""
    exit_codes = []
    built = plan_loader.build_plans_without_kernel(names, overrides)
    for plan in list(map(make_smoke_plan, built)):
        result = run_in_user_namespace(run_smoke, plan)
        if as_json:
            error = {"error": asdict(result.error)} if result.error else {}
            fields = {"plan": plan.name, "steps": result.steps, "log_tails": result.log_tails}
            echo_json(fields | error | {"exit_code": result.exit_code})
        else:
            _print_result(plan, result)
        exit_codes.append(result.exit_code)
    return combine_exit_codes(exit_codes)


def _print_result(plan: Plan, result: SmokeResult) -> None:
    for step in result.steps:
        block = format_block(f"{step.kind} {step.name}", list(_format_step(step)))
        echo(f"{block}\n", color="green" if step.is_ok else "red")
    for node, lines in result.log_tails.items():
        echo(format_block(f"end of the log of {node}", list(map(_shorten, lines))) + "\n")
    operations = sum(step.kind == "operation" for step in result.steps)
    details = ["smoke run", plan.driver.value, pluralize(operations, "operation type")]
    if plan.cell:
        details.insert(0, format_cell(plan.cell_labels))
    print_status_line(result.exit_code, format_status_line(result.exit_code, plan.name, details))
    for step in result.steps:
        if not step.is_ok:
            echo(f"  {step.kind} {step.name}: {_format_outcome(step)}")
            print_indented([f"  {line}" for line in step.remedy.splitlines()])
    if result.error:
        print_indented([f"{result.error.message} [{result.error.code}]"])
        print_indented(result.error.list_notes())
    elif advice := list(format_advice(result.steps)):
        echo("\n".join(["", *advice]))


def format_advice(steps: Sequence[SmokeStep]) -> Iterator[str]:
    """Yield lines that say what to correct or remove, if only a part of the plan works."""
    if groups := list(find_steps_to_correct(steps)):
        yield "Other requests worked. Correct these parts of the plan, or remove them:"
    for cause, *dependents in groups:
        yield f"  {cause.kind} `{cause.name}`"
        for step in dependents:
            yield f"    if you remove it, also remove {step.kind} `{step.name}`"


def _format_step(step: SmokeStep) -> Iterator[str]:
    yield from map(_shorten, step.trace[:MAX_TRACE_LINES])
    if omitted := step.trace[MAX_TRACE_LINES:]:
        yield f"* {pluralize(len(omitted), 'more line')}; see --json"
    if step.outcome == "ok" and not step.detail and step.value not in (None, {}):
        yield _shorten(f"= ok: {json.dumps(step.value, default=str, ensure_ascii=False)}")
    else:
        yield f"= {_format_outcome(step)}"


def _format_outcome(step: SmokeStep) -> str:
    label = _OUTCOME_LABELS.get(step.outcome, step.outcome)
    return _shorten(f"{label}: {step.detail}" if step.detail else label)


def _shorten(text: str) -> str:
    return truncate_middle(re.sub(r"\s*\n\s*", " ", text).rstrip(), MAX_LINE_LENGTH)
