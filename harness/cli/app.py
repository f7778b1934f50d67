"""The root command, `weaklink`. Its subcommands are defined in `cli.definitions`."""

from __future__ import annotations

import click

from weaklink.harness.cli.definitions import inspecting, maelstrom, running, searching, setting_up
from weaklink.harness.cli.definitions.shared import CONTEXT_SETTINGS
from weaklink.harness.cli.global_options import (
    completion_option,
    quiet_option,
    verbose_option,
    version_option,
)
from weaklink.harness.cli.help_format import SectionedGroup

# `COMMAND_SECTIONS` in help_format.py says where each command appears in `--help`.
COMMANDS = (
    maelstrom.maelstrom_app,
    running.run,
    searching.chaos,
    searching.fuzz,
    searching.sweep,
    searching.accept,
    inspecting.check,
    inspecting.report,
    inspecting.merge,
    inspecting.github,
    setting_up.validate,
    setting_up.schema,
    searching.shrink,
    running.replay,
    setting_up.init,
    running.demo,
    running.shell,
    setting_up.doctor,
    inspecting.list_command,
)


@click.group(
    "weaklink",
    commands=COMMANDS,
    cls=SectionedGroup,
    epilog="Run `weaklink COMMAND --help` for a command's options and examples.",
    context_settings=CONTEXT_SETTINGS,
)
@version_option
@completion_option
@quiet_option
@verbose_option
def app() -> None:
    """Test distributed systems: inject faults, record a history, and check it for anomalies."""
