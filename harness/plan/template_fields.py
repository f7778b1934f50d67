"""The fields of a plan that are templates. Values of variables must stay literal in them."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping

from weaklink.harness.base.literal_braces import restore_braces
from weaklink.harness.plan.yaml_source import PlanNode, expand_in_template

_REQUEST = "(get|put|post|patch|delete|json|form|text|headers|value_path|capture|sql|redis|run)"
_REQUEST_FIELD = re.compile(
    rf"\.workload\.(login|operations\.[^.]+)(\.\d+)?\.({_REQUEST}|expect)\b"
    r"|\.workload\.(headers|command|environment)\."
    rf"|\.properties\.\d+\.(always|eventually)(\.\d+)?\.{_REQUEST}\b"
)
_PROGRAM_FIELD = re.compile(
    r"(\.system|\.nemesis\.\d+\.to)(\.services\.[^.]+)?\."
    r"(command|files|environment|peer_format|join|post_start|backup|restore|healthcheck|role|dump"
    r"|init|bootstrap_command|url|certificate|stub"
    r"|client(?!\.sql\.setup\b|\.text\..*\.(not_found_on|fail_on)\b))\b"
)


def protect_variables(tree: PlanNode, environ: Mapping[str, str], *, has_programs: bool) -> None:
    """Keep braces in the values of environment variables from being read as placeholders.

    This affects the plan fields that are templates, such as commands and requests.

    Args:
        tree: The plan, with current key names. It is changed in place.
        environ: The values with which its variables were expanded.
        has_programs: Whether the system is a program or services. The options of other systems are
            not templates.
    """
    for node in _find_templates(tree, "", has_programs):
        protected = expand_in_template(node.source_text, environ)
        if restore_braces(protected) == node.value:
            node.value = protected


def _find_templates(tree: PlanNode, field: str, has_programs: bool) -> Iterator[PlanNode]:
    """Yield the plan values that use `${NAME}` in a field that allows `{placeholder}` syntax.

    `field` is the dotted path of `tree`. `has_programs` adds the fields that start a program.
    """
    if tree.source_text:
        if _REQUEST_FIELD.match(field) or (has_programs and _PROGRAM_FIELD.match(field)):
            yield tree
        return
    fault = tree.child("fault")
    command = tree.child("command")
    if field.startswith(".nemesis") and fault and fault.value == "exec" and command:
        yield from (arg for _, arg in command.children() if arg.source_text)
    for key, child in tree.children():
        yield from _find_templates(child, f"{field}.{key}", has_programs)
