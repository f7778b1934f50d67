"""Draft a starter plan from a Compose file, an OpenAPI document or a command, and write it."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path

from msgspec import Struct

from weaklink.apps.scaffold.credentials import find_credentials
from weaklink.apps.scaffold.document import OpenApiDocument, as_mapping
from weaklink.apps.scaffold.endpoints import read_endpoints
from weaklink.apps.scaffold.plan_text import format_api_plan, format_template
from weaklink.apps.scaffold.resources import draft_workload
from weaklink.apps.scaffold.schemas import BLANK
from weaklink.harness.base.errors import UserError
from weaklink.harness.history.formatting import pluralize

MAX_WARNINGS = 3  # Of each kind.


class StarterPlan(Struct, frozen=True):
    """A plan that has not been written yet.

    Attributes:
        text: The YAML.
        description: What it contains, such as "a template".
        notes: The guesses that the user should review.
        warnings: The errors in the document from which it was drafted.
    """

    text: str
    description: str
    notes: Sequence[str] = ()
    warnings: Sequence[str] = ()

    def find_blanks(self) -> dict[int, str]:
        """Return the instructions for what the user must fill in, by line number."""
        return {
            number: line.removeprefix("# ")
            for number, line in enumerate(map(str.lstrip, self.text.splitlines()), 1)
            if line.startswith(f"# {BLANK}: ")
        }

    def write(self, output: Path) -> None:
        """Create the file. Raise UserError if it exists or cannot be written."""
        try:
            output.parent.mkdir(parents=True, exist_ok=True)
            with output.open("x", encoding="utf-8") as file:
                file.write(self.text)
        except OSError as error:
            raise UserError(f"{output}: cannot write the plan: {error.strerror}") from None


def draft_command_plan(command: Sequence[str], openapi: str | None, path: str) -> StarterPlan:
    """Draft a plan for a server.

    Args:
        command: The command that starts the server. May be empty.
        openapi: The path of the server's OpenAPI document, or None for a template.
        path: The plan's path, as its comments show it.

    Raises:
        UserError: If the document cannot be used.
    """
    if openapi is None:
        return StarterPlan(format_template(path, command), "a template")
    return _draft_api_plan(OpenApiDocument(Path(openapi)), path, command)


def is_openapi_yaml(path: Path) -> bool:
    """Return whether a readable YAML file looks like an OpenAPI document."""
    with suppress(OSError):
        return bool(re.search(rb"(?m)^[\"']?(openapi|swagger)\b", path.read_bytes()))
    return False


def _draft_api_plan(document: OpenApiDocument, path: str, command: Sequence[str]) -> StarterPlan:
    endpoints, errors = read_endpoints(document)
    if errors and not any(endpoint.method in ("post", "put") for endpoint in endpoints):
        raise errors[0]
    if not endpoints:
        message = "there is no GET, POST, PUT, PATCH or DELETE operation"
        raise next(document.find_violations(), document.error_at(("paths",), message))
    operations, properties = draft_workload(document, endpoints)
    enabled = [operation.endpoint for operation in operations if operation.is_enabled]
    credentials = find_credentials(document, endpoints, enabled)

    skipped = [f"{text}; operations that need it are omitted" for text in map(str, errors)]
    mistakes = list(map(str, islice(document.find_mistakes(), MAX_WARNINGS + 1)))
    violations = list(map(str, islice(document.find_violations(), MAX_WARNINGS + 1)))
    warnings = []
    for messages in (skipped, mistakes, violations):
        distinct = list(dict.fromkeys(messages))
        warnings += distinct[:MAX_WARNINGS]
        if len(distinct) > MAX_WARNINGS:
            warnings.append("the document has more errors, which are not shown")

    title = str(as_mapping(document.data.get("info")).get("title") or "My API")
    property_count = sum(draft.is_enabled for draft in properties)
    noun = "property" if property_count == 1 else "properties"
    counts = f"{pluralize(len(enabled), 'operation')} and {property_count} create-then-read {noun}"
    if disabled := len(operations) - len(enabled):
        counts += f", with {pluralize(disabled, 'more operation')} in comments"
    text = format_api_plan(path, command, title, operations, properties, credentials)
    return StarterPlan(text, counts, warnings=warnings)
