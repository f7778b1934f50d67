"""Tests for the shell's default commands and their detection of stale reads."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET

from weaklink.harness.base.errors import UserError
from weaklink.harness.build.components import build_system
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.harness.interactive.shell.client_commands import CommandSet, ShellRequest
from weaklink.harness.interactive.shell.prompt import create_command_set
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.state_machine import make_node_state
from weaklink.systems import EXTERNAL_SYSTEMS, REGISTRY


def prepared_commands(name: str, nodes: int = 3, **options: Any) -> CommandSet:
    return create_command_set(name, build_system(SystemSpec(name, nodes, options)))


def command_names(commands: CommandSet) -> set[str]:
    return {name for usage in commands.usages for name in usage.names}


@pytest.mark.parametrize(
    "name",
    sorted({*REGISTRY, *EXTERNAL_SYSTEMS} - {"program", "services", "compose"}),
)
def test_system_offers_only_what_it_supports(name: str) -> None:
    options = {"bin": "./node"} if name == "maelstrom" else {}
    nodes = 1 if name == "mariadb" else 3
    offered = command_names(prepared_commands(name, nodes, **options))
    assert offered
    assert offered <= build_system(SystemSpec(name, nodes, options)).supports


def test_program_may_have_operations_of_any_name() -> None:
    client = {"http": {"read": {"get": "/{key}"}, "touch": {"put": "/{key}"}}}
    commands = prepared_commands("program", command=["sh", "{client}"], client=client)
    assert command_names(commands) == {"read", "touch"}
    assert commands.parse(["touch", "x"]) == ShellRequest("touch", None, "x")
    assert commands.parse(["touch"]) == ShellRequest("touch", None, UNSET)


@pytest.mark.parametrize(
    ("line", "request_"),
    [
        ("read x", ShellRequest("read", None, "x")),
        ("write 3 -5", ShellRequest("write", -5, 3)),
        ("write x 007", ShellRequest("write", "007", "x")),
        ("cas x null 6", ShellRequest("cas", [None, 6], "x")),
        ("add-node n2", ShellRequest("add-node", "n2")),
        (
            "txn read x; write y 5;append z a",
            ShellRequest("txn", [["r", "x", None], ["w", "y", 5], ["append", "z", "a"]]),
        ),
    ],
)
def test_line_is_parsed_as_an_operation(line: str, request_: ShellRequest) -> None:
    assert prepared_commands("craq").parse(line.split()) == request_


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("write x", "write: expected write KEY VALUE (quote arguments that contain spaces)"),
        ("read", "read: expected read KEY"),
        ("increment x a", "increment: AMOUNT: expected an integer, got 'a'"),
        ("txn", "txn: missing operation; example: txn read x; write y 5"),
        ("txn raed x", "txn: unknown operation 'raed': did you mean 'read'?; example: txn read x"),
        ("txn write x", "txn: expected write KEY VALUE, got 'write x'"),
    ],
)
def test_invalid_command_gives_a_one_line_error(line: str, error: str) -> None:
    with pytest.raises(UserError) as raised:
        prepared_commands("craq").parse(line.split())
    assert str(raised.value).startswith(error)


class CommandSetTester:
    """A helper that feeds sequential operations to a command set and returns its output."""

    def __init__(self) -> None:
        self.commands = prepared_commands("craq")

    def complete(self, f: str, value: Any = None, result: Any = None) -> str:
        invocation = invoke(f, value, key="x")
        return self.commands.format_response(invocation, ok(invocation, result, node="n3"))

    def time_out_write(self, value: Any) -> str:
        invocation = invoke("write", value, key="x")
        return self.commands.format_response(invocation, info(invocation, "timeout"))

    def read(self, value: Any) -> str:
        return self.complete("read", result=value)


def test_read_that_misses_an_acknowledged_write_is_stale() -> None:
    tester = CommandSetTester()
    assert tester.read(None) == "null"
    assert tester.complete("write", 5) == "done"
    assert tester.read(5) == "5"
    assert tester.read(None) == "null   STALE: x was set to 5, but n3 has not seen that write"
    tester.complete("cas", [5, 6])
    assert "STALE: x was set to 6" in tester.read(5)


def test_read_may_or_may_not_see_an_indeterminate_write() -> None:
    tester = CommandSetTester()
    tester.complete("write", 5)
    assert tester.time_out_write(6) == "timed out; the operation may or may not have taken effect"
    assert (tester.read(5), tester.read(6)) == ("5", "6")
    assert "STALE" in tester.read(4)


def test_number_and_its_string_form_are_the_same_value() -> None:
    tester = CommandSetTester()
    tester.complete("write", "1.50")
    assert tester.read(1.5) == "1.5"


def test_read_after_an_increment_is_not_marked_stale() -> None:
    tester = CommandSetTester()
    tester.complete("write", 5)
    assert tester.complete("increment", 2, 7) == "7"
    assert tester.read(7) == "7"


@pytest.mark.parametrize(
    ("complete", "text"),
    [
        (lambda op: fail(op, "precondition-failed", observed=7), "failed: x is 7"),
        (lambda op: fail(op, "precondition-failed"), "failed: x has another value"),
        (lambda op: fail(op, ["unavailable", "no route"]), "unavailable (no route)"),
        (lambda op: fail(op, "busy"), "rejected: busy"),
    ],
)
def test_failure_is_described_readably(complete: Any, text: str) -> None:
    invocation: Op = invoke("cas", [1, 2], key="x")
    assert prepared_commands("craq").format_response(invocation, complete(invocation)) == text


@pytest.mark.parametrize(
    "state", [[["x", 5], ["y", "a"]], [["x", 1, 5], ["y", 2, "a"]], {"kx": "5", "ky": '"a"'}]
)
def test_node_state_is_shown_for_the_keys_that_were_used(state: Any) -> None:
    tester = CommandSetTester()
    for key in ("x", "y"):
        invocation = invoke("write", 0, key=key)
        tester.commands.format_response(invocation, ok(invocation))
    assert tester.commands.summarize_data(make_node_state([], state)) == "x=5 y=a"
