"""A user-defined fault takes its own options next to the schedule."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

from tests.support.fakes.fault_cluster import World, run
from tests.support.options import option_errors
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import Options
from weaklink.harness.contracts.nemesis import Kill, Start, View
from weaklink.nemesis.custom import build_custom_package


class VictimOptions(Options):
    victim: str = "n1"


def kill_with_keywords(view: View, rng: Random, victim: str = "n1") -> list[Kill]:
    return [Kill(victim)]


def kill_with_struct(view: View, rng: Random, options: VictimOptions) -> list[Kill]:
    return [Kill(options.victim)]


def build(act: Any, **entry: Any) -> Any:
    return build_custom_package(act, entry, Random(0), SECOND, "mine")


@pytest.mark.parametrize("act", [kill_with_keywords, kill_with_struct])
def test_fault_receives_its_own_options(act: Any) -> None:
    world = World()
    run(world, [build(act, victim="n2", at="1s", duration="1s")], 5 * SECOND)
    assert world.acts == [Kill("n2"), Start("n2")]


@pytest.mark.parametrize("act", [kill_with_keywords, kill_with_struct])
def test_unknown_option_and_invalid_schedule_are_rejected(act: Any) -> None:
    assert option_errors(build, act, victm="n2") == [("victm", "unknown-key")]
    assert option_errors(build, act, duration="1s") == [("duration", "missing-key")]
