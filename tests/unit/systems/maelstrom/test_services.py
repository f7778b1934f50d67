"""Maelstrom's services keep what they promise, and no more."""

from __future__ import annotations

from random import Random
from typing import Any

from tests.support.seeds import Seeds
from weaklink.systems.maelstrom.services import services


def asked(service: Any, f: str, source: str = "n0", **fields: Any) -> Any:
    """A value, a code of an error, or None for a plain yes."""
    answer = service.answer(source, {"type": f, "key": "x", **fields})
    return answer["code"] if answer["type"] == "error" else answer.get("value")


def test_lin_kv_answers_with_the_codes_of_maelstrom() -> None:
    store = services(Random(0))["lin-kv"]
    assert asked(store, "read") == 20
    assert asked(store, "cas", **{"from": 1, "to": 2}) == 20
    assert asked(store, "cas", **{"from": 1, "to": 2, "create_if_not_exists": True}) is None
    assert asked(store, "cas", **{"from": 1, "to": 3}) == 22
    assert asked(store, "cas", **{"from": 2, "to": [3]}) is None
    assert asked(store, "read") == [3]
    assert asked(store, "read", key=["x"]) == 20
    assert asked(store, "write") == 12
    assert asked(store, "delete") == 10


def test_seq_kv_is_old_to_others_and_never_goes_back(seeds: Seeds) -> None:
    first = []  # what another sees first
    for seed in seeds(10):
        store = services(Random(seed))["seq-kv"]
        for value in range(20):
            asked(store, "write", value=value)
            assert asked(store, "read") == value
        seen = [asked(store, "read", "n1") for _ in range(100)]
        seen = [-1 if value == 20 else value for value in seen]  # before the first write
        assert seen == sorted(seen)
        assert seen[-1] == 19
        first.append(seen[0])
    assert min(first) < 19


def test_seq_kv_changes_the_newest_state() -> None:
    store = services(Random(0))["seq-kv"]
    for value in range(50):
        key = {"from": value - 1, "to": value, "create_if_not_exists": True}
        answers = [asked(store, "cas", f"n{value}", **key) for _ in range(100)]
        assert answers.count(None) == 1  # 22 where the state that it met was older, or newer


def test_lww_kv_forgets_a_write_that_came_first_elsewhere(seeds: Seeds) -> None:
    met = []  # how many values are met until all have heard of the last
    for seed in seeds(10):
        store = services(Random(seed))["lww-kv"]
        for value in range(30):
            asked(store, "write", value=value)
        met.append(len({asked(store, "read") for _ in range(300)}))
        assert len({asked(store, "read") for _ in range(100)}) == 1
    assert max(met) > 1


def test_lin_tso_counts() -> None:
    oracle = services(Random(0))["lin-tso"]
    assert [oracle.answer("n0", {"type": "ts"})["ts"] for _ in range(3)] == [0, 1, 2]
