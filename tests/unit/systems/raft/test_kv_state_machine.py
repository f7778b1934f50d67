"""Tests for the key-value state machine: commands, deduplication and snapshots."""

from __future__ import annotations

from random import Random
from typing import Any

from weaklink.systems.raft.kv_state_machine import (
    Add,
    Extend,
    KvGet,
    KvResult,
    KvStateMachine,
    Put,
    Swap,
    Txn,
)
from weaklink.systems.raft.message import RaftEntry


def apply_commands(*commands: Any) -> tuple[KvStateMachine, list[KvResult]]:
    machine = KvStateMachine()
    return machine, [machine.execute(command) for command in commands]


def test_append_creates_and_extends_a_list() -> None:
    machine, results = apply_commands(Extend("k", 1), Extend("k", 2))
    assert results == [KvResult(1), KvResult(2)]
    assert machine.query(KvGet("k")) == KvResult([1, 2])


def test_increment_returns_the_new_value() -> None:
    _, results = apply_commands(Add("k", 2), Add("k", 3), Add("k", -1))
    assert results == [KvResult(2), KvResult(5), KvResult(4)]


def test_command_on_wrong_value_type_is_rejected_without_effect() -> None:
    machine, results = apply_commands(
        Put("k", "text"), Extend("k", 1), Add("k", 1), Put("t", True), Add("t", 1)
    )
    assert [value.succeeded for value in results] == [True, False, False, True, False]
    assert machine.values == {"k": "text", "t": True}


def test_transaction_reads_its_own_writes() -> None:
    machine, results = apply_commands(
        Put("w", 1),
        Txn(
            [
                ("r", "w", None),
                ("w", "w", 2),
                ("r", "w", None),
                ("append", "l", 5),
                ("r", "l", None),
            ]
        ),
    )
    assert results[1].value == [
        ["r", "w", 1],
        ["w", "w", 2],
        ["r", "w", 2],
        ["append", "l", 5],
        ["r", "l", [5]],
    ]
    assert machine.values == {"w": 2, "l": [5]}


def test_transaction_with_invalid_micro_op_has_no_effect() -> None:
    machine, results = apply_commands(Put("w", 1), Txn([("append", "l", 5), ("append", "w", 5)]))
    assert not results[1].succeeded
    assert machine.values == {"w": 1}


def test_duplicate_request_is_applied_once_with_the_same_result() -> None:
    for command in (Extend("k", 1), Add("k", 1), Txn([("append", "k", 1), ("r", "k", None)])):
        machine = KvStateMachine()
        entry: Any = RaftEntry(1, "c1", 1, command)
        first = machine.apply(entry, 5)
        second = machine.apply(entry, 6)
        assert first == second and first is not None and first.position == 5
        assert machine.values["k"] in ([1], 1)


def test_snapshot_is_complete_and_shares_no_mutable_state() -> None:
    rng = Random(1)
    machine = KvStateMachine()
    for i in range(200):
        machine.apply(RaftEntry(1, f"c{i % 3}", i, _random_command(rng, i)), i)
    chunks = machine.snapshot()
    state = machine.dump_state()
    digest = machine.digest
    for i in range(200, 300):
        machine.apply(RaftEntry(1, "c1", i, _random_command(rng, i)), i)
    restored = KvStateMachine()
    restored.restore(chunks)
    assert (restored.dump_state(), restored.digest) == (state, digest)
    assert machine.dump_state() != state
    duplicate: Any = RaftEntry(1, "c2", 197, Extend("l1", 0))
    assert restored.dedup.find("c2", 197) is not None
    assert restored.apply(duplicate, 9) == restored.dedup.find("c2", 197)
    assert restored.digest == digest


def _random_command(rng: Random, i: int) -> Any:
    key = str(rng.randrange(3))
    commands = [
        Put("r" + key, i),
        Swap("r" + key, i - 1, i),
        Extend("l" + key, i),
        Add("c" + key, i),
        Txn([("append", "l" + key, i), ("r", "l0", None)]),
    ]
    return rng.choice(commands)


def test_digest_of_a_list_does_not_depend_on_how_it_was_built() -> None:
    appended, _ = apply_commands(Extend("k", 1), Txn([("append", "k", 2), ("append", "k", 3)]))
    written, _ = apply_commands(Extend("k", 9), Txn([("w", "k", [1, 2]), ("append", "k", 3)]))
    restored = KvStateMachine()
    restored.restore(appended.snapshot())
    assert appended.digest == written.digest == restored.digest
    for other in ([1, 3, 2], [1, 2], [[1, 2], 3], [1, 2, 3.0]):
        assert apply_commands(Put("k", other))[0].digest != appended.digest
