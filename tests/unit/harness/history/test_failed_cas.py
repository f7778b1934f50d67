"""`--failed-cas-means-mismatch` applies to a client's own name for a mismatch, and to no other."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import build_history, keyed_op
from tests.support.fakes.reference_objects import REFERENCE_OBJECTS, generate_history, make_model
from tests.support.oracles.linearizability import is_linearizable
from tests.support.seeds import Seeds
from weaklink import check
from weaklink.harness.history.history import History
from weaklink.harness.importers.import_assumptions import describe_assumptions

pytestmark = pytest.mark.usefixtures("without_success_guard")


def refuse(*failures: tuple[int, Any]) -> History:
    """Build a history of failed compare-and-sets, each `(version, error)`, at version 0."""
    return build_history(
        *(
            keyed_op(2 * i, 2 * i + 1, 0, "cas", [version, "a"], None, "fail", error=error)
            for i, (version, error) in enumerate(failures)
        )
    )


@pytest.mark.parametrize(
    ("failures", "verdict"),
    [
        ([(0, "ErrVersion")], "invalid"),
        ([(0, ["ErrVersion", "detail"]), (0, "busy")], "invalid"),
        ([(1, "ErrVersion"), (0, "not-leader")], "valid"),
        ([(1, None), (0, "ErrWrongLeader")], "valid"),
        ([(1, "bad-version"), (0, "ErrWrongLeader")], "valid"),
        ([(1, "ErrVersion"), (0, "ErrWrongLeader")], "unknown"),
        ([(1, 409), (0, {"status": 503})], "unknown"),
    ],
)
def test_option_applies_to_one_error(failures: list[tuple[int, Any]], verdict: str) -> None:
    history = refuse(*failures)
    assert check(history, "versioned-register", cas_mismatch=True).verdict == verdict
    assert check(history, "versioned-register").verdict == "valid"


def test_note_counts_the_unchecked_failures() -> None:
    (note,) = describe_assumptions(refuse((0, "ErrVersion"), (1, "ErrVersion"), (0, "busy")))
    assert note.startswith("2 compare-and-sets")
    assert "'ErrVersion'" in note
    assert "use --failed-cas-means-mismatch" in note


@pytest.mark.slow
@pytest.mark.parametrize("name", ["versioned-register", "kv-append"])
def test_renamed_mismatches_agree_with_brute_force(name: str, seeds: Seeds) -> None:
    decided_by_failures = 0
    for seed in seeds(200):
        rng = Random(seed)
        original = generate_history(rng, REFERENCE_OBJECTS[name](rng), 8)
        renamed = History(
            [
                replace(op, error="ErrMismatch")
                if op.error in ("bad-version", "precondition-failed")
                else op
                for op in original
            ]
        )
        is_valid = is_linearizable(make_model(name), original)
        result = check(renamed, name, cas_mismatch=True, explain=False)
        assert result.verdict == ("valid" if is_valid else "invalid")
        if is_linearizable(make_model(name), renamed) != is_valid:
            decided_by_failures += 1
    assert decided_by_failures > 0
