"""The root command, `weaklink`. Its subcommands are defined in `cli.definitions`."""

from __future__ import annotations

import click

from weaklink.harness.base.extensions import ExtensionPoint
from weaklink.harness.base.plugins import LazyRegistry
from weaklink.harness.cli.definitions.shared import CONTEXT_SETTINGS
from weaklink.harness.cli.global_options import (
    completion_option,
    quiet_option,
    verbose_option,
    version_option,
)
from weaklink.harness.cli.help_format import SectionedGroup

# help_format.py says where each command appears in `--help`.
COMMANDS = ExtensionPoint[click.Command](
    "COMMANDS",
    {
        "accept": "weaklink.harness.cli.definitions.searching:accept",
        "chaos": "weaklink.harness.cli.definitions.searching:chaos",
        "check": "weaklink.harness.cli.definitions.inspecting:check",
        "docs": "weaklink.harness.cli.definitions.setting_up:docs",
        "doctor": "weaklink.harness.cli.definitions.setting_up:doctor",
        "export": "weaklink.harness.cli.definitions.inspecting:export",
        "fuzz": "weaklink.harness.cli.definitions.searching:fuzz",
        "github": "weaklink.harness.cli.definitions.inspecting:github",
        "list": "weaklink.harness.cli.definitions.inspecting:list_command",
        "maelstrom": "weaklink.harness.cli.definitions.maelstrom:maelstrom_app",
        "merge": "weaklink.harness.cli.definitions.inspecting:merge",
        "pack": "weaklink.harness.cli.definitions.running:pack",
        "replay": "weaklink.harness.cli.definitions.running:replay",
        "report": "weaklink.harness.cli.definitions.inspecting:report",
        "run": "weaklink.harness.cli.definitions.running:run",
        "schema": "weaklink.harness.cli.definitions.setting_up:schema",
        "shell": "weaklink.harness.cli.definitions.running:shell",
        "shrink": "weaklink.harness.cli.definitions.searching:shrink",
        "validate": "weaklink.harness.cli.definitions.setting_up:validate",
        "verify": "weaklink.harness.cli.definitions.searching:verify",
    },
)
# The commands to which an optional package adds options, with `extend_command`.
EXTENDED_COMMANDS = ExtensionPoint[click.Command]("EXTENDED_COMMANDS")


@click.group(
    "weaklink",
    commands=LazyRegistry({**COMMANDS.import_paths, **EXTENDED_COMMANDS.import_paths}),
    cls=SectionedGroup,
    epilog="Run `weaklink COMMAND --help` for a command's options and examples.",
    context_settings=CONTEXT_SETTINGS,
)
@version_option
@completion_option
@quiet_option
@verbose_option
def app() -> None:
    """Test distributed systems: inject faults, record a history, and check it for anomalies.

    \b
    Start here:
      weaklink list             See the named test plans.
      weaklink run demo-craq    Run one, and check its history.
      weaklink report --open    Open the report, with a graph of each anomaly.
      weaklink docs             Get a copy of the manual and its examples.
    """  # noqa: D301 (Click does not wrap a paragraph that follows a backspace.)
