"""Generate the reference of commands and options from the Click application."""

from __future__ import annotations

import inspect
from collections.abc import Iterable, Iterator
from typing import Any

from docs.site.markdown import format_table
from weaklink.harness.cli.app import app
from weaklink.harness.cli.help_format import list_help_sections

_GLOBAL_OPTIONS_NOTE = "These options precede the command's name. `-q` and `-v` may also follow it."


def format_cli_reference() -> str:
    """Return Markdown that describes every command, in the order of `weaklink --help`."""
    blocks = []
    for title, names, advice in list_help_sections():
        blocks.append(f"## {title}")
        if advice:
            blocks.append(advice)
        for name in names:
            blocks += _format_command(f"weaklink {name}", app.commands[name])
    blocks += ["## Global options", _GLOBAL_OPTIONS_NOTE, _format_parameters(app.params)]
    return "\n\n".join(blocks)


def _format_command(path: str, command: Any) -> Iterator[str]:
    yield f"### {path}"
    yield inspect.cleandoc(command.help)
    if hasattr(command, "commands"):
        for name, subcommand in command.commands.items():
            yield from _format_command(f"{path} {name}", subcommand)
        return
    usage = " ".join([path, *command.collect_usage_pieces(None)])
    yield f"```\nUsage: {usage}\n```"
    # The global options, -q and -v, have no value.
    yield _format_parameters(param for param in command.params if param.expose_value)
    yield "Examples:"
    yield "\n".join(["```sh", *command.examples, "```"])


def _format_parameters(params: Iterable[Any]) -> str:
    visible = (param for param in params if not getattr(param, "hidden", False))
    rows = [(_format_name(param), _format_default(param), param.help or "") for param in visible]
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
    default = param.to_info_dict()["default"]
    return "" if is_switch or default in (None, "") else f"`{default}`"
