"""`weaklink init`: write a starter plan from a Compose file, an OpenAPI document or a command."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

from weaklink.apps.cli.prompts import answer_or_prompt
from weaklink.apps.compose.compose_plan import TRIAL_NOTICE, draft_compose_plan
from weaklink.apps.scaffold.document import DOCUMENT_SUFFIXES
from weaklink.apps.scaffold.starter_plan import StarterPlan, draft_command_plan, is_openapi_yaml
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli.terminal import echo
from weaklink.harness.runner.reproduction.repro_command import executable_name


def init_plan(command: Sequence[str], openapi: str | None, output: Path) -> int:
    """Write a plan for a server's command, list its blanks, and return the exit code."""
    _check_arguments(command, openapi, output)
    shown_path = shlex.quote(str(output))
    _write_plan(draft_command_plan(command, openapi, shown_path), output)
    echo(f"Next: {executable_name()} run {shown_path} --smoke")
    return EXIT_OK


def init_compose_plan(
    files: Sequence[str], profiles: Sequence[str], output: Path, entry: str = ""
) -> int:
    """Write a plan for a Compose project, list its blanks, and return the exit code."""
    _check_output(output)
    if is_openapi_yaml(Path(files[0])):
        raise _misplaced_document_error(files[0], "a Compose file")
    shown_path = shlex.quote(str(output))
    echo(TRIAL_NOTICE, err=True)
    _write_plan(draft_compose_plan(files, profiles, shown_path, answer_or_prompt(entry)), output)
    echo(f"Next: {executable_name()} run {shown_path}")
    return EXIT_OK


def _write_plan(plan: StarterPlan, output: Path) -> None:
    for warning in plan.warnings:
        echo(f"warning: {warning}", err=True)
    plan.write(output)
    echo(f"Wrote {output}: {plan.description}.")
    for number, instruction in plan.find_blanks().items():
        echo(f"  line {number}: {instruction}")
    for note in plan.notes:
        echo(f"  {note}")


def _misplaced_document_error(path: str, expected: str) -> UserError:
    return UserError(
        f"{path} is not {expected}. If it is an OpenAPI document, run "
        f"`{executable_name()} init --openapi {shlex.quote(path)}`"
    )


def _check_arguments(command: Sequence[str], openapi: str | None, output: Path) -> None:
    if command and command[0].endswith(DOCUMENT_SUFFIXES):
        raise _misplaced_document_error(command[0], "a command")
    if command and command[0].startswith("-"):
        raise UserError(f"unknown option {command[0]}; see `{executable_name()} init --help`")
    if openapi and openapi.startswith(("http://", "https://")):
        raise UserError(
            "--openapi: expected a file. Download the document first: "
            f"curl -o openapi.json {shlex.quote(openapi)}"
        )
    _check_output(output)


def _check_output(output: Path) -> None:
    if output.exists() or output.is_symlink():
        raise UserError(f"{output} already exists. Remove it, or choose a name with --output")
