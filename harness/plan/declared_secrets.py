"""Refuse the declared secrets that a run could not keep out of its results."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weaklink.harness.base.manual import locate_page
from weaklink.harness.base.options import OptionError
from weaklink.harness.plan.dump import dump_plan, stable_field_path
from weaklink.harness.plan.env_files import find_file_secrets
from weaklink.harness.plan.redaction import is_redactable
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import (
    MIN_SECRET_LENGTH,
    PlanNode,
    UnexpandedEnviron,
    find_variable_names,
)


def check_declared_secrets(
    plan: Plan, tree: PlanNode, environ: Mapping[str, str]
) -> Iterator[OptionError]:
    """Yield an error for each variable in `secrets` whose value would be saved. None quotes it."""
    if not plan.secrets or isinstance(environ, UnexpandedEnviron):
        return
    saved_fields = {
        name: field.removeprefix(".")
        for (field, value), written in tree.collect_variables().items()
        if field not in (".title", ".description")  # These are not expanded.
        if (stable_field_path(field), value) not in plan.variables
        for name in find_variable_names([written])
    }
    file_secrets = list(find_file_secrets(plan))
    saved_plan = dump_plan(plan)
    for index, name in enumerate(plan.secrets):
        values = [environ.get(name, ""), *(value for key, value in file_secrets if key == name)]
        for value in filter(str.strip, values):
            if problem := _find_problem(value, saved_fields.get(name), saved_plan):
                message = f"the secret {name} cannot be redacted: {problem}"
                yield OptionError(("secrets", index), message)
                break


def _find_problem(value: str, saved_field: str | None, saved_plan: str) -> str:
    if saved_field:
        return (
            f"`{saved_field}` is saved with the run. Use it only where a plan may use a secret "
            f"(see {locate_page('docs/plans.md#secrets')})"
        )
    lines = [line for line in map(str.strip, value.splitlines()) if is_redactable(line)]
    if not lines:
        return (
            f"its value is a number or has fewer than {MIN_SECRET_LENGTH} characters, so it also "
            "occurs by chance. Choose another value, or remove it from `secrets`"
        )
    if all(line in saved_plan for line in lines):
        return "the plan also contains its value as plain text. Choose another value"
    return ""
