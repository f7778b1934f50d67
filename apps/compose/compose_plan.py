"""Derive a plan from a Compose file and from what its project does when it is started."""

from __future__ import annotations

import re
import warnings
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from weaklink.apps.compose.container_spec import EntryChoice
from weaklink.apps.plan_sections import COMMAND
from weaklink.harness.base.errors import InfrastructureError, PlanWarning, UserError
from weaklink.harness.base.options import OptionError, OptionErrors
from weaklink.harness.build.components import create_system, system_spec
from weaklink.harness.interactive.system_loader import load_system
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.schema import MAX_NAME_LENGTH, RESERVED_NAMES, ComponentSpec
from weaklink.harness.plan.yaml_source import FieldOverride, list_top_level_keys

if TYPE_CHECKING:
    from weaklink.apps.scaffold.container_plan import ContainerDraft
    from weaklink.apps.scaffold.starter_plan import StarterPlan

TRIAL_NOTICE = "starting a private copy of the project, to observe its services"


def is_compose_file(path: Path) -> bool:
    """Return whether a file has the name or the keys of a Compose file, and is no plan."""
    keys = list_top_level_keys(path)
    has_name = re.fullmatch(r"(docker-)?compose(\..+)?\.ya?ml", path.name) and path.is_file()
    return bool(has_name or keys & {"services", "include"}) and not keys & {"system", "workload"}


def derive_compose_plan(
    path: Path, overrides: Sequence[str | FieldOverride], command: Sequence[str], entry: EntryChoice
) -> PlanDraft:
    """Derive the plan that runs `command` against a Compose file.

    Raises:
        UserError: If there is no command, the file cannot be used, or the entry is ambiguous.
        InfrastructureError: If the project does not start.
    """
    if not command:
        raise UserError(
            f"{path}: a Compose file needs a command that sends requests to $BASE_URL, as in "
            f"`weaklink sweep {path} -- pytest tests/e2e`. To use a browser instead, add "
            "--interactive"
        )
    changes = [change for change in overrides if isinstance(change, str)]
    assignments = {key: value for key, _, value in (change.partition("=") for change in changes)}
    entry = assignments.get("workload.service") or entry
    # A sweep restarts the services that exit.
    changes = [
        "system.restart=always",
        *(change for change in changes if change.startswith("system.")),
    ]
    draft = _observe_and_draft(_list_files(path, command), (), changes, entry, command)
    if notes := [*draft.notes, *draft.describe_variables()]:
        remedy = f"To change this, sweep the plan that `weaklink init {path}` writes."
        warnings.warn(" ".join([f"{path}:", *notes, remedy]), PlanWarning, stacklevel=2)
    name = _choose_name(path.resolve().parent.name)
    lines = [f'name: "{name}"', *draft.format_system(), f'workload: {{service: "{draft.entry}"}}']
    return PlanDraft(path, text="\n".join(lines))


def draft_compose_plan(
    files: Sequence[str], profiles: Sequence[str], path: str, entry: EntryChoice
) -> StarterPlan:
    """Draft the starter plan for a Compose project. Its comments call it `path`.

    Raises:
        UserError: If the files cannot be used, or the entry is ambiguous.
        InfrastructureError: If the project does not start.
    """
    from weaklink.apps.scaffold.plan_text import format_header
    from weaklink.apps.scaffold.starter_plan import StarterPlan

    draft = _observe_and_draft(files, profiles, (), entry)
    lines = [format_header(path), *draft.format_system(), "", *draft.format_workload(), ""]
    description = f"a plan for {' and '.join(draft.project.options.compose)}"
    notes = [*draft.notes, f"Clients send their requests to {draft.entry}."]
    return StarterPlan("\n".join(lines), description, notes)


def _list_files(path: Path, command: Sequence[str]) -> Sequence[str]:
    """Return `path`, or all files of a `docker compose` command that names it among others."""
    from weaklink.apps.compose.commands import parse_service_command

    try:
        parsed = parse_service_command(command)
    except OptionError as error:
        raise UserError(f"{path}: {error.message}") from None
    if parsed and any(Path(file).resolve() == path.resolve() for file in parsed.files):
        return parsed.files
    return [str(path)]


def _observe_and_draft(
    files: Sequence[str],
    profiles: Sequence[str],
    overrides: Sequence[str],
    entry: EntryChoice,
    command: Sequence[str] = (),
) -> ContainerDraft:
    from weaklink.apps.compose.compose_trial import observe_project
    from weaklink.apps.scaffold.compose_project import read_compose_project
    from weaklink.apps.scaffold.container_plan import ContainerDraft

    draft = ContainerDraft(read_compose_project(files, profiles))
    text = "\n".join(["name: trial", *draft.format_system()])
    plan, _ = load_system(PlanDraft(Path(files[0]), overrides, text=text))
    if command:  # It may enable services, or be one.
        plan = replace(plan, workload=ComponentSpec(COMMAND, {COMMAND: list(command)}))
    try:
        create_system(system_spec(plan))
        observed = observe_project(plan, entry if isinstance(entry, str) else "")
    except OptionErrors as error:
        raise UserError(f"{files[0]}: {error.errors[0].message}") from None
    except InfrastructureError as error:
        hints = filter(None, (error.info.fields.get("hint"), *draft.describe_variables()))
        context = f"cannot start {files[0]} to observe its services"
        raise error.with_context(context, hint="\n".join(hints)) from None
    draft.add_observations(observed, entry)
    return draft


def _choose_name(directory: str) -> str:
    """Convert the name of a directory to a valid name of a plan.

    >>> _choose_name(".my shop"), _choose_name("current"), _choose_name("")
    ('my-shop', 'compose', 'compose')
    """
    name = "-".join(re.findall(r"\w+", directory))[:MAX_NAME_LENGTH]
    return name if name and name not in RESERVED_NAMES else "compose"
