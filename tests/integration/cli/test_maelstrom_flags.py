"""Tests of the conversion of Maelstrom's flags to a plan."""

from __future__ import annotations

import re
import shlex
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.maelstrom_plan import (
    MaelstromFlags,
    format_maelstrom_command,
    plan_from_flags,
)
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.cli.commands import maelstrom
from weaklink.harness.cli.main import main
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.plan.schema import ComponentSpec


def test_flags_become_a_plan() -> None:
    plan = plan_from_flags(
        MaelstromFlags(
            workload="broadcast",
            bin="./node",
            node_count=25,
            time_limit="20",
            rate=100,
            concurrency="2n",
            latency=100,
            nemesis="partition",
            topology="tree4",
            key_count=3,  # This workload ignores it, as in Maelstrom.
        )
    )
    assert (plan.nodes, plan.concurrency, plan.time_limit) == (25, 50, 20 * SECOND)
    assert plan.system.options["latency"] == "100ms"
    assert plan.workload == ComponentSpec("maelstrom-broadcast", {"topology": "tree4"})
    assert [fault.name for fault in plan.nemesis] == ["partition"]


def documented_exercises() -> list[str]:
    """Return the arguments of each exercise in the Gossip Glomers guide."""
    page = ROOT / "docs/maelstrom.md"
    return re.findall(r"^\| \d.* \| `(-w .*)` \|$", page.read_text(), re.MULTILINE)


@pytest.mark.parametrize("command_line", documented_exercises())
def test_each_exercise_is_a_plan(command_line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    parsed_flags: list[MaelstromFlags] = []
    monkeypatch.setattr(
        maelstrom, "run_maelstrom_test", lambda flags, *, as_json: parsed_flags.append(flags)
    )
    assert main(["maelstrom", "test", "--bin", "./node", *shlex.split(command_line)]) == 0
    plan = plan_from_flags(parsed_flags[0])
    assert plan.workload.name == "maelstrom-" + shlex.split(command_line)[1]
    assert len(plan.nemesis) == command_line.count("partition")


@pytest.mark.parametrize(
    ("flag", "value", "message"),
    [
        ("workload", "lin-vk", "did you mean 'lin-kv'?"),
        ("nemesis", "partitoin", "did you mean 'partition'?"),
        ("concurrency", "n", "expected a number"),
        ("latency_dist", "gauss", "one of constant, exponential, uniform"),
        ("availability", "2", "1 or less"),
        ("time_limit", "soon", "not a duration"),
    ],
)
def test_invalid_flag_is_named_in_the_error(flag: str, value: str, message: str) -> None:
    with pytest.raises(PlanError) as error:
        plan_from_flags(MaelstromFlags(**{"bin": "./node", flag: value}))
    assert f"--{flag.replace('_', '-')}" in str(error.value)
    assert message in str(error.value)


def test_reproduce_command_repeats_the_given_flags() -> None:
    flags = MaelstromFlags(workload="echo", bin="./my node", log_net_send=True, args=("a", "b"))
    args = shlex.split(format_maelstrom_command(flags))[1:]
    expected = "maelstrom test --workload echo --bin|./my node|--log-net-send --seed 0 -- a b"
    assert args == [
        w for part in expected.split("|") for w in ([part] if "./" in part else part.split())
    ]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"driver": DriverMode.SIM}, "cannot be simulated"),
        ({"hosts": "namespaces"}, "run only on this machine"),
        ({"nemesis": (ComponentSpec("bump-clock"),)}, "'node' does not support bump-clock"),
        ({"nemesis": (ComponentSpec("packet", {"duplicate": 0.5}),)}, "must not be duplicated"),
        ({"nemesis": (ComponentSpec("kill", {"targets": ["n5"]}),)}, "there is no node 'n5'"),
        ({"workload": ComponentSpec("maelstrom-echo", {"keys": 3})}, "workload.keys"),
        ({"workload": ComponentSpec("cas-register")}, "cannot run 'cas-register'"),
    ],
)
def test_plan_with_unsupported_feature_is_rejected(change: dict[str, Any], message: str) -> None:
    plan = plan_from_flags(MaelstromFlags(workload="echo", bin="./node"))
    assert not find_plan_errors(plan)
    assert message in str(find_plan_errors(replace(plan, **change)))
