"""Compare the checker of effects with a model that knows which writes a fault affected."""

from __future__ import annotations

from collections import Counter

import pytest

from apps.tests.support.generators.effect_applications import Traffic, Verb
from apps.tests.support.generators.effect_cases import GeneratedEffectCase
from apps.tests.support.oracles.effect_outcomes import SecondRequest
from tests.support.seeds import Seeds
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.apps.sweep.effects.profiles import classify_with_controls, learn_profile, plan_control
from weaklink.apps.sweep.effects.records import EffectOutcome
from weaklink.apps.sweep.session_spec import CaseKind

REQUIRED = (
    *map(str, (*Verb, *Traffic, *SecondRequest)),
    *("random ID", "sequential ID", "ID gaps", "int", "float", "transfer"),
    *("wrong amount", "wrong code", "wrong note", "restart", "lost session"),
    *("aborted", "skipped", "altered", "repeated", "foreign write", "faulty probe"),
    *("late in retry", "late in probe", "retry pass", "retry partial"),
    *(f"single {outcome}" for outcome in ("pass", *EffectOutcome)),
    *(f"second request {outcome}" for outcome in ("pass", "fails", "doubled", "lost")),
    *(f"double-submit {outcome}" for outcome in ("pass", "doubled", "lost", "leftovers")),
    *(f"probe {outcome}" for outcome in ("pass", "doubled", "lost", "changed", "not-recovered")),
    *("backlog pass", "backlog lost"),
)


def assert_agreement(case: GeneratedEffectCase) -> None:
    profile = learn_profile(case.references, case.background)
    control = plan_control(profile, case.record)
    controls = [(control, case.run_control(control))] if case.record.restarted else []
    differences = classify_with_controls(profile, case.record, controls)
    expected = [(False, case.outcome), (True, case.probe_outcome)]
    assert sorted((found.is_in_probe, found.outcome) for found in differences) == [
        (is_in_probe, outcome) for is_in_probe, outcome in expected if outcome
    ]


@pytest.mark.parametrize("count", [100, pytest.param(3000, marks=NIGHT_ONLY)])
@pytest.mark.slow
def test_checker_agrees_with_independent_model(seeds: Seeds, count: int) -> None:
    seen: Counter[str] = Counter()
    for seed in seeds(count):
        case = GeneratedEffectCase(seed)
        assert_agreement(case)
        seen.update(case.ingredients)
        seen[f"{case.record.kind} {case.outcome or 'pass'}"] += 1
        seen[f"probe {case.probe_outcome or 'pass'}"] += 1
    assert {name: seen[name] for name in REQUIRED if seen[name] < count // 1000} == {}


@pytest.mark.slow
@pytest.mark.parametrize("kind", [CaseKind.DOUBLE_SUBMIT, CaseKind.BACKLOG])
def test_checker_agrees_with_the_model_on_several_requests(seeds: Seeds, kind: CaseKind) -> None:
    for seed in seeds(40):
        assert_agreement(GeneratedEffectCase(seed, kind))
