"""`weaklink init`: write a starter plan from a Compose file, an OpenAPI document or a command."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.cli.terminal import echo
from weaklink.harness.history.formatting import pluralize
from weaklink.harness.runner.repro_command import executable_name
from weaklink.harness.scaffold.compose_project import read_compose_project
from weaklink.harness.scaffold.container_plan import draft_container_plan
from weaklink.harness.scaffold.credentials import find_credentials
from weaklink.harness.scaffold.document import DOCUMENT_SUFFIXES, OpenApiDocument, as_mapping
from weaklink.harness.scaffold.endpoints import read_endpoints
from weaklink.harness.scaffold.plan_text import format_api_plan, format_header, format_template
from weaklink.harness.scaffold.resources import draft_workload
from weaklink.harness.scaffold.schemas import BLANK

MAX_WARNINGS = 3  # Of each kind.


def init_plan(command: Sequence[str], openapi: str | None, output: Path) -> int:
    """Write a starter plan, list its blanks, and return the exit code. Nothing is started.

    Args:
        command: The command that starts the user's server. May be empty.
        openapi: The path of the server's OpenAPI document, or None to write a template.
        output: The file to create.

    Raises:
        UserError: If the document cannot be used, or `output` exists or cannot be written.
    """
    _check_arguments(command, openapi, output)
    shown_path = shlex.quote(str(output))
    if openapi is None:
        text, contents = format_template(shown_path, command), "a template"
    else:
        text, contents = _draft_api_plan(OpenApiDocument(Path(openapi)), shown_path, command)
    _write_plan(text, contents, output)
    echo(f"Next: {executable_name()} run {shown_path} --smoke")
    return EXIT_OK


def init_compose_plan(files: Sequence[str], profiles: Sequence[str], output: Path) -> int:
    """Write a plan for a Compose project, list its guesses and blanks, and return the exit code.

    Args:
        files: The Compose files. Later files override earlier ones.
        profiles: The profiles to enable.
        output: The file to create.

    Raises:
        UserError: If the files cannot be used, or `output` exists or cannot be written.
    """
    _check_output(output)
    with suppress(OSError):
        if re.search(rb"(?m)^[\"']?(openapi|swagger)\b", Path(files[0]).read_bytes()):
            raise _misplaced_document_error(files[0], "a Compose file")
    project = read_compose_project(files, profiles)
    lines, notes = draft_container_plan(project)
    shown_path = shlex.quote(str(output))
    contents = f"a plan for {' and '.join(project.options.compose)}"
    _write_plan("\n".join([format_header(shown_path), *lines, ""]), contents, output)
    for note in notes:
        echo(f"  {note}")
    echo(f"Next: {executable_name()} run {shown_path}")
    return EXIT_OK


def _write_plan(text: str, contents: str, output: Path) -> None:
    """Create the file, and print a description of its `contents` and a list of its blanks."""
    try:
        output.parent.mkdir(parents=True, exist_ok=True)
        with output.open("x", encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        raise UserError(f"{output}: cannot write the plan: {error.strerror}") from None
    echo(f"Wrote {output}: {contents}.")
    for number, line in enumerate(text.splitlines(), 1):
        if line.lstrip().startswith(f"# {BLANK}: "):
            echo(f"  line {number}: {line.lstrip().removeprefix('# ')}")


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


def _draft_api_plan(
    document: OpenApiDocument, path: str, command: Sequence[str]
) -> tuple[str, str]:
    """Return the text of a plan and a description of it, and warn about errors in the document.

    Raises:
        InvalidDocumentError: If the errors leave nothing to test.
    """
    endpoints, errors = read_endpoints(document)
    if errors and not any(it.method in ("post", "put") for it in endpoints):
        raise errors[0]
    if not endpoints:
        message = "there is no GET, POST, PUT, PATCH or DELETE operation"
        raise next(document.find_violations(), document.error_at(("paths",), message))
    operations, properties = draft_workload(document, endpoints)
    enabled = [it.endpoint for it in operations if it.is_enabled]
    credentials = find_credentials(document, endpoints, enabled)
    skipped = [f"{text}; operations that need it are omitted" for text in map(str, errors)]
    mistakes = [*map(str, islice(document.find_mistakes(), MAX_WARNINGS + 1))]
    violations = [*map(str, islice(document.find_violations(), MAX_WARNINGS + 1))]
    for warnings in (skipped, mistakes, violations):
        distinct = list(dict.fromkeys(warnings))
        for warning in distinct[:MAX_WARNINGS]:
            echo(f"warning: {warning}", err=True)
        if len(distinct) > MAX_WARNINGS:
            echo("warning: the document has more errors, which are not shown", err=True)
    title = str(as_mapping(document.data.get("info")).get("title") or "My API")
    counts = (
        f"{pluralize(len(enabled), 'operation')} and "
        f"{sum(it.is_enabled for it in properties)} create-then-read "
        f"{'property' if sum(it.is_enabled for it in properties) == 1 else 'properties'}"
    )
    if disabled := len(operations) - len(enabled):
        counts += f", with {pluralize(disabled, 'more operation')} in comments"
    return format_api_plan(path, command, title, operations, properties, credentials), counts
