"""The state table of a store's texts, against the model itself."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.support.seeds import Seeds
from weaklink import KvAppend
from weaklink.checker.base import jit
from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.linearizability.encode.encode import encode
from weaklink.checker.linearizability.search.native.string_states import DARK, texts
from weaklink.checker.linearizability.search.native.tables import states_of
from weaklink.checker.linearizability.search.state_table import ILLEGAL
from weaklink.checker.models.base import BLIND, OBSERVER, UNKNOWN, Head
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INVOKE, OK, Op

PARTS = ("a", "b", "ab", "ba", "aab", "")


@pytest.fixture(autouse=True, params=["never", "always"])
def speed(monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> None:
    """Each test runs with plain Python, and with machine code."""
    monkeypatch.setattr(jit, "MODE", request.param)


def some_text(rng: random.Random) -> str:
    return "".join(rng.choice(PARTS) for _ in range(rng.randrange(4)))


def some_class(rng: random.Random) -> Head:
    f = rng.choice(("get", "get", "put", "append", "append", "append", "cas", "refused", "delete"))
    seen = rng.choice((UNKNOWN, None, 5, some_text(rng), some_text(rng)))
    if f == "get":
        return f, None, seen
    if f in ("cas", "refused"):
        return f, (some_text(rng), some_text(rng)), seen if f == "refused" else None
    return f, rng.choice(PARTS) if f == "append" else some_text(rng), None


def test_every_run_is_as_legal_by_the_table_as_by_the_model(seeds: Seeds) -> None:
    model = KvAppend()
    legal = dark = 0
    for seed in seeds(500):
        rng = random.Random(f"texts/{seed}")
        classes = list(dict.fromkeys(some_class(rng) for _ in range(rng.randrange(1, 12))))
        states = texts(classes, 10_000)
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
                    text, state = after, int(states.next[state, c])
                    legal += 1
                    dark += state == DARK
    assert legal > 13 * seeds.cases
    assert dark > 1.3 * seeds.cases


def test_kinds_and_landings_hold_in_every_state_of_the_table(seeds: Seeds) -> None:
    for seed in seeds(500):
        rng = random.Random(f"kinds/{seed}")
        classes = list(dict.fromkeys(some_class(rng) for _ in range(rng.randrange(1, 12))))
        states = texts(classes, 10_000)
        assert states is not None
        for c in range(len(classes)):
            after = states.next[:, c]
            if states.kinds[c] == OBSERVER:
                assert all(n in (ILLEGAL, state) for state, n in enumerate(after))
            if states.kinds[c] == BLIND:
                assert set(after) == {states.landing[c]}
            elif states.landing[c] != ILLEGAL:
                assert set(after) <= {ILLEGAL, states.landing[c]}


def test_any_text_is_told_from_any_other() -> None:
    said = ["", "\0", "\0\1", "é", "e", "\ud800", "\ud801", "a" * 300, "a" * 301, "b" + "a" * 300]
    answers: list[Head] = [("get", None, text) for text in said]
    states = texts([*answers, *[("put", text, None) for text in said]], 10_000)
    assert states is not None
    for i, state in enumerate(states.landing[len(said) :]):
        legal = [c for c in range(len(said)) if states.next[state, c] != ILLEGAL]
        assert legal == [i]


def test_texts_with_every_mark_are_left_to_others() -> None:
    marks = "".join(map(chr, range(32)))
    assert texts([("get", None, marks)], 10_000) is None
    assert texts([("get", None, marks[1:])], 10_000) is not None


def test_a_table_that_would_be_too_big_is_none() -> None:
    classes: list[Head] = [("append", "ab", None), ("get", None, "ab" * 100)]
    assert texts(classes, 150) is None
    assert texts(classes, 300) is not None


def asked(f: str, value: Any, /, **answer: Any) -> History:
    """A history of one operation."""
    done = {"type": OK, "value": value, **answer}
    return History([Op(0, 0, 0, INVOKE, f, value), Op(1, 1, 0, f=f, **done)])


REFUSED = {"type": FAIL, "error": "precondition-failed"}


@pytest.mark.parametrize(
    "history",
    [
        asked("get", None, value=["", "a"]),
        asked("get", None, value=5),
        asked("cas", ["b", "a"], **REFUSED, observed=["", "a"]),
        asked("cas", [None, "a"], **REFUSED),
        asked("cas", [None, "a"], **REFUSED, observed=None),
        asked("cas", ["", "a"], **REFUSED, observed=None),
        asked("cas", [5, "a"], **REFUSED),
    ],
    ids=lambda history: repr(history.ops[1].value),
)
def test_what_is_no_text_is_to_the_table_what_it_is_to_the_model(history: History) -> None:
    """A list of two stands in two columns, and null for the empty text where it was seen, but not
    where it was compared with."""
    (tasks,) = encode(history, KvAppend(), "key").tasks
    states = states_of(KvAppend(), tasks)
    assert states is not None
    (head,) = tasks.classes
    assert (states.next[0, 0] == ILLEGAL) == (KvAppend().step("", *head) is None)


@pytest.mark.parametrize("f", ["put", "append"])
def test_a_list_of_two_texts_is_no_text(f: str) -> None:
    with pytest.raises(Unfit, match=f"{f} takes strings"):
        encode(asked(f, ["a", "b"]), KvAppend(), "key")
    assert encode(asked("cas", ["a", "b"]), KvAppend(), "key").tasks
