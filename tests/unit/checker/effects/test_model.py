"""Compare the checker of effects with a model that knows which writes a fault affected."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.support.generators.effect_applications import Traffic, Verb
from tests.support.generators.effect_cases import REQUEST, GeneratedEffectCase
from tests.support.seeds import Seeds
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.checker.effects.outcomes import classify_case, needs_retry
from weaklink.checker.effects.reference import learn_reference
from weaklink.harness.contracts.effects import EffectOutcome
from weaklink.harness.contracts.scenarios import RequestProfile

REQUIRED = (
    *map(str, (*Verb, *Traffic)),
    *("random ID", "sequential ID", "ID gaps", "int", "float", "transfer"),
    *("wrong constant", "wrong form"),
    *("aborted", "skipped", "altered", "repeated", "foreign write", "faulty probe"),
    *("late in retry", "late in probe", "retry passes", "retry with a difference"),
    *(outcome for outcome in EffectOutcome if outcome is not EffectOutcome.NOT_RECOVERED),
    *("pass", "probe pass", "probe doubled", "probe lost", "probe changed", "probe not-recovered"),
)


def assert_agreement(case: GeneratedEffectCase) -> None:
    profile = RequestProfile(REQUEST, 201, learn_reference(case.samples, case.background))
    assert case.record.faulted is not None
    assert needs_retry(profile, case.record.faulted) == (case.record.retry is not None)
    differences = classify_case({REQUEST: profile}, case.record)
    expected = [(False, case.outcome), (True, case.probe_outcome)]
    assert sorted((found.is_in_probe, found.outcome) for found in differences) == [
        (is_in_probe, outcome) for is_in_probe, outcome in expected if outcome
    ]


@pytest.mark.parametrize("count", [300, pytest.param(5000, marks=NIGHT_ONLY)])
def test_checker_agrees_with_independent_model(seeds: Seeds, count: int) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds(count):
        case = GeneratedEffectCase(seed)
        assert_agreement(case)
        seen.update(case.ingredients)
        seen.update([case.outcome or "pass", f"probe {case.probe_outcome or 'pass'}"])
    assert {name: seen[name] for name in REQUIRED if seen[name] < count // 200} == {}
