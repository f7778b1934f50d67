"""Click classes that group the commands in `--help` and print each command's examples."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

import click

from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.cli.old_names import explain_old_name

YAML_SUFFIXES = (".yaml", ".yml")
# Section title -> command names, in the order of `weaklink --help`.
COMMAND_SECTIONS = {
    "Run": ("run", "demo", "replay", "shell", "maelstrom"),
    "Search": ("sweep", "accept", "fuzz", "chaos", "shrink"),
    "Inspect": ("check", "report", "merge", "github", "list"),
    "Set up": ("init", "validate", "schema", "doctor"),
}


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
        if explanation := explain_old_name(name, self.commands):
            raise click.UsageError(explanation, ctx)
        if suggestion := find_suggestion(name, self.commands):
            raise click.UsageError(f"No such command {name!r}: {suggestion.question}", ctx)
        raise click.UsageError(f"No such command {name!r}.", ctx)

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Write the list of subcommands in `--help`, grouped into titled sections."""
        sections = COMMAND_SECTIONS if ctx.parent is None else {"Commands": tuple(self.commands)}
        width = max(map(len, self.commands))
        for title, names in sections.items():
            with formatter.section(title):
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


class CommandWithProgram(CommandWithExamples):
    """Ends its options at the first argument, which starts a program's command line.

    If that argument is a YAML file instead of a program, options may also follow it.
    """

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Parse the command line in the way that its first argument calls for."""
        ctx.allow_interspersed_args = False
        ctx.ignore_unknown_options = True
        values, _, _ = self.make_parser(ctx).parse_args(list(args))
        words = values.get(self.arguments[0].name)
        if isinstance(words, tuple) and words and words[0].endswith(YAML_SUFFIXES):
            ctx.allow_interspersed_args = True
            ctx.ignore_unknown_options = False
        return super().parse_args(ctx, args)


def _get_summary(command: Any) -> str:
    return " ".join(command.help.partition("\n\n")[0].split())
