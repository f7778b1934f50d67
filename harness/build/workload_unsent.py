"""Warn about the operations that the user's client defines, and that no run would test.

It is no error, and an operation that another workload sends is not even mentioned, because several
plans may share one client.
"""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Mapping

from weaklink.harness.base.errors import PlanWarning
from weaklink.harness.base.options import OptionCode, OptionPath
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.build.workload_support import list_sendable_operations
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.system import System, is_import_path
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import Plan
from weaklink.harness.plan.yaml_source import PlanNode

# By workload, the operations that it does not need, and the option that adds each.
_OPTIONAL_OPERATIONS: Mapping[str, Mapping[str, str]] = {
    "register": {"delete": "delete_ratio", "cas": "cas_ratio"},
    "cas-register": {"delete": "delete_ratio"},
    "kv": {"delete": "delete_ratio"},
    "append": {"delete": "delete_ratio"},
    "rw-register": {"delete": "delete_ratio"},
    "set": {"remove": "delete_ratio"},
}


def warn_about_unsent_operations(
    plan: Plan, system: System | None, workload: Workload | None, tree: PlanNode
) -> None:
    """Issue a PlanWarning for each such operation of a valid plan, with its location in `tree`."""
    is_built_in = not (is_import_path(plan.workload.name) or plan.has_opaque_operations)
    if not (is_built_in and workload and isinstance(system, ExternalSystem)):
        return
    for f, advice in _find_unsent(plan, system, workload):
        message = f"the workload {plan.workload.name!r} never sends `{f}`: {advice}"
        issue = tree.locate_issue(_locate_request(plan, f), message, OptionCode.INVALID_VALUE)
        warnings.warn(str(issue), PlanWarning, stacklevel=3)


def _find_unsent(
    plan: Plan, system: ExternalSystem, workload: Workload
) -> Iterator[tuple[str, str]]:
    """Yield each operation that deserves a warning, with what to do about it."""
    defined = system.client_settings.user_defined_operations
    optional = _OPTIONAL_OPERATIONS.get(plan.workload.name, {})
    for f in sorted(defined - workload.required_operations):
        if f in optional:
            if optional[f] == "delete_ratio" and optional[f] not in plan.workload.options:
                is_keyless = f in system.client_settings.keyless_operations
                step = "add {key} to its request" if is_keyless else "set `delete_ratio`"
                yield f, f"{step} to test it, or else write `delete_ratio: 0`"
        elif intended := find_suggestion(f, sorted(optional.keys() - defined)):
            yield f, f"did you mean `{intended.name}`?"
        elif f not in _list_other_operations(system):
            yield f, "only `same-state` can, if you list it in its `requests`"


def _list_other_operations(system: System) -> set[str]:
    """Return the operations that some built-in workload can send to a system."""
    operations = set[str]()
    for name, required in list_sendable_operations(system).items():
        operations.update(required, _OPTIONAL_OPERATIONS.get(name, ()))
    return operations


def _locate_request(plan: Plan, f: str) -> OptionPath:
    """Return the path of an operation's request, as far as the client's protocol has one."""
    client = plan.system.options.get("client")
    if not isinstance(client, Mapping):
        return ("system",)
    for protocol, requests in client.items():
        if isinstance(requests, Mapping) and f in requests:
            return ("system", "client", protocol, f)
    return ("system", "client")
