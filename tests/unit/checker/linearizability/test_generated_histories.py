"""Generated histories match their certificates, and the checker agrees with both."""

from __future__ import annotations

import random
from itertools import product

import pytest
from msgspec.structs import replace

from tests.support.common_plugin import NEEDS_COMPILED_KERNELS
from tests.support.generators.registers import (
    DOUBLE_CAS,
    REORDERED_READS,
    STALE_READ,
    VIOLATION_KINDS,
    WRONGLY_FAILED_CAS,
    GeneratedHistory,
    GeneratedOp,
    Shape,
    generate_register_history,
)
from tests.support.oracles.register_certificate import verify_certificate
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, LinearizabilityChecker, RegisterModel, check
from weaklink.checker.base.budget import UnlimitedBudget
from weaklink.checker.interface import Verdict
from weaklink.harness.history.op import INFO, OK


def all_shapes() -> list[Shape]:
    """Return every meaningful combination of the generator's options."""
    found = [
        Shape(300, 8, cas, values, unknown, bad, quiet, observed, keys)
        for cas, values, unknown, bad, quiet, observed, keys in product(
            (False, True),
            (None, 5),
            (0.0, 0.05),
            (None, *VIOLATION_KINDS),
            (False, True),
            (False, True),
            (1, 3),
        )
    ]
    return [
        s
        for s in found
        if not (s.quiet and (s.unknown or not s.bad))
        and (s.cas or (not s.observed and s.bad not in (WRONGLY_FAILED_CAS, DOUBLE_CAS)))
    ]


@pytest.mark.slow
def test_verdict_of_generated_history_matches_its_certificate(seeds: Seeds) -> None:
    candidates = all_shapes()
    assert len(candidates) > 100
    for seed in seeds(48):
        shape = replace(random.Random(seed).choice(candidates), seed=seed)
        generated = generate_register_history(shape)
        verify_certificate(generated)
        assert len(generated.operations) == shape.ops
        assert any(op.type == INFO for op in generated.operations) == bool(shape.unknown), shape
        result = check(generated.to_history(), CasRegisterModel, explain=False)
        assert result.verdict == (Verdict.INVALID if shape.bad else Verdict.VALID), shape


@NEEDS_COMPILED_KERNELS
def test_stale_read_among_hundreds_is_explained_by_three_operations() -> None:
    generated = generate_register_history(Shape(3_000, 200, values=5, bad=STALE_READ))
    (anomaly,) = (
        LinearizabilityChecker(RegisterModel())
        .check(generated.to_history(), UnlimitedBudget())
        .anomalies
    )
    assert anomaly.proof.verified
    # The read, the write of its value, and the next write.
    assert len(anomaly.proof.ops) == 3


def test_busy_window_has_concurrent_writes() -> None:
    for kind in VIOLATION_KINDS:
        generated = generate_register_history(Shape(1000, 20, cas=True, values=5, bad=kind))
        inside = [generated.operations[i] for i in generated.window]
        start = min(op.call for op in inside)
        end = max(op.ret for op in inside)
        others = [op for i, op in enumerate(generated.operations) if i not in generated.window]
        concurrent = [op for op in others if op.ret > start and op.call < end]
        assert sum(op.f != "read" and op.type == OK for op in concurrent) >= 5, kind


@pytest.mark.parametrize("kind", VIOLATION_KINDS)
@pytest.mark.parametrize("quiet", [False, True])
def test_certificate_is_rejected_once_wrong_response_is_corrected(kind: str, quiet: bool) -> None:
    generated = generate_register_history(Shape(300, 8, cas=True, bad=kind, quiet=quiet))
    wrong = generated.window[-1]
    right: GeneratedOp = generated.operations[wrong]
    if kind in (STALE_READ, REORDERED_READS):
        right.result = generated.operations[generated.window[1]].value
    else:
        other = generated.operations[generated.window[1]].value[1] if kind == DOUBLE_CAS else -7
        right.value = right.result = [other, right.value[1]]
    with pytest.raises(AssertionError, match="no proof of the violation"):
        verify_certificate(generated)


def test_certificate_with_wrong_order_is_rejected() -> None:
    generated = generate_register_history(Shape(300, 8, cas=True, values=5))
    for order in (
        generated.linearization[::-1],
        generated.linearization[:-1],
        [*generated.linearization, generated.linearization[0]],
    ):
        with pytest.raises(AssertionError):
            verify_certificate(replace(generated, linearization=order))
    generated.operations[generated.linearization[150]].ret = generated.operations[
        generated.linearization[150]
    ].call = 0.0
    with pytest.raises(AssertionError):
        verify_certificate(generated)


def test_generation_is_deterministic() -> None:
    shape = Shape(200, 5, cas=True, values=5, unknown=0.05, bad=STALE_READ)
    ops = generate_register_history(shape).to_ops()
    assert ops == generate_register_history(shape).to_ops()
    assert ops != generate_register_history(replace(shape, seed=2)).to_ops()
    processes = {op.process % 5 for op in ops if isinstance(op.process, int)}
    assert processes == set(range(5))


def test_unique_values_are_written_once() -> None:
    generated: GeneratedHistory = generate_register_history(
        Shape(2000, 20, cas=True, bad=DOUBLE_CAS)
    )
    new = [
        op.value[1] if op.f == "cas" else op.value for op in generated.operations if op.f != "read"
    ]
    assert len(new) == len(set(new))
