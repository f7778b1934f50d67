"""Maelstrom's flags as a plan."""

from __future__ import annotations

import re
import shlex
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.cli.commands import maelstrom
from weaklink.harness.cli.commands.maelstrom import Flags, command, plan_of
from weaklink.harness.cli.main import main
from weaklink.harness.plan.schema import Named
from weaklink.harness.runner.build import validate


def test_flags_become_a_plan() -> None:
    plan = plan_of(
        Flags(
            workload="broadcast",
            bin="./node",
            node_count=25,
            time_limit="20",
            rate=100,
            concurrency="2n",
            latency=100,
            nemesis="partition",
            topology="tree4",
            key_count=3,  # of no use here, as in Maelstrom
        )
    )
    assert (plan.nodes, plan.concurrency, plan.time_limit) == (25, 50, 20 * SECOND)
    assert plan.system.options["latency"] == "100ms"
    assert plan.workload.options == {"topology": "tree4"}
    assert [fault.name for fault in plan.nemesis] == ["partition"]


def exercises() -> list[str]:
    """What the page on the Gossip Glomers says to type after the program."""
    page = ROOT / "docs/how-to/glomers.md"
    return re.findall(r"^\| \d.* \| `(-w .*)` \|$", page.read_text(), re.MULTILINE)


@pytest.mark.parametrize("words", exercises())
def test_each_exercise_is_a_plan(words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[Flags] = []
    monkeypatch.setattr(maelstrom, "carry_out", lambda flags, *, json: given.append(flags))
    assert main(["maelstrom", "test", "--bin", "./node", *shlex.split(words)]) == 0
    plan = plan_of(given[0])
    assert plan.workload.name == shlex.split(words)[1]
    assert len(plan.nemesis) == words.count("partition")


@pytest.mark.parametrize(
    ("flag", "value", "said"),
    [
        ("workload", "lin-vk", "did you mean 'lin-kv'?"),
        ("nemesis", "partitoin", "did you mean 'partition'?"),
        ("concurrency", "n", "expected a number"),
        ("latency_dist", "gauss", "one of constant, exponential, uniform"),
        ("availability", "2", "1 or less"),
        ("time_limit", "soon", "not a duration"),
    ],
)
def test_wrong_flag_is_named(flag: str, value: str, said: str) -> None:
    with pytest.raises(PlanError) as error:
        plan_of(Flags(**{"bin": "./node", flag: value}))
    assert f"--{flag.replace('_', '-')}" in str(error.value)
    assert said in str(error.value)


def test_command_again_has_what_was_typed() -> None:
    typed = Flags(workload="echo", bin="./my node", log_net_send=True, args=("a", "b"))
    words = shlex.split(command(typed))[1:]
    expected = "maelstrom test --workload echo --bin|./my node|--log-net-send --seed 0 -- a b"
    assert words == [
        w for part in expected.split("|") for w in ([part] if "./" in part else part.split())
    ]


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"driver": "sim"}, "cannot be simulated"),
        ({"hosts": "namespaces"}, "run on this machine"),
        ({"nemesis": (Named("bump-clock"),)}, "bump-clock is not for 'node'"),
        ({"nemesis": (Named("packet", {"duplicate": 0.5}),)}, "must not come twice"),
        ({"nemesis": (Named("kill", {"targets": ["n5"]}),)}, "there is no node 'n5'"),
        ({"workload": Named("echo", {"keys": 3})}, "workload.keys"),
        ({"workload": Named("cas-register")}, "unknown workload 'cas-register'"),
    ],
)
def test_plan_that_asks_for_what_programs_cannot_do_is_refused(
    change: dict[str, Any], said: str
) -> None:
    plan = plan_of(Flags(workload="echo", bin="./node"))
    assert not validate(plan)
    assert said in str(validate(replace(plan, **change)))
