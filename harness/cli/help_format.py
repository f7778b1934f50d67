"""Click classes that group the commands in `--help` and print each command's examples."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

import click

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.suggestions import find_suggestion


class HelpSection(NamedTuple):
    """A section of `weaklink --help`. `advice` says when to use which of its commands."""

    title: str
    commands: tuple[str, ...]
    advice: str = ""


_SECTIONS = (
    HelpSection("Run named plans", ("list", "run", "replay", "pack", "validate", "schema", "docs")),
    HelpSection(
        "Search for bugs every night",
        ("chaos", "fuzz", "shrink", "verify", "accept", "export", "merge", "github"),
        "Use `chaos` to repeat the faults that you wrote, and `fuzz` to try others.",
    ),
    HelpSection("Check histories and graph anomalies", ("report", "check")),
    HelpSection("Test real databases and programs", ("doctor", "shell", "maelstrom")),
)


def list_help_sections() -> list[HelpSection]:
    """Return the sections of `weaklink --help`. Those of optional packages come last."""
    return [*_SECTIONS, *ExtensionPoint[HelpSection]("HELP_SECTIONS").values()]


class DescribedArgument(click.Argument):
    """A positional argument with a help text, which Click only supports from version 8.5."""

    def __init__(self, names: Sequence[str], *, help: str, **settings: Any) -> None:
        super().__init__(names, **settings)
        self.help = help


argument = partial(click.argument, cls=DescribedArgument)


class SectionedGroup(click.Group):
    """Lists commands by section, each with the whole first paragraph of its help."""

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Look up a subcommand. For an unknown one, replace Click's suggestion with Weaklink's."""
        name = args[0]
        if name in self.commands or ctx.resilient_parsing:
            return super().resolve_command(ctx, args)
        if suggestion := find_suggestion(name, self.commands):
            raise click.UsageError(f"No such command {name!r}: {suggestion.question}", ctx)
        raise click.UsageError(f"No such command {name!r}.", ctx)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the list of subcommands in `--help`, grouped into titled sections."""
        if ctx.parent is None:
            sections = list_help_sections()
        else:
            sections = [HelpSection("Commands", tuple(self.commands))]
        width = max(map(len, self.commands))
        for title, names, advice in sections:
            with formatter.section(title):
                if advice:
                    formatter.write_text(advice)
                    formatter.write_paragraph()
                formatter.write_dl(
                    [(name.ljust(width), _get_summary(self.commands[name])) for name in names]
                )

    def format_epilog(self, ctx: Any, formatter: Any) -> None:
        """Write the epilog or, for a nested group, the examples of its commands."""
        if ctx.parent is None:
            super().format_epilog(ctx, formatter)
            return
        for command in self.commands.values():
            command.format_epilog(ctx, formatter)


class CommandWithExamples(click.Command):
    """Treats each line of the epilog as an example, and prints it without wrapping."""

    @property
    def examples(self) -> list[str]:
        """The example command lines."""
        return (self.epilog or "").splitlines()

    @property
    def arguments(self) -> list[Any]:
        """The positional parameters."""
        return [param for param in self.params if param.param_type_name == "argument"]

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        """Return the parts of the usage line: "[OPTIONS]" and the name of each argument."""
        return ["[OPTIONS]", *(param.metavar for param in self.arguments)]

    def format_arguments(self, ctx: Any, formatter: Any) -> None:
        """Write nothing, because older versions of Click only call `format_options`."""

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the "Arguments" and "Options" sections of `--help`."""
        if self.arguments:
            with formatter.section("Arguments"):
                formatter.write_dl([(param.metavar, param.help) for param in self.arguments])
        options = [param for param in self.get_params(ctx) if param.param_type_name == "option"]
        with formatter.section("Options"):
            formatter.write_dl([row for param in options if (row := param.get_help_record(ctx))])

    def format_epilog(self, ctx: Any, formatter: Any) -> None:
        """Write the "Examples" section of `--help`, without wrapping its lines."""
        with formatter.section("Examples"):
            for example in self.examples:
                formatter.write(f"  {example}\n")


def _get_summary(command: Any) -> str:
    return " ".join(command.help.partition("\n\n")[0].split())
