"""The state table for string values agrees with the `kv-append` model."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink import KvAppendModel
from weaklink.checker.base.op_queries import MalformedHistoryError
from weaklink.checker.linearizability.decide.search.native.table_kernels import MERGED_STATE
from weaklink.checker.linearizability.decide.search.native.tables import (
    build_state_table,
    build_string_table,
)
from weaklink.checker.linearizability.decide.search.state_table import ILLEGAL
from weaklink.checker.linearizability.encode.encode import encode_history
from weaklink.checker.models.base import BLIND, OBSERVER, UNKNOWN, OpClass
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op

FRAGMENTS = ("a", "b", "ab", "ba", "aab", "")


def random_string(rng: random.Random) -> str:
    return "".join(rng.choice(FRAGMENTS) for _ in range(rng.randrange(4)))


def random_op_class(rng: random.Random) -> OpClass:
    f = rng.choice(("get", "get", "put", "append", "append", "append", "cas", "refused", "delete"))
    seen = rng.choice((UNKNOWN, None, 5, random_string(rng), random_string(rng)))
    if f == "get":
        return f, None, seen
    if f in ("cas", "refused"):
        return f, (random_string(rng), random_string(rng)), seen if f == "refused" else None
    return f, rng.choice(FRAGMENTS) if f == "append" else random_string(rng), None


@pytest.mark.slow
def test_table_agrees_with_model_on_random_sequences(seeds: Seeds) -> None:
    model = KvAppendModel()
    legal = merged_count = 0
    for seed in seeds(500):
        rng = random.Random(f"texts/{seed}")
        classes = list(dict.fromkeys(random_op_class(rng) for _ in range(rng.randrange(1, 12))))
        states = build_string_table(classes, 10_000)
        assert states is not None
        for _ in range(6):
            text: Any = model.initial()
            state = 0
            for _ in range(8):
                c = rng.randrange(len(classes))
                f, value, result = classes[c]
                after = model.step(text, f, value, result)
                assert (after is None) == (states.next[state, c] == ILLEGAL)
                if after is not None:
                    text = after
                    state = int(states.next[state, c])
                    legal += 1
                    if state == MERGED_STATE:
                        merged_count += 1
    assert legal > 13 * seeds.case_count
    assert merged_count > 1.3 * seeds.case_count


def test_op_kinds_and_target_states_hold_in_every_state(seeds: Seeds) -> None:
    for seed in seeds(500):
        rng = random.Random(f"kinds/{seed}")
        classes = list(dict.fromkeys(random_op_class(rng) for _ in range(rng.randrange(1, 12))))
        states = build_string_table(classes, 10_000)
        assert states is not None
        for c in range(len(classes)):
            after = states.next[:, c]
            if states.kinds[c] == OBSERVER:
                assert all(n in (ILLEGAL, state) for state, n in enumerate(after))
            if states.kinds[c] == BLIND:
                assert set(after) == {states.target_states[c]}
            elif states.target_states[c] != ILLEGAL:
                assert set(after) <= {ILLEGAL, states.target_states[c]}


def test_distinct_strings_have_distinct_states() -> None:
    strings = [
        "",
        "\0",
        "\0\1",
        "é",
        "e",
        "\ud800",
        "\ud801",
        "a" * 300,
        "a" * 301,
        "b" + "a" * 300,
    ]
    gets: list[OpClass] = [("get", None, text) for text in strings]
    states = build_string_table([*gets, *[("put", text, None) for text in strings]], 10_000)
    assert states is not None
    for i, state in enumerate(states.target_states[len(strings) :]):
        legal = [c for c in range(len(strings)) if states.next[state, c] != ILLEGAL]
        assert legal == [i]


def test_no_table_if_strings_use_every_separator() -> None:
    control_chars = "".join(map(chr, range(32)))
    assert build_string_table([("get", None, control_chars)], 10_000) is None
    assert build_string_table([("get", None, control_chars[1:])], 10_000) is not None


def test_no_table_if_it_would_exceed_size_limit() -> None:
    classes: list[OpClass] = [("append", "ab", None), ("get", None, "ab" * 100)]
    assert build_string_table(classes, 150) is None
    assert build_string_table(classes, 300) is not None


def single_op_history(f: str, value: Any, /, **completion_fields: Any) -> History:
    done = {"type": OK, "value": value, **completion_fields}
    return History([Op(0, 0, 0, INVOKE, f, value), Op(1, 1, 0, f=f, **done)])


CAS_MISMATCH = {"type": FAIL, "error": "precondition-failed"}


@pytest.mark.parametrize(
    "history",
    [
        single_op_history("get", None, value=["", "a"]),
        single_op_history("get", None, value=5),
        single_op_history("cas", ["b", "a"], **CAS_MISMATCH, observed=["", "a"]),
        single_op_history("cas", [None, "a"], **CAS_MISMATCH),
        single_op_history("cas", [None, "a"], **CAS_MISMATCH, observed=None),
        single_op_history("cas", ["", "a"], **CAS_MISMATCH, observed=None),
        single_op_history("cas", [5, "a"], **CAS_MISMATCH),
    ],
    ids=lambda history: repr(history.ops[1].value),
)
def test_table_agrees_with_model_on_non_string_values(history: History) -> None:
    """A two-element list is stored in two columns.

    None means the empty string as an observed value, but not as the expected value of a CAS.
    """
    (ops,) = encode_history(history, KvAppendModel(), "key").ops_by_key
    states = build_state_table(KvAppendModel(), ops)
    assert states is not None
    (op_class,) = ops.classes
    assert (states.next[0, 0] == ILLEGAL) == (KvAppendModel().step("", *op_class) is None)


@pytest.mark.parametrize("f", ["put", "append"])
def test_list_of_two_strings_is_rejected(f: str) -> None:
    with pytest.raises(MalformedHistoryError, match=f"{f} must consist of strings"):
        encode_history(single_op_history(f, ["a", "b"]), KvAppendModel(), "key")
    assert encode_history(single_op_history("cas", ["a", "b"]), KvAppendModel(), "key").ops_by_key
