"""Load the plan of a sweep from a plan file or a Compose file, and an optional command."""

from __future__ import annotations

import warnings
from collections.abc import Sequence

from weaklink.apps.compose.compose_plan import derive_compose_plan, is_compose_file
from weaklink.apps.compose.container_spec import EntryChoice
from weaklink.apps.sweep.command_workload import remove_dependent_properties, replace_workload
from weaklink.harness.base.errors import PlanWarning, UserError
from weaklink.harness.build.plan_builder import PlanBuilder
from weaklink.harness.plan.lookup import find_plan_files
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.plan.parser import PlanDraft, expand_matrix
from weaklink.harness.plan.schema import Plan


def load_sweep_plan(
    name: str, overrides: PlanOverrides, command: Sequence[str] = (), entry: EntryChoice = ""
) -> Plan:
    """Load and fully validate the plan of a sweep.

    Args:
        name: A plan, or a Compose file from which a plan is derived.
        overrides: The flags that change the plan.
        command: The command that replaces the plan's workload, if any.
        entry: The service of a Compose file that receives the command's requests.

    Raises:
        UserError: If the plan is invalid, or `name` refers to several.
    """
    paths = find_plan_files(name)
    if len(paths) != 1:
        raise UserError(f"{name}: expected one plan, found {len(paths)}")
    if is_compose_file(paths[0]):
        draft = derive_compose_plan(paths[0], overrides.to_list(), command, entry)
    elif entry and isinstance(entry, str):
        raise UserError(f"--entry needs a Compose file; in {name}, set the workload's `service`")
    elif expand_matrix(paths[0]):
        raise UserError(f"{name}: a sweep needs a plan without a `matrix`")
    else:
        draft = PlanDraft(paths[0])

    replaced = replace_workload(draft.tree, command) if command else None
    draft.apply_overrides(overrides.to_list())
    if replaced:
        for message in remove_dependent_properties(draft.tree, replaced):
            warnings.warn(message, PlanWarning, stacklevel=2)

    parsed = draft.parse()
    if parsed.plan is None:
        hint = "; to send the requests with a command, add `-- COMMAND` to the arguments"
        parsed.issues[:] = [
            issue._replace(message=issue.message + hint) if issue.path == "workload" else issue
            for issue in parsed.issues
        ]
    return PlanBuilder.from_parsed(parsed, imports_plugins=True).plan
