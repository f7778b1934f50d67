"""A plan becomes smaller as long as it shows what it did."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from pathlib import Path

import pytest
from msgspec.structs import replace

from weaklink.harness.build import load_plan
from weaklink.harness.cli import main
from weaklink.harness.clock import SECOND, duration
from weaklink.harness.commands import shrink as command
from weaklink.harness.commands.load import find
from weaklink.harness.history import History
from weaklink.harness.outcome import wrongs
from weaklink.harness.plan.model import Named, Plan
from weaklink.harness.run import run_plan
from weaklink.harness.shrink import explicit, shrunk
from weaklink.harness.store import load_run

FAULTS = [
    {"fault": "partition", "targets": ["one", "one-way", "majorities-ring"], "interval": "1s"},
    {"fault": "kill", "targets": "leader", "interval": "2s"},
    {"fault": "packet", "links": [["n1", "n2"]], "loss": 0.5, "interval": "2s"},
    {"fault": "packet", "targets": "n3", "delay": "5ms", "interval": "3s"},
]


def ran(plan: Plan, folder: Path) -> History:
    outcome = run_plan(plan, results=folder, started=datetime.now(UTC), keep="history")
    assert outcome.folder is not None
    return load_run(outcome.folder).history


def happened(history: History) -> list[tuple[str, str, int]]:
    """Which faults took hold, on whom, and when they were asked for, in whole ms."""
    asked: dict[str, int] = {}
    told = []
    for op in history.ops:
        if op.process == "nemesis" and "state" not in op.value:
            asked[op.value["package"]] = op.time // 1_000_000
        elif op.process == "nemesis" and op.value["state"] == "installed":
            name = op.value.get("package") or op.value["fault"]
            told.append((op.value["fault"], op.value["shape"], asked[name]))
    return sorted(told, key=lambda one: one[2])


def test_clients_see_the_same_again(tmp_path: Path) -> None:
    """What one run in a hundred shows would not be there otherwise."""
    plan = load_plan(
        {
            "system": "raft",
            "workload": "register",
            "nemesis": FAULTS,
            "time_limit": "9s",
            "rate": 50,
        }
    )
    first = ran(plan, tmp_path)
    faults = explicit(plan, first)
    assert len(faults) == len(happened(first)) > 6
    assert {"hears"} & {word for _, shape, _ in happened(first) for word in shape.split()}
    again = ran(replace(plan, nemesis=faults), tmp_path)
    seen = [
        [op for op in history.ops if isinstance(op.process, int) and op.time < 9 * SECOND]
        for history in (first, again)
    ]
    assert happened(again) == happened(first)
    facts = [[(op.time, op.process, op.type, op.value) for op in ops] for ops in seen]
    assert facts[0] == facts[1] and len(facts[0]) > 500


def test_what_is_not_needed_goes() -> None:
    """Shown by whatever kills n2, with two clients at least."""

    def shows(plan: Plan) -> Plan | None:
        kills = [f for f in plan.nemesis if f.name == "kill" and f.options["targets"] == ["n2"]]
        is_reached = bool(kills) and duration(kills[0].options["at"]) < plan.time_limit
        return plan if is_reached and plan.concurrency >= 2 and plan.nodes >= 2 else None

    def fault(name: str, at: int, node: str) -> Named:
        return Named(name, {"targets": [node], "at": f"{at}s", "for": "2s"})

    faults = [fault("kill", 3, "n1"), fault("pause", 5, "n2"), fault("kill", 8, "n2")]
    plan = Plan(
        "x",
        Named("raft", {"bug": "b", "snapshot_every": 5}),
        Named("register", {"keys": 8, "read_share": 0.9, "read_mode": "any"}),
        nemesis=(*faults, fault("kill", 11, "n3")),
        time_limit=20 * SECOND,
        nodes=5,
        options={"latency": "1ms"},
    )
    small = shrunk(plan, History([]), shows, shows, lambda: True)
    assert small.nemesis == (Named("kill", {"targets": ["n2"], "at": "1s", "for": "2s"}),)
    assert (small.concurrency, small.nodes, small.options) == (2, 2, {})
    assert small.workload.options == {"keys": 1, "read_mode": "any"}
    assert small.system == plan.system  # the promise may rest on its options
    assert small.time_limit < 2 * SECOND


def test_a_run_that_hangs_shows_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(command, "run_plan", lambda *_, **__: time.sleep(600))
    tries = command._Tries("", {}, 0, time.monotonic() + 600, longest=0.1, most_ops=1 << 30)
    assert tries(load_plan({"system": "toy", "workload": "register"})) is None


def test_a_run_with_more_operations_than_the_first_is_no_gain() -> None:
    plan = load_plan(find("toy-split-brain")[0], ["time_limit=10s", "expect={}"])
    first = run_plan(plan, results=None, started=datetime.now(UTC))
    wrong, end = wrongs(first.results)[0], time.monotonic() + 600
    for most in (first.ops, first.ops - 1):
        tries = command._Tries(wrong, {}, 0, end, longest=600, most_ops=most)
        assert tries.shows(plan) == (most == first.ops)


def test_a_shrunk_run_fails_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["run", "toy-split-brain", "--time-limit", "10s"]) == 0  # which expects it
    assert main(["shrink", "latest", "--budget", "2s"]) == 0
    said = capsys.readouterr().out
    assert ": making its plan smaller for 2 s" in said and "DOES NOT fail" not in said
    (path,) = tmp_path.glob("results/toy-split-brain/*/shrunk.yaml")
    assert main(["run", str(path)]) == 0
    assert main(["run", "toy-split-brain", "--set", "nemesis=[]", "--time-limit", "5s"]) == 1
    assert main(["shrink", "latest"]) == 254
    assert "no check of this run is invalid" in capsys.readouterr().err
