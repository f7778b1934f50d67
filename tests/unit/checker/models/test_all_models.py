"""Tests of all models, with constructed histories and those of reference objects."""

from __future__ import annotations

import pickle
import random
import re
from typing import Any

import pytest

from tests.support.builders.histories import build_history, ok_op, pending_op
from tests.support.fakes import reference_objects
from tests.support.seeds import Seeds
from weaklink import MODELS, MultiRegisterModel, check
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.encode.encode import encode_history


class NoMutationRandom(random.Random):
    """A random generator that always chooses a corruption probability of zero."""

    def choice(self, seq: Any) -> Any:
        return 0.0 if seq == (0.0, 0.15, 0.4, 0.6) else super().choice(seq)


@pytest.mark.parametrize("name", reference_objects.REFERENCE_OBJECTS)
def test_reference_object_causes_no_false_positive(name: str, seeds: Seeds) -> None:
    for seed in seeds(12):
        rng = NoMutationRandom(seed)
        history = reference_objects.generate_history(
            rng, reference_objects.REFERENCE_OBJECTS[name](rng), 25
        )
        result = check(history, reference_objects.make_model(name))
        assert result.verdict == Verdict.VALID, (seed, result.message, history.ops)


@pytest.mark.parametrize("name", reference_objects.REFERENCE_OBJECTS)
@pytest.mark.slow
def test_long_mutated_histories_get_verdict_and_explanation(name: str, seeds: Seeds) -> None:
    verdicts = set()
    for seed in seeds(6):
        rng = random.Random(seed)
        history = reference_objects.generate_history(
            rng, reference_objects.REFERENCE_OBJECTS[name](rng), 40
        )
        result = check(history, reference_objects.make_model(name))
        verdicts.add(result.verdict)
        assert result.verdict != Verdict.INVALID or (
            result.message and result.anomalies[0].proof.ops
        )
    assert verdicts == {Verdict.VALID, Verdict.INVALID}


def check_verdict(name: str, *parts: list[Any], **options: Any) -> str:
    return check(build_history(*parts), name, **options).verdict


def test_versioned_register_distinguishes_writes_of_equal_value() -> None:
    twice = [ok_op(0, 1, 0, "write", 7), ok_op(2, 3, 0, "write", 7)]
    assert check_verdict("register", *twice, ok_op(4, 5, 1, "read", 7)) == Verdict.VALID
    blind = [pending_op(0, 0, "write", 7), pending_op(2, 1, "write", 7)]
    for version, expected in ((1, Verdict.VALID), (2, Verdict.VALID), (3, Verdict.INVALID)):
        assert (
            check_verdict("versioned-register", *blind, ok_op(4, 5, 2, "read", [7, version]))
            == expected
        )


def failed_op(
    start: float, end: float, process: int, f: str, value: Any, **fields: Any
) -> list[Any]:
    return [(start, process, "invoke", f, value), (end, process, "fail", f, value, fields)]


def test_version_mismatch_constrains_only_versioned_register() -> None:
    failed_cas = failed_op(2, 3, 0, "cas", [0, 5], error="bad-version")
    assert check_verdict("versioned-register", failed_cas) == Verdict.INVALID
    assert (
        check_verdict("versioned-register", pending_op(0, 1, "write", 3), failed_cas)
        == Verdict.VALID
    )
    assert check_verdict("cas-register", ok_op(0, 1, 0, "write", 0), failed_cas) == Verdict.VALID
    seen = failed_op(2, 3, 0, "cas", [0, 5], error="bad-version", observed=2)
    assert (
        check_verdict("versioned-register", pending_op(0, 1, "write", 3), seen) == Verdict.INVALID
    )


def txn(start: float, end: float, process: int, request: Any, response: Any) -> list[Any]:
    return [(start, process, "invoke", "txn", request), (end, process, "ok", "txn", response)]


def test_fractured_read_is_detected() -> None:
    both = [["w", "x", 1], ["w", "y", 1]]
    write = txn(0, 9, 0, both, both)
    reads = [["r", "x", None], ["r", "y", None]]
    for x, y, expected in (
        (None, None, Verdict.VALID),
        (1, 1, Verdict.VALID),
        (1, None, Verdict.INVALID),
    ):
        read = txn(3, 4, 1, reads, [["r", "x", x], ["r", "y", y]])
        assert check_verdict("multi-register", write, read) == expected
        assert check_verdict("multi-kv", write, read) == expected


def test_map_values_and_keyed_operations_are_equivalent() -> None:
    write = [(0, 0, "invoke", "write", {"x": 1, "y": 2}), (1, 0, "ok", "write", None)]
    assert (
        check_verdict("multi-register", write, ok_op(2, 3, 1, "read", 2, key="y")) == Verdict.VALID
    )
    assert (
        check_verdict("multi-register", write, ok_op(2, 3, 1, "read", None, key="y"))
        == Verdict.INVALID
    )
    read = [(2, 1, "invoke", "read", None), (3, 1, "ok", "read", {"x": 1, "y": 3})]
    assert check_verdict("multi-register", write, read) == Verdict.INVALID


def test_keys_are_checked_separately_if_no_operation_spans_two() -> None:
    single = build_history(ok_op(0, 1, 0, "write", 1, key="x"), ok_op(0, 1, 1, "write", 1, key="y"))
    data = check(single, "multi-register").data
    assert (data["keys"], data["algorithms"]) == (2, {"unique values": 2})
    assert check(single, "multi-register", split=None).data["keys"] == 1
    started = MultiRegisterModel({"x": 7})
    assert (
        check(build_history(ok_op(0, 1, 0, "read", 7, key="x")), started).verdict == Verdict.VALID
    )
    assert (
        check(build_history(ok_op(0, 1, 0, "read", None, key="x")), started).verdict
        == Verdict.INVALID
    )


def test_only_its_holder_releases_an_owned_lock() -> None:
    held = [ok_op(0, 1, 0, "acquire", None)]
    assert check_verdict("owner-mutex", *held, ok_op(2, 3, 0, "release", None)) == Verdict.VALID
    assert check_verdict("owner-mutex", *held, ok_op(2, 3, 1, "release", None)) == Verdict.INVALID
    assert check_verdict("mutex", *held, ok_op(2, 3, 1, "release", None)) == Verdict.VALID
    assert check_verdict("owner-mutex", *held, ok_op(2, 3, 0, "acquire", None)) == Verdict.INVALID
    assert check_verdict("reentrant-mutex", *held, ok_op(2, 3, 0, "acquire", None)) == Verdict.VALID
    assert (
        check_verdict("reentrant-mutex:1", *held, ok_op(2, 3, 0, "acquire", None))
        == Verdict.INVALID
    )


def test_client_named_in_value_is_the_lock_holder() -> None:
    holder = {"client": "c1"}
    acquire = [(0, 0, "invoke", "acquire", None), (1, 0, "ok", "acquire", holder)]
    release = [(2, 5, "invoke", "release", holder), (3, 5, "ok", "release", holder)]
    assert check_verdict("owner-mutex", acquire, release) == Verdict.VALID


def acquire_with_token(start: float, end: float, process: int, number: Any) -> list[Any]:
    return [(start, process, "invoke", "acquire", None), (end, process, "ok", "acquire", number)]


def test_fencing_tokens_must_increase() -> None:
    release = ok_op(2, 3, 0, "release", 5)
    for name in ("fenced-lock", "leased-lock"):
        assert (
            check_verdict(
                name, acquire_with_token(0, 1, 0, 5), release, acquire_with_token(4, 5, 1, 9)
            )
            == Verdict.VALID
        )
        assert (
            check_verdict(
                name, acquire_with_token(0, 1, 0, 5), release, acquire_with_token(4, 5, 1, 5)
            )
            == Verdict.INVALID
        )
    unknown = [(0, 2, "invoke", "acquire", None)]
    assert check_verdict("fenced-lock", unknown, acquire_with_token(4, 5, 1, 1)) == Verdict.VALID


def test_expired_lease_frees_lock_and_cannot_be_released() -> None:
    both = [acquire_with_token(0, 1, 0, 1), acquire_with_token(2, 3, 1, 2)]
    late = ok_op(4, 5, 0, "release", 1)
    assert check_verdict("fenced-lock", *both) == Verdict.INVALID
    assert check_verdict("leased-lock", *both) == Verdict.VALID
    assert check_verdict("leased-lock", *both, late) == Verdict.INVALID
    assert (
        check_verdict("leased-lock", *both, failed_op(4, 5, 0, "release", 1, error="not-held"))
        == Verdict.VALID
    )


def test_semaphore_enforces_permit_count() -> None:
    two = [ok_op(0, 1, 0, "acquire", None), ok_op(2, 3, 1, "acquire", 1)]
    assert check_verdict("semaphore:2", *two) == Verdict.VALID
    assert check_verdict("semaphore", *two) == Verdict.INVALID
    assert check_verdict("semaphore:2", *two, ok_op(4, 5, 0, "release", 3)) == Verdict.INVALID


def test_increment_by_float_zero_may_round_the_counter() -> None:
    odd = 2**53 + 1  # which floating point rounds
    rows = [
        [(0, 0, "invoke", "increment", odd), (1, 0, "ok", "increment", None)],
        [(2, 0, "invoke", "increment", 0.0), (3, 0, "ok", "increment", None)],
        [(4, 0, "invoke", "increment", 0), (5, 0, "ok", "increment", None)],
    ]
    assert (
        check(build_history(*rows, ok_op(6, 7, 0, "read", odd - 1)), "counter").verdict
        == Verdict.VALID
    )
    assert (
        check(build_history(*rows, ok_op(6, 7, 0, "read", odd)), "counter").verdict
        == Verdict.INVALID
    )


@pytest.mark.parametrize("name", ["append-list", "kv"])
def test_a_map_is_not_a_list_of_its_pairs(name: str) -> None:
    rows = [ok_op(0, 1, 0, "append", ["a", 1])]
    assert check_verdict(name, *rows, ok_op(2, 3, 0, "read", [["a", 1]])) == Verdict.VALID
    assert check_verdict(name, *rows, ok_op(2, 3, 0, "read", {"a": 1})) == Verdict.INVALID
    assert check_verdict(name, ok_op(2, 3, 0, "read", {})) == Verdict.INVALID


def test_append_to_a_map_is_invalid() -> None:
    assert (
        check_verdict("kv", ok_op(0, 1, 0, "write", {}), ok_op(2, 3, 0, "append", 1))
        == Verdict.INVALID
    )


def test_duplicate_id_is_explained() -> None:
    first = [(0, 0, "invoke", "generate", None), (1, 0, "ok", "generate", "a")]
    second = [(0, 1, "invoke", "generate", None), (5, 1, "ok", "generate", "a")]
    assert check(build_history(first, second), "unique-ids").message == (
        'generate by process 1 returned "a" at 5 ms, 4 ms after generate by process 0 had '
        'returned "a"'
    )


@pytest.mark.parametrize(
    ("name", "row", "message"),
    [
        ("semaphore", ok_op(0, 1, 0, "acquire", "x"), "acquire takes a positive number of permits"),
        ("counter", ok_op(0, 1, 0, "increment", "x"), "an increment must be a number, not 'x'"),
        ("counter", ok_op(0, 1, 0, "read", "x"), "read must return a number, not 'x'"),
        (
            "fenced-lock",
            acquire_with_token(0, 1, 0, "t"),
            "an acquire must return an integer token",
        ),
        ("versioned-register", ok_op(0, 1, 0, "read", 3), r"a read must return \[value, version\]"),
        ("versioned-register", ok_op(0, 1, 0, "cas", ["x", 3]), r"a cas takes \[version, new\]"),
        ("kv-append", ok_op(0, 1, 0, "put", 3), "put must consist of strings"),
        ("multi-register", txn(0, 1, 0, [["r", "x"]], None), r"a txn takes \[\[f, key, value\]"),
        (
            "multi-register",
            txn(0, 1, 0, [["append", "x", 1]], None),
            "a txn cannot contain 'append'",
        ),
        ("multi-register", ok_op(0, 1, 0, "write", 3), "write without a key takes a map"),
        ("set", ok_op(0, 1, 0, "read", {"a": 1}), "a read of a set must return a list"),
        (
            "mutex",
            ok_op(0, 1, 0, "lock", None),
            "the model has no operation 'lock'; it supports acquire, release",
        ),
    ],
)
def test_malformed_operation_is_unknown_with_message(
    name: str, row: list[Any], message: str
) -> None:
    result = check(build_history(row), name)
    assert result.verdict == Verdict.UNKNOWN
    assert result.message is not None and re.search(message, result.message), result.message


@pytest.mark.parametrize(
    ("name", "rows", "expected"),
    [
        ("owner-mutex", [ok_op(0, 1, 7, "acquire", None)], "held by 7"),
        (
            "reentrant-mutex",
            [ok_op(0, 1, 7, "acquire", None), ok_op(2, 3, 7, "acquire", None)],
            "2 times",
        ),
        ("fenced-lock", [acquire_with_token(0, 1, 7, 4)], "held by 7, after token 4"),
        ("multi-register", [ok_op(0, 1, 7, "write", 4, key="x")], '"x" = 4'),
    ],
)
def test_states_have_readable_descriptions(name: str, rows: list[Any], expected: str) -> None:
    model = MODELS[name]()
    state = model.initial()
    for op in encode_history(
        build_history(*rows), model, None if "multi" in name else "key"
    ).ops_by_key[0]:
        state = model.step(state, op.f, op.value, op.result)
    assert expected in model.format_state(state)


def test_multi_key_states_survive_pickling() -> None:
    model = MODELS["multi-kv"]()
    state = model.step(model.initial(), "write", ("x", 1), ("x", 1))
    restored = pickle.loads(pickle.dumps(state))
    assert restored == state and hash(restored) == hash(state) and restored != model.initial()
    one, true = (model.step(state, "write", ("x", value), ("x", value)) for value in (1, True))
    assert one == state != true
