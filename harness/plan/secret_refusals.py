"""Refuse the secrets that a run could not keep out of its results. No message quotes a value."""

from __future__ import annotations

from collections.abc import Iterator

from weaklink.harness.base.errors import ValidationIssue
from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.options import OptionCode, OptionPath, format_path
from weaklink.harness.base.secret_values import (
    MIN_SECRET_LENGTH,
    find_passwords,
    is_redactable,
    is_secret,
    list_lines,
)
from weaklink.harness.plan.dump import dump_plan, stable_field_path
from weaklink.harness.plan.env_files import find_file_secrets
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import PlanNode, find_variable_names

_UNEXPANDED_KEYS = ("title", "description")
_TOO_ORDINARY = (
    f"is a number or has fewer than {MIN_SECRET_LENGTH} characters, so it also occurs by chance"
)


def check_secrets(plan: Plan, tree: PlanNode) -> Iterator[ValidationIssue]:
    """Yield an issue for each secret of the shell or an env file that cannot be redacted.

    A variable that only contains another secret is covered by the issue of that one.
    """
    file_secrets = list(find_file_secrets(plan))
    if not plan.secret_values and not file_secrets:
        return
    saved_plan = dump_plan(plan)

    for name, value in plan.secret_values.items():
        if not value.strip() or not is_secret(name, value, plan.secrets):
            continue
        uses = list(_find_uses(tree, name))
        saved_paths = [path for path, node in uses if _is_saved(plan, path, node)]
        if saved_paths:
            problem = (
                f"`{format_path(saved_paths[0])}` is saved with the run. Use it only where a plan "
                f"may use a secret (see {locate_page('docs/plans.md#secrets')})"
            )
        else:
            problem = _find_problem(value, saved_plan)
        if not problem:
            continue
        if name in plan.secrets:
            yield _refuse_declared(plan, tree, name, problem)
        else:
            message = _explain(name, problem, "write its value in the plan instead")
            path = saved_paths[0] if saved_paths else uses[0][0]
            yield tree.locate_issue(path, message, OptionCode.INVALID_VALUE)

    for name, value, location in file_secrets:
        problem = _find_problem(value, saved_plan)
        if problem and name in plan.secrets:
            yield _refuse_declared(plan, tree, name, problem)
        elif problem and is_secret(name, value, plan.secrets):
            message = _explain(name, problem, "set it in the program's `environment`")
            yield ValidationIssue(location, "", message, OptionCode.INVALID_VALUE)


def _find_uses(
    node: PlanNode, name: str, path: OptionPath = ()
) -> Iterator[tuple[OptionPath, PlanNode]]:
    """Yield the values of a plan that use the variable `name`, with their paths."""
    if name in find_variable_names([node.source_text]):
        yield path, node
    for key, child in node.children():
        yield from _find_uses(child, name, (*path, key))


def _is_saved(plan: Plan, path: OptionPath, node: PlanNode) -> bool:
    """Return whether the saved plan has a value itself, instead of its variables."""
    field = stable_field_path("".join(f".{key}" for key in path))
    return path[0] not in _UNEXPANDED_KEYS and (field, str(node.value)) not in plan.variables


def _find_problem(value: str, saved_plan: str) -> str:
    """Return why a value cannot be redacted, or "" if it can."""
    if not value.strip():
        return ""
    lines = list_lines(value)
    passwords = list(find_passwords(value))
    if not lines:
        return f"its value {_TOO_ORDINARY}. Choose another value"
    if not all(map(is_redactable, passwords)):
        return f"the password in it {_TOO_ORDINARY}. Choose another password"
    if all(line in saved_plan for line in lines):
        return "the plan also contains its value as plain text. Choose another value"
    if any(password in saved_plan for password in passwords):
        return "the plan also contains its password as plain text. Choose another password"
    return ""


def _refuse_declared(plan: Plan, tree: PlanNode, name: str, problem: str) -> ValidationIssue:
    message = _explain(name, problem, "remove it from `secrets`")
    path = ("secrets", plan.secrets.index(name))
    return tree.locate_issue(path, message, OptionCode.INVALID_VALUE)


def _explain(name: str, problem: str, way_to_publish: str) -> str:
    return f"the secret {name} cannot be redacted: {problem}. If it is no secret, {way_to_publish}"
