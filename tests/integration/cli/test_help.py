"""The help lists every command, describes every option, and has examples that parse."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from typing import Any

import pytest

from bench.bugs import __main__ as bugs
from bench.papers import __main__ as papers
from weaklink.harness.cli.app import app
from weaklink.harness.cli.help_format import list_help_sections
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
    listed = [name for section in list_help_sections() for name in section.commands]
    assert sorted(listed) == sorted(ROOT_COMMAND.commands)


def test_commands_to_start_with_parse() -> None:
    examples = re.findall(r"^ +weaklink (.+?)  ", ROOT_COMMAND.help, re.MULTILINE)
    assert examples
    for name, *arguments in map(shlex.split, examples):
        ROOT_COMMAND.commands[name].make_context(name, arguments)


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
