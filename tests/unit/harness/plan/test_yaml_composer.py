"""The use of libyaml changes neither what a plan means nor its errors."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest
import yaml

from tests.support.seeds import Seeds
from weaklink.harness.plan.yaml_composer import compose_document

PLAN = """\
a: &x {b: [1, 'c d'], e: "f"} # g
h:
  - i: >-
      j
  - *x
k: ${L:-2}
"""
INSERTIONS = [*" \n\t\ufeff:,-?!%@`#&*|>[]{}'\"\\é.", "", ": ", "\n---\n", "\\ud800"]


def describe_node(node: Any) -> Any:
    if isinstance(node, (list, tuple)):
        return [describe_node(child) for child in node]
    if isinstance(node, yaml.ScalarNode):
        return node.tag, node.value, node.style or None, node.value and node.start_mark.line
    return node and (node.tag, node.start_mark.line, describe_node(node.value))


def describe_outcome(compose: Callable[[str], Any], text: str) -> Any:
    try:
        return describe_node(compose(text))
    except yaml.YAMLError as error:
        return str(error)
    except RecursionError:  # An alias is inside its anchor.
        return "recursive"


def damage_plan(rng: Random) -> str:
    text = PLAN
    for _ in range(rng.randint(1, 2)):
        position = rng.randrange(len(text))
        text = text[:position] + rng.choice(INSERTIONS) + text[position + rng.randrange(2) :]
    return text


@pytest.mark.slow
def test_damaged_plans_are_read_as_the_python_parser_reads_them(seeds: Seeds) -> None:
    for seed in seeds(150):
        text = damage_plan(Random(seed))
        assert describe_outcome(compose_document, text) == describe_outcome(yaml.compose, text)


def test_deep_nesting_does_not_overflow_the_c_stack() -> None:
    with pytest.raises(RecursionError):
        compose_document("- " * 400_000)


@pytest.mark.skipif(not yaml.__with_libyaml__, reason="PyYAML was built without libyaml")
def test_ordinary_plan_does_not_need_the_python_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(yaml, "SafeLoader")
    assert compose_document.__wrapped__(PLAN) is not None
