"""Refuse the secrets that a run could not keep out of its results. No message quotes a value."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

from weaklink.harness.base.errors import ValidationIssue
from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.options import OptionCode, OptionPath, format_path
from weaklink.harness.base.secret_values import (
    MIN_SECRET_LENGTH,
    URL_PASSWORD,
    find_passwords,
    is_redactable,
    is_secret,
    list_lines,
)
from weaklink.harness.plan.dump import dump_plan, stable_field_path
from weaklink.harness.plan.env_files import find_file_secrets
from weaklink.harness.plan.kind import STANDARD_KIND
from weaklink.harness.plan.migration import find_saved_format
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import PlanNode, find_variable_names

_UNEXPANDED_KEYS = ("title", "description")
_TOO_ORDINARY = (
    f"is a number or has fewer than {MIN_SECRET_LENGTH} characters, so it also occurs by chance"
)
_URL_WITH_PASSWORD = re.compile(rf"{URL_PASSWORD.pattern}(?P<server>[^/?\s]*)")
_CONTAINER = re.compile(r"(?!localhost\b)[A-Za-z][\w-]*(:\d+)?")
_URL_PASSWORD_MESSAGE = (
    "this URL has the password of a server outside the test, which would be saved with the run. "
    "Put the URL or its password in an environment variable, and write ${NAME} here"
)


def check_url_passwords(plan: Plan, tree: PlanNode) -> Iterator[ValidationIssue]:
    """Yield an issue for each URL with the literal password of a server that the test does not run.

    A plan that is already saved stays readable. `hosts` allows no password at all.
    """
    for path, node in _walk(tree):
        text = node.source_text or node.value
        if not isinstance(text, str) or path[:1] == ("hosts",):
            continue
        is_exposed = any(_exposes_password(plan, url) for url in _URL_WITH_PASSWORD.finditer(text))
        if is_exposed and not find_saved_format(Path(node.location.source)):
            yield tree.locate_issue(path, _URL_PASSWORD_MESSAGE, OptionCode.INVALID_VALUE)


def _exposes_password(plan: Plan, url: re.Match[str]) -> bool:
    """Return whether a URL has neither a variable as its password, nor a node as its server."""
    if "{" in url["password"] or re.search(r"(?<!\$)\{", url["server"]):
        return False
    return plan.kind == STANDARD_KIND or not _CONTAINER.fullmatch(url["server"])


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


def _find_uses(tree: PlanNode, name: str) -> Iterator[tuple[OptionPath, PlanNode]]:
    """Yield the values of a plan that use the variable `name`, with their paths."""
    for path, node in _walk(tree):
        if name in find_variable_names([node.source_text]):
            yield path, node


def _walk(node: PlanNode, path: OptionPath = ()) -> Iterator[tuple[OptionPath, PlanNode]]:
    yield path, node
    for key, child in node.children():
        yield from _walk(child, (*path, key))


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
