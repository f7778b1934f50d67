"""Select the commands that `weaklink shell` offers for a system."""

from __future__ import annotations

from weaklink.harness.base.plugins import own
from weaklink.harness.contracts.system import is_own
from weaklink.harness.shell.command_set import Dialect
from weaklink.harness.shell.default_commands import Operations
from weaklink.systems import SHELLS, traits_of


def shell_dialect(system_name: str) -> Dialect:
    """Return a system's own shell commands, or generic ones for the operations that it supports."""
    if system_name in SHELLS:
        dialect: Dialect = own(SHELLS[system_name])()
        return dialect
    options = {} if is_own(system_name) else {"timeout": "3s"}  # A person can wait longer.
    any_name = traits_of(system_name).plan_defines_client or is_own(system_name)
    return Operations(options, any_name=any_name)
