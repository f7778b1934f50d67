"""Derive the plan of a sweep from a Compose file, with the guesses that `weaklink init` makes."""

from __future__ import annotations

import re
import warnings
from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.errors import PlanWarning, UserError
from weaklink.harness.plan.parser import ParsedPlan, parse_plan
from weaklink.harness.plan.schema import MAX_NAME_LENGTH, RESERVED_NAMES
from weaklink.harness.plan.yaml_source import FieldOverride, list_top_level_keys


def is_compose_file(path: Path) -> bool:
    """Return whether a file has the top-level keys of a Compose file instead of a plan's."""
    keys = list_top_level_keys(path)
    return bool(keys & {"services", "include"}) and not keys & {"system", "workload"}


def derive_compose_plan(
    path: Path, overrides: Sequence[str | FieldOverride], command: Sequence[str]
) -> ParsedPlan:
    """Derive the plan that runs `command` against a Compose file, and warn about each guess.

    Raises:
        UserError: If there is no command, or the file cannot be used.
    """
    from weaklink.harness.scaffold.compose_project import read_compose_project
    from weaklink.harness.scaffold.container_plan import draft_sweep_plan

    if not command:
        raise UserError(
            f"{path}: a Compose file needs a command that sends requests to $BASE_URL, as in "
            f"`weaklink sweep {path} -- pytest tests/e2e`"
        )
    lines, notes = draft_sweep_plan(read_compose_project([str(path)], ()))
    if notes:
        remedy = f"To change this, sweep the plan that `weaklink init {path}` writes."
        warnings.warn(" ".join([f"{path}:", *notes, remedy]), PlanWarning, stacklevel=2)
    text = "\n".join([f'name: "{_choose_name(path.resolve().parent.name)}"', *lines])
    return parse_plan(path, overrides, command=command, derived_text=text)


def _choose_name(directory: str) -> str:
    """Convert the name of a directory to a valid name of a plan.

    >>> _choose_name(".my shop"), _choose_name("current"), _choose_name("")
    ('my-shop', 'compose', 'compose')
    """
    name = "-".join(re.findall(r"\w+", directory))[:MAX_NAME_LENGTH]
    return name if name and name not in RESERVED_NAMES else "compose"
