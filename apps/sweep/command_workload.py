"""Replace the workload of a plan with the command of `weaklink sweep FILE -- COMMAND`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weaklink.apps.plan_sections import COMMAND, OPERATIONS
from weaklink.apps.services.properties.syntax import FIELD_REFERENCE
from weaklink.apps.services.workload.command_options import CommandOptions
from weaklink.harness.clients.requests import HTTP_METHODS
from weaklink.harness.plan.yaml_source import PlanNode, build_tree

# The keys of a plan that were chosen for its previous workload.
_REPLACED_KEYS = (
    "driver",
    "nemesis",
    "expect",
    "stop_on",
    "ops",
    "pinned_clients",
    "route",
    "burst_on_role_change",
)


def replace_workload(tree: PlanNode, command: Sequence[str]) -> PlanNode | None:
    """Make `command` the workload, and return the previous one unless that was a command too."""
    old = tree.child("workload") or PlanNode(None, tree.location)
    options = {**old.value} if isinstance(old.value, dict) else {}
    name = (options.get("name") or old).value
    is_other_workload = name != COMMAND if isinstance(name, str) else OPERATIONS in options
    if is_other_workload:  # Otherwise, unknown keys remain errors.
        requests = _find_http_requests(options.get(OPERATIONS))
        if service := next((request.child("service") for request in requests), None):
            options.setdefault("service", service)
        options = {
            key: node for key, node in options.items() if key in CommandOptions.__struct_fields__
        }
    tree.value["workload"] = PlanNode({**options, COMMAND: build_tree(command)}, old.location)
    for key in _REPLACED_KEYS:
        tree.value.pop(key, None)
    return old if is_other_workload else None


def remove_dependent_properties(tree: PlanNode, workload: PlanNode) -> list[str]:
    """Remove the properties that need the replaced `workload`, and return a warning for each."""
    warnings = []
    if not workload.child(OPERATIONS):
        warnings.append(f"{workload.location}: the command replaces this workload and its checks")
    properties = tree.child("properties")
    if properties and isinstance(properties.value, list):
        for entry in [entry for entry in properties.value if _depends_on(entry, workload)]:
            properties.value.remove(entry)
            name = (entry.child("name") or entry).to_builtins()
            warnings.append(
                f"{entry.location}: the property {name!r} is not checked, because it depends on "
                "the workload that the command replaces"
            )
    return warnings


def _depends_on(entry: PlanNode, workload: PlanNode) -> bool:
    """Return whether a property may use the operations, login or headers of a workload."""
    operations = workload.child(OPERATIONS)
    names = {"login", *dict(operations.children() if operations else ())}
    references = FIELD_REFERENCE.findall(str(entry.to_builtins()))
    has_session = workload.child("login") or workload.child("headers")
    return bool(
        entry.child("python")
        or any(name in names for name, _ in references)
        or (has_session and any(_find_http_requests(entry)))
    )


def _find_http_requests(parent: PlanNode | None) -> Iterator[PlanNode]:
    """Yield the HTTP requests in a mapping whose values are requests or lists of requests."""
    if parent is None:
        return
    for _, child in parent.children():
        requests = child.value if isinstance(child.value, list) else [child]
        yield from (request for request in requests if any(map(request.child, HTTP_METHODS)))
