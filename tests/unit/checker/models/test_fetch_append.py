"""The model of a string store whose append returns the previous string."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.builders.histories import build_history, keyed_op
from tests.support.fakes.reference_objects import ReferenceFetchAppendRegister, generate_history
from tests.support.oracles.linearizability import is_linearizable
from tests.support.seeds import Seeds
from weaklink import UNKNOWN, Model, check


class StringStoreSpecification(Model):
    """The specification, which shares no code with the model."""

    def initial(self) -> str:
        return ""

    def interpret_failure(self, f: str, value: Any, observed: Any) -> Any:
        return "mismatch", value, observed

    def step(self, state: str, f: str, value: Any, result: Any) -> Any:
        if f in ("get", "read", "append", "mismatch") and result not in (UNKNOWN, state):
            return None
        match f:
            case "append":
                return state + value
            case "put":
                return value
            case "delete":
                return ""
            case "cas":
                return value[1] if state == value[0] else None
            case "mismatch":
                return state if state != value[0] else None
        return state


def test_verdicts_agree_with_brute_force(seeds: Seeds) -> None:
    verdicts = set()
    for seed in seeds(200):
        rng = Random(seed)
        history = generate_history(rng, ReferenceFetchAppendRegister(rng), 9)
        expected = "valid" if is_linearizable(StringStoreSpecification(), history) else "invalid"
        assert check(history, "kv-fetch-append", explain=False).verdict == expected
        verdicts.add(expected)
    assert verdicts == {"valid", "invalid"}


@pytest.mark.parametrize(("final", "verdict"), [("a.b.c.", "valid"), ("a.b.c.b.", "invalid")])
def test_other_models_point_to_this_one(final: str, verdict: str) -> None:
    history = build_history(
        keyed_op(10, 20, 0, "put", "a."),
        keyed_op(30, 60, 1, "append", "b.", "a."),
        keyed_op(40, 70, 2, "append", "c.", "a.b."),
        keyed_op(80, 90, 0, "get", None, final),
    )
    for model in ("kv-append", "kv"):
        assert "kv-fetch-append" in str(check(history, model).message)
    assert check(history, "kv-fetch-append").verdict == verdict


def test_first_append_returns_the_initial_value() -> None:
    from_empty = build_history(keyed_op(1, 2, 0, "append", "a", None))
    from_seven = build_history(keyed_op(1, 2, 0, "append", "a", "7"))
    assert check(from_empty, "kv-fetch-append").verdict == "valid"
    assert check(from_empty, "kv-fetch-append:7").verdict == "invalid"
    assert check(from_seven, "kv-fetch-append:7").verdict == "valid"
