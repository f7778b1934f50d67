"""The fields of a plan that are templates. Values of variables must stay literal in them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.plan.schema import Plan, list_implied_systems
from weaklink.harness.plan.yaml_source import PlanNode, expand_in_template
from weaklink.nemesis.catalog import EXEC

_PROGRAM_FIELD = re.compile(
    r"(\.system|\.nemesis\.\d+\.to)(\.services\.[^.]+)?\."
    r"(command|files|environment|peer_format|join|post_start|backup|restore|healthcheck|role|dump"
    r"|init|bootstrap_command|url|certificate|stub|hostname|lists"
    r"|form|on_each_start|membership|transfer|maintenance"
    r"|client(?!\.sql\.setup\b|\.text\..*\.(not_found_on|fail_on)\b))\b"
)


def protect_variables(plan: Plan, tree: PlanNode, environ: Mapping[str, str]) -> None:
    """Keep braces in the values of environment variables from being read as placeholders.

    This affects the plan fields that are templates, such as commands and requests.

    Args:
        plan: The plan.
        tree: The tree from which it was converted. It is changed in place.
        environ: The values with which its variables were expanded.
    """
    for node in _find_templates(tree, "", plan):
        protected = expand_in_template(node.source_text, environ)
        if restore_braces(protected) == node.value:
            node.value = protected


def _find_templates(tree: PlanNode, field: str, plan: Plan) -> Iterator[PlanNode]:
    """Yield the plan values that use `${NAME}` in a field that allows `{placeholder}` syntax.

    `field` is the dotted path of `tree`.
    """
    if tree.source_text:
        if _is_template(plan, field):
            yield tree
        return
    fault = tree.child("fault")
    command = tree.child("command")
    if field.startswith(".nemesis") and fault and fault.value == EXEC.name and command:
        yield from (arg for _, arg in command.children() if arg.source_text)
    for key, child in tree.children():
        yield from _find_templates(child, f"{field}.{key}", plan)


def _is_template(plan: Plan, field: str) -> bool:
    runs_user_programs = plan.system.name in list_implied_systems().values()
    if runs_user_programs and _PROGRAM_FIELD.match(field):
        return True
    return any(section.is_template(field) for section in plan.sections)
