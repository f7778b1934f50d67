"""The help lists every command, describes every option, and has examples that parse."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from bench.bugs import __main__ as bugs
from bench.papers import __main__ as papers
from weaklink.harness.cli.app import app
from weaklink.harness.cli.help_format import COMMAND_SECTIONS
from weaklink.harness.cli.main import main

pytestmark = pytest.mark.quick


def walk_commands(name: str, command: Any) -> Iterator[tuple[str, Any]]:
    if not hasattr(command, "commands"):
        yield name, command
    for child_name, child in getattr(command, "commands", {}).items():
        yield from walk_commands(f"{name} {child_name}", child)


ROOT_COMMAND: Any = app
COMMANDS = dict(walk_commands("weaklink", ROOT_COMMAND)) | {
    bugs.PROGRAM_NAME: bugs.search_bugs,
    papers.PROGRAM_NAME: papers.measure,
}


def test_every_command_is_in_one_section() -> None:
    listed = [name for names in COMMAND_SECTIONS.values() for name in names]
    assert sorted(listed) == sorted(ROOT_COMMAND.commands)


def test_summaries_are_not_truncated(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    printed = " ".join(capsys.readouterr().out.split())
    for name, command in ROOT_COMMAND.commands.items():
        assert f"{name} {command.help.splitlines()[0]}" in printed


@pytest.mark.parametrize("name", COMMANDS)
def test_every_parameter_has_help(name: str) -> None:
    assert [param.name for param in COMMANDS[name].params if not param.help] == []


@pytest.mark.parametrize("name", COMMANDS)
def test_examples_parse(name: str) -> None:
    command = COMMANDS[name]
    assert command.examples
    for example in command.examples:
        assert example.startswith(name)
        command.make_context(name, shlex.split(example.removeprefix(name).partition(" > ")[0]))
