"""Translate deprecated command and option names, so that no other code knows them."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import islice
from typing import Any

# (old, new). A row applies to each command that accepts the new name and not the old one.
RENAMES = (
    ("explore", "fuzz"),
    ("doubt", "mutate"),
    ("known", "demo"),
    ("new", "init"),
    ("--allow", "--allow-anomalies"),
    ("--bound", "--max-staleness"),
    ("--bound-versions", "--max-staleness-versions"),
    ("--budget", "--max-time"),
    ("--cas-mismatch", "--failed-cas-means-mismatch"),
    ("--cluster", "--dask-scheduler"),
    ("--correct", "--control-runs"),
    ("--explore", "--fuzz"),
    ("--from-outside", "--black-box"),
    ("--initial", "--initial-value"),
    ("--junit", "--junit-xml"),
    ("--level", "--consistency-models"),
    ("--pictures", "--plot-dir"),
    ("--pictures", "--upload-images"),
    ("--results", "--results-dir"),
    ("--seeds", "--runs-per-mutation"),
    ("--split", "--partition-by"),
    ("--time-limit", "--timeout"),
    ("--unique", "--require-unique-values"),
)
MOVED_COMMANDS = {"bugs": "python -m bench.bugs", "claims": "python -m bench.papers"}
REMOVED_OPTIONS = {
    "--native": "`init --native` was removed. To translate a Compose file for the simulator by "
    "hand, see docs/how-to/compose.md#simulate-the-project",
}


def resolve_name(name: str, accepted: Collection[str]) -> str:
    """Return the current name for a deprecated command or option name.

    `accepted` has the valid names. `name` is returned unchanged if it is valid or unknown.
    """
    if name in accepted:
        return name
    return next((new for old, new in RENAMES if old == name and new in accepted), name)


def translate_arguments(root: Any, arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Replace the deprecated names in a command line for the Click command `root`.

    Option values, positional arguments and everything after `--` are left unchanged.

    Returns:
        The new arguments, and one warning for each deprecated name.

    Raises:
        UserError: If the command is no longer part of the CLI.
    """
    from weaklink.harness.base.errors import UserError  # Too slow to import for `main`.

    command = root
    remaining = iter(arguments)
    translated: list[str] = []
    replacements: dict[str, str] = {}
    for argument in remaining:
        if argument.startswith("-") and argument not in ("-", "--"):
            takes_value = _list_options(command)
            old, equals, value = argument.partition("=")
            new = replacements[old] = resolve_name(old, takes_value)
            translated.append(f"{new}{equals}{value}")
            if takes_value.get(new) and not equals:
                translated += islice(remaining, 1)
        elif argument != "--" and hasattr(command, "commands"):
            if command is root and argument in MOVED_COMMANDS:
                raise UserError(
                    f"`weaklink {argument}` has moved: run `{MOVED_COMMANDS[argument]}` "
                    "in a checkout of the Weaklink repository"
                )
            new = replacements[argument] = resolve_name(argument, command.commands)
            translated.append(new)
            if new not in command.commands:
                break
            command = command.commands[new]
        else:
            translated.append(argument)
            if argument == "--":
                break
    warnings = [
        f"warning: `{old}` is deprecated; use `{new}`"
        for old, new in replacements.items()
        if old != new
    ]
    return [*translated, *remaining], warnings


def _list_options(command: Any) -> dict[str, bool]:
    """Map each option name of a Click command to whether the option takes a value."""
    return {
        name: not param.is_flag
        for param in command.params
        if param.param_type_name == "option"
        for name in (*param.opts, *param.secondary_opts)
    }
