"""Select the commands that `weaklink shell` offers for a system."""

from __future__ import annotations

from weaklink.harness.base.plugins import import_object
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.shell.command_set_interface import CommandSet
from weaklink.harness.shell.default_commands import DefaultCommandSet
from weaklink.systems import SHELL_COMMAND_SETS, get_system_traits


def select_command_set(system_name: str) -> CommandSet:
    """Return a system's own shell commands, or generic ones for the operations that it supports."""
    if system_name in SHELL_COMMAND_SETS:
        command_set: CommandSet = import_object(SHELL_COMMAND_SETS[system_name])()
        return command_set
    # Interactive use allows a longer wait.
    options = {} if is_import_path(system_name) else {"timeout": "3s"}
    accepts_any_op = get_system_traits(system_name).plan_defines_client or is_import_path(
        system_name
    )
    return DefaultCommandSet(options, allow_unknown=accepts_any_op)
