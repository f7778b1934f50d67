"""Click classes that group the commands in `--help` and print each command's examples."""

from __future__ import annotations

from typing import Any

from typer.core import TyperCommand, TyperGroup

# Section title -> command names, in the order of `weaklink --help`.
COMMAND_SECTIONS = {
    "Run": ("run", "demo", "replay", "shell", "maelstrom"),
    "Search": ("fuzz", "chaos", "shrink", "mutate"),
    "Inspect": ("check", "report", "github", "list"),
    "Set up": ("init", "validate", "schema", "doctor"),
}


class SectionedGroup(TyperGroup):
    """Lists commands by section, each with the whole first paragraph of its help."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        sections = COMMAND_SECTIONS if ctx.parent is None else {"Commands": tuple(self.commands)}
        width = max(map(len, self.commands))
        for title, names in sections.items():
            with formatter.section(title):
                formatter.write_dl(
                    [(name.ljust(width), _get_summary(self.commands[name])) for name in names]
                )


class CommandWithExamples(TyperCommand):
    """Treats each line of the epilog as an example, and prints it without wrapping."""

    @property
    def examples(self) -> list[str]:
        """The example command lines."""
        return (self.epilog or "").splitlines()

    def format_epilog(self, ctx: Any, formatter: Any) -> None:
        with formatter.section("Examples"):
            for example in self.examples:
                formatter.write(f"  {example}\n")


def _get_summary(command: Any) -> str:
    return " ".join(command.help.partition("\n\n")[0].split())
