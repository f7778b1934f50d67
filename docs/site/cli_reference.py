"""Generate the reference of commands and options from the Typer application."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from typer.main import get_command

from docs.site.markdown import format_table
from weaklink.harness.cli.global_options import add_verbosity_options, remove_completion_installer
from weaklink.harness.cli.help_format import COMMAND_SECTIONS
from weaklink.harness.cli.main import app

_GLOBAL_OPTIONS_NOTE = "These options precede the command's name. `-q` and `-v` may also follow it."


def format_cli_reference() -> str:
    """Return Markdown that describes every command, in the order of `weaklink --help`."""
    root: Any = get_command(app)
    remove_completion_installer(root)
    blocks = []
    for title, names in COMMAND_SECTIONS.items():
        blocks.append(f"## {title}")
        for name in names:
            blocks += _format_command(f"weaklink {name}", root.commands[name])
    add_verbosity_options(root)  # Last, so that they are not repeated for every command.
    blocks += ["## Global options", _GLOBAL_OPTIONS_NOTE, _format_parameters(root)]
    return "\n\n".join(blocks)


def _format_command(path: str, command: Any) -> Iterator[str]:
    yield f"### {path}"
    yield command.help
    if hasattr(command, "commands"):
        for name, subcommand in command.commands.items():
            yield from _format_command(f"{path} {name}", subcommand)
        return
    yield f"```\n{' '.join([path, *command.collect_usage_pieces(None)])}\n```"
    yield _format_parameters(command)
    yield "Examples:"
    yield "\n".join(["```sh", *command.examples, "```"])


def _format_parameters(command: Any) -> str:
    rows = [
        (_format_name(param), _format_default(param), param.help or "")
        for param in command.params
        if not param.hidden
    ]
    return format_table(("Argument or option", "Default", "Description"), rows)


def _format_name(param: Any) -> str:
    if param.param_type_name == "argument":
        return f"`{param.metavar}`"
    flags = ", ".join([*param.opts, *param.secondary_opts])
    return f"`{flags} {param.metavar}`" if param.metavar else f"`{flags}`"


def _format_default(param: Any) -> str:
    if param.required:
        return "required"
    is_switch = param.param_type_name == "option" and (param.is_flag or param.count)
    return "" if is_switch or param.default in (None, "") else f"`{param.default}`"
