"""Draft a starter plan from a Compose file or a command, and write it."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct

from weaklink.apps.scaffold.plan_text import BLANK, format_template
from weaklink.harness.base.errors import UserError


class StarterPlan(Struct, frozen=True):
    """A plan that has not been written yet.

    Attributes:
        text: The YAML.
        description: What it contains, such as "a template".
        notes: The guesses that the user should review.
    """

    text: str
    description: str
    notes: Sequence[str] = ()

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


def draft_command_plan(command: Sequence[str], path: str) -> StarterPlan:
    """Draft a plan for a server.

    Args:
        command: The command that starts the server. May be empty.
        path: The plan's path, as its comments show it.
    """
    return StarterPlan(format_template(path, command), "a template")
