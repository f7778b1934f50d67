"""The commands that the client of Redis chooses, and the features that each server declares."""

from __future__ import annotations

from typing import Any

import pytest

from weaklink.harness.base.options import OptionError, OptionErrors
from weaklink.harness.history.op import Op, invoke
from weaklink.systems.databases.redis.options import RedisOperationOptions, RedisOptions
from weaklink.systems.databases.redis.requests import RedisRequest
from weaklink.systems.databases.redis.server import RedisSystem, ValkeySystem


def make_request(op: Op, *spellings: str) -> RedisRequest:
    chooser = RedisSystem(1, RedisOptions(spellings=spellings)).spellings
    return RedisRequest.from_op(op, chooser.start_operation(op))


@pytest.mark.parametrize(
    ("op", "commands"),
    [
        (invoke("read", key=1), [["GET", "k1"]]),
        (invoke("write", 5, key=1), [["SET", "k1", b"5"]]),
        (invoke("delete", key=1), [["DEL", "k1"]]),
        (invoke("add", 5, key=1), [["SADD", "s1", b"5"]]),
        (invoke("remove", 5, key=1), [["SREM", "s1", b"5"]]),
        (invoke("elements", key=1), [["SMEMBERS", "s1"]]),
        (
            invoke("txn", [["r", 1, None], ["w", 2, 5], ["append", 3, 6], ["d", 4, None]]),
            [["GET", "t1"], ["SET", "t2", b"5"], ["APPEND", "t3", b",6"], ["DEL", "t4"]],
        ),
    ],
)
def test_default_commands(op: Op, commands: list[Any]) -> None:
    assert make_request(op).commands == commands


def test_spelling_for_another_data_type_is_not_used() -> None:
    request = make_request(invoke("delete", key=12), "hash-value", "unlink")
    assert request.commands == [["HDEL", "hk1", "k12"]]


@pytest.mark.parametrize(
    ("spellings", "reply"),
    [
        (["list-value"], None),
        (["stream-value"], None),
        (["sorted-set-value"], None),
        (["mget"], []),
        (["hash-value", "hgetall"], ["k1"]),
    ],
)
def test_unexpected_reply_is_not_taken_for_an_absent_key(spellings: list[str], reply: Any) -> None:
    with pytest.raises((TypeError, ValueError)):
        make_request(invoke("read", key=1), *spellings).decode_reads([reply])


def test_duplicate_elements_reach_the_history() -> None:
    request = make_request(invoke("elements", key=1), "list-set")
    assert request.decode_reads([["2", "1", "2"]]) == [[1, 2, 2]]


@pytest.mark.parametrize(
    ("system_class", "version", "has_task"),
    [
        (RedisSystem, "7.2", False),
        (RedisSystem, "7.4", True),
        (ValkeySystem, "8.1", False),
        (ValkeySystem, "9", True),
        (RedisSystem, None, True),
    ],
)
def test_features_depend_on_the_server_and_its_version(
    system_class: type[RedisSystem], version: str | None, has_task: bool
) -> None:
    system = system_class(1, RedisOptions(version=version))
    assert ("expire-fields" in system.capabilities.maintenance_tasks) == has_task


@pytest.mark.parametrize("statement", ["SET key 'value", " "])
def test_malformed_statement_is_rejected(statement: str) -> None:
    with pytest.raises((OptionError, OptionErrors)):
        RedisSystem(1, RedisOptions(tasks={"own": (statement,)}))


def test_own_commands_replace_the_operations() -> None:
    client = RedisOperationOptions(
        redis={"read": ["GET", "{key}"], "write": ["SET", "k", "{value}"]}
    )
    system = RedisSystem(1, RedisOptions(client=client))
    assert system.supports == {"read", "write"}
    assert system.client_settings.keyless_operations == {"write"}


def test_own_command_with_unknown_placeholder_is_rejected() -> None:
    client = RedisOperationOptions(redis={"read": ["GET", "{name}"]})
    with pytest.raises((OptionError, OptionErrors)):
        RedisSystem(1, RedisOptions(client=client))
