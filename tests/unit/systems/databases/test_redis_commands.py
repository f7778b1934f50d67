"""Which of Redis's commands are generated, in which form, and how their differences are named."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from weaklink.harness.history.history import Call
from weaklink.harness.history.op import ok
from weaklink.harness.interfaces.same_state import CaseRequest
from weaklink.systems.databases.redis.command_docs import CommandGrammar, select_commands
from weaklink.systems.databases.redis.command_generator import CommandGenerator
from weaklink.systems.databases.redis.dialect import EXPIRY_MARGIN_MS, RedisDialect

KEY = ["name", "key", "type", "key"]
WORD = ["name", "id", "type", "string"]


def select(
    flags: str = "write", categories: str = "@write @hash", arguments: Any = (KEY, WORD)
) -> list[CommandGrammar]:
    """Return what remains of a server that has only the command `x|put`."""
    info = ["x|put", -2, flags.split(), 1, 1, 1, categories.split(), [], [], []]
    doc = ["x|put", ["group", "hash", "arguments", arguments]]
    container = ["x", -2, [], 0, 0, 0, ["@slow"], [], [], [info]]
    return select_commands([container], ["x", ["group", "hash", "subcommands", doc]])


def test_command_that_only_touches_its_keys_is_generated() -> None:
    assert [command.name for command in select()] == ["X PUT"]


@pytest.mark.parametrize(
    "description",
    [
        {"flags": "write admin"},
        {"flags": "write module"},
        {"flags": "write some-new-flag"},
        {"categories": "@write @keyspace @dangerous"},
        {"categories": "@write @scripting"},
        {"categories": "@write @some-new-category"},
        {"categories": ""},
        {"flags": "readonly", "categories": "@read @slow"},
        {"arguments": [WORD]},
        {"arguments": [KEY, ["name", "id", "type", "some-new-type"]]},
        {
            "arguments": [
                KEY,
                ["name", "b", "type", "block", "arguments", [["name", "host", *WORD[2:]]]],
            ]
        },
        {"arguments": [KEY, ["name", "filename", "type", "string"]]},
    ],
    ids=str,
)
def test_any_other_command_is_left_out(description: dict[str, Any]) -> None:
    assert select(**description) == []


def test_generator_learns_which_values_an_argument_takes() -> None:
    generator = CommandGenerator(select(), Random(0))
    shares = []
    for _ in range(3):
        sequences = generator.draw_sequences(30, focus=1)
        values = [command.words[3] for sequence in sequences for command in sequence]
        shares.append(sum(value in ("u8", "i5", "i64") for value in values) / len(values))
        for sequence in sequences:
            generator.learn(
                sequence,
                [1 if each.words[3] in ("u8", "i5", "i64") else "invalid" for each in sequence],
            )
    assert shares[0] < 0.1 < 0.9 < shares[-1]


@pytest.mark.parametrize(
    ("f", "value", "name"),
    [
        ("command", ["hset", "k{case}", "a", 1], "HSET"),
        ("command", ["&", "BLPOP", "k{case}", 0], "BLPOP"),
        ("command", ["EVAL", "return redis.pcall(unpack(ARGV))", "0", "DEL", "k{case}"], "DEL"),
        (
            "pipeline",
            [["MULTI"], ["XGROUP", "DESTROY", "k{case}", "g"], ["EXEC"]],
            "XGROUP DESTROY",
        ),
    ],
)
def test_cause_does_not_depend_on_how_a_command_was_sent(f: str, value: Any, name: str) -> None:
    assert RedisDialect(1).name_request(CaseRequest(f=f, value=value)) == name


def test_part_is_the_type_unless_only_a_detail_differs() -> None:
    name_part = RedisDialect(1).name_part
    entry = {"hash": {"a": "1"}, "fields expire": {"a": 5}}
    assert name_part("k", entry, None) == name_part("k", entry, {"hash": {"b": "1"}}) == "hash"
    assert name_part("k", entry, {"hash": {"a": "1"}}) == "hash: fields expire"


def test_only_what_expires_soon_is_volatile() -> None:
    exchange = RedisDialect(1).find_volatile()
    request = next(exchange)
    with pytest.raises(StopIteration) as stop:
        exchange.send(Call(request, ok(request, [["1000", "0"]])))
    is_volatile = stop.value.value
    horizon = 1_000_000 + EXPIRY_MARGIN_MS
    assert is_volatile({"string": "a", "expires": horizon})
    assert is_volatile({"hash": {}, "fields expire": {"a": horizon + 1, "b": 5}})
    assert not is_volatile({"string": "a", "expires": horizon + 1})
    assert not is_volatile({"string": "a"})
    assert not is_volatile(None)
