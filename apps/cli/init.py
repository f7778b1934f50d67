"""`weaklink init`: write a starter plan from a Compose file or a command."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from weaklink.apps.cli.prompts import answer_or_prompt
from weaklink.apps.compose.compose_plan import TRIAL_NOTICE, draft_compose_plan
from weaklink.apps.requirements import require_compose_extra
from weaklink.apps.scaffold.starter_plan import StarterPlan, draft_command_plan
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli.terminal import echo
from weaklink.harness.results.repro_command import executable_name


def init_plan(command: Sequence[str], output: Path) -> int:
    """Write a plan for a server's command, list its blanks, and return the exit code."""
    _check_output(output)
    shown_path = shlex.quote(str(output))
    _write_plan(draft_command_plan(command, shown_path), output)
    echo(f"Next: {executable_name()} run {shown_path} --smoke")
    return EXIT_OK


def init_compose_plan(
    files: Sequence[str], profiles: Sequence[str], output: Path, entry: str = ""
) -> int:
    """Write a plan for a Compose project, list its blanks, and return the exit code."""
    _check_output(output)
    shown_path = shlex.quote(str(output))
    require_compose_extra()
    echo(TRIAL_NOTICE, err=True)
    _write_plan(draft_compose_plan(files, profiles, shown_path, answer_or_prompt(entry)), output)
    echo(f"Next: {executable_name()} run {shown_path}")
    return EXIT_OK


def _write_plan(plan: StarterPlan, output: Path) -> None:
    plan.write(output)
    echo(f"Wrote {output}: {plan.description}.")
    for number, instruction in plan.find_blanks().items():
        echo(f"  line {number}: {instruction}")
    for note in plan.notes:
        echo(f"  {note}")


def _check_output(output: Path) -> None:
    if output.exists() or output.is_symlink():
        raise UserError(f"{output} already exists. Remove it, or choose a name with --output")
