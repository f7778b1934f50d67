"""The shell's commands for any system: from what it supports, and which reads are old."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec import UNSET

from weaklink.harness.base.errors import UserError
from weaklink.harness.contracts.driver import SystemSpec
from weaklink.harness.contracts.state_machine import dump_of
from weaklink.harness.history.op import Op, fail, info, invoke, ok
from weaklink.harness.runner.components import build_system
from weaklink.harness.runner.shell_dialects import shell_dialect
from weaklink.harness.shell.command_set import Dialect, Request
from weaklink.systems import DATABASES, REGISTRY, SHELLS


def spoken(name: str, **options: Any) -> Dialect:
    made = shell_dialect(name)
    made.prepare(build_system(SystemSpec(name, 3, options)))
    return made


def words(made: Dialect) -> set[str]:
    return {word for usage in made.usages for word in usage.words}


@pytest.mark.parametrize("name", sorted({*REGISTRY, *DATABASES} - {*SHELLS, "program", "services"}))
def test_system_offers_only_what_it_supports(name: str) -> None:
    options = {"bin": "./node"} if name == "maelstrom" else {}
    offered = words(spoken(name, **options))
    assert offered
    assert offered <= build_system(SystemSpec(name, 3, options)).supports


def test_program_may_have_operations_of_any_name() -> None:
    client = {"http": {"read": {"get": "/{key}"}, "touch": {"put": "/{key}"}}}
    made = spoken("program", command=["sh", "{client}"], client=client)
    assert words(made) == {"read", "touch"}
    assert made.parse(["touch", "x"]) == Request("touch", None, "x")
    assert made.parse(["touch"]) == Request("touch", None, UNSET)


@pytest.mark.parametrize(
    ("line", "request_"),
    [
        ("read x", Request("read", None, "x")),
        ("write 3 -5", Request("write", -5, 3)),
        ("write x 007", Request("write", "007", "x")),
        ("cas x null 6", Request("cas", [None, 6], "x")),
        ("add-node n2", Request("add-node", "n2")),
        (
            "txn read x; write y 5;append z a",
            Request("txn", [["r", "x", None], ["w", "y", 5], ["append", "z", "a"]]),
        ),
    ],
)
def test_line_is_an_operation(line: str, request_: Request) -> None:
    assert spoken("craq").parse(line.split()) == request_


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("write x", "write: expected write KEY VALUE (quote what has spaces)"),
        ("read", "read: expected read KEY"),
        ("increment x a", "increment: AMOUNT: expected a whole number, got 'a'"),
        ("txn", "txn: of what?; such as: txn read x; write y 5"),
        ("txn raed x", "txn: unknown part 'raed': did you mean 'read'?; such as: txn read x; wri"),
        ("txn write x", "txn: expected write KEY VALUE, got 'write x'"),
    ],
)
def test_mistake_is_one_line(line: str, error: str) -> None:
    with pytest.raises(UserError) as caught:
        spoken("craq").parse(line.split())
    assert str(caught.value).startswith(error)


class Talk:
    """Operations one after another, each with its answer in words."""

    def __init__(self) -> None:
        self.dialect = spoken("craq")

    def done(self, f: str, value: Any = None, answer: Any = None) -> str:
        asked = invoke(f, value, key="x")
        return self.dialect.answer(asked, ok(asked, answer, node="n3"))

    def lost(self, value: Any) -> str:
        asked = invoke("write", value, key="x")
        return self.dialect.answer(asked, info(asked, "timeout"))

    def read(self, value: Any) -> str:
        return self.done("read", answer=value)


def test_read_that_misses_an_acknowledged_write_is_stale() -> None:
    talk = Talk()
    assert talk.read(None) == "null"
    assert talk.done("write", 5) == "done"
    assert talk.read(5) == "5"
    assert talk.read(None) == "null   STALE: x was set to 5, and n3 does not know"
    talk.done("cas", [5, 6])
    assert "STALE: x was set to 6" in talk.read(5)


def test_read_may_find_a_write_that_nobody_knows_of_or_not() -> None:
    talk = Talk()
    talk.done("write", 5)
    assert talk.lost(6) == "no answer in time, and nobody knows whether it was done"
    assert (talk.read(5), talk.read(6)) == ("5", "6")
    assert "STALE" in talk.read(4)


def test_number_that_a_program_keeps_as_text_or_the_other_way_round_is_the_same() -> None:
    talk = Talk()
    talk.done("write", "1.50")
    assert talk.read(1.5) == "1.5"


def test_nobody_knows_what_a_key_holds_after_an_increment() -> None:
    talk = Talk()
    talk.done("write", 5)
    assert talk.done("increment", 2, 7) == "7"
    assert talk.read(7) == "7"


@pytest.mark.parametrize(
    ("done", "text"),
    [
        (lambda op: fail(op, "precondition-failed", observed=7), "not done: x is 7"),
        (lambda op: fail(op, "precondition-failed"), "not done: x has another value"),
        (lambda op: fail(op, ["unavailable", "no route"]), "unavailable (no route)"),
        (lambda op: fail(op, "busy"), "refused: busy"),
    ],
)
def test_refusal_is_said_in_words(done: Any, text: str) -> None:
    asked: Op = invoke("cas", [1, 2], key="x")
    assert spoken("craq").answer(asked, done(asked)) == text


@pytest.mark.parametrize(
    "state", [[["x", 5], ["y", "a"]], [["x", 1, 5], ["y", 2, "a"]], {"kx": "5", "ky": '"a"'}]
)
def test_what_a_node_holds_is_shown_by_the_keys_that_were_typed(state: Any) -> None:
    talk = Talk()
    for key in ("x", "y"):
        asked = invoke("write", 0, key=key)
        talk.dialect.answer(asked, ok(asked))
    assert talk.dialect.applied(dump_of([], state)) == "x=5 y=a"
