"""Three nights over five planted bugs: one is mended after the first night, and one is planted only
in the third. Only the code changes; the plans and the system's name stay the same."""

from __future__ import annotations

import re
import sys
from collections.abc import Collection
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from weaklink.harness import report
from weaklink.harness.cli.main import main
from weaklink.harness.store.triage import morning

pytestmark = [pytest.mark.real, pytest.mark.ci]

STORE = """
from weaklink import for_plans
from weaklink.bugs.craq import VARIANTS
from weaklink.harness.base.options import convert_options
from weaklink.systems.craq.system import Craq, CraqOptions


@for_plans
def store(nodes, **options):
    built = Craq(nodes, convert_options(CraqOptions, options))
    for bug in {bugs!r}:
        built = VARIANTS[bug].make(built)
    return built
"""
PLANS = {
    "transfers": """
system: {name: "shop:store", chains: 3, timeout: 3s}
nodes: 6
workload: {name: append, keys: 8}
""",
    "managers": """
system: "shop:store"
workload: {name: register, keys: 5}
nemesis: [{fault: partition, targets: [{m1: [n3], m2: [n1]}], at: 1s, duration: 3s}]
""",
    "moves": """
system: {name: "shop:store", chains: 2}
nodes: 6
workload: {name: register, keys: 12}
nemesis:
  - {fault: move-shards, slots: 16, interval: 300ms}
  - {fault: packet, targets: all, delay: 10ms, jitter: 10ms, at: 0s, duration: 4s}
""",
    "bounded": """
system: "shop:store"
workload: {name: kv, keys: 3, round_robin_reads: true, read_mode: bounded, bound: 500ms}
nemesis: [{fault: partition, targets: middle, at: 1s, duration: 3s}]
""",
    "lossy": """
system: "shop:store"
workload: {name: register, keys: 5}
nemesis: [{fault: packet, targets: all, loss: 0.1, at: 0s, duration: 4s}]
""",
}
EVERY_PLAN = "time_limit: 5s\nconcurrency: 10\nrate: 100\n"
BUGS = {  # Each with a part of its signature.
    "abort-forgotten": "craq-transaction-atomicity",
    "two-configs-one-epoch": "craq-layout-conflict",
    "bound-ignored": "bounded-staleness",
    "ack-skips": "craq-log-divergence",
    "move-forgets-requests": "craq-migration-mismatch",
}
STAY, MENDED, LATE = [*BUGS][:3], "ack-skips", "move-forgets-requests"
NIGHTS = ([*STAY, MENDED], STAY, [*STAY, LATE])


def write_project(folder: Path, bugs: Collection[str]) -> None:
    (folder / "shop.py").write_text(STORE.format(bugs=bugs))
    (folder / "plans").mkdir(exist_ok=True)
    for name, plan in PLANS.items():
        (folder / f"plans/{name}.yaml").write_text(plan + EVERY_PLAN)


def test_the_page_says_which_bug_is_new_which_are_still_there_and_which_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    draw = report.draw
    request.getfixturevalue("here")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    looks, seeds = count(), count(0, 1000)  # so that as many runs fit on every machine
    clock = SimpleNamespace(monotonic=lambda: next(looks) / 40)
    monkeypatch.setattr("weaklink.harness.cli.commands.fuzz.time", clock)
    monkeypatch.setattr("weaklink.harness.cli.commands.fuzz._first_seed", lambda _: next(seeds))
    for bugs in NIGHTS:
        write_project(tmp_path, bugs)
        try:
            assert main(["chaos", "plans", "--budget", "2s"]) == 1
        finally:
            sys.modules.pop("shop", None)

    monkeypatch.setattr(report, "draw", draw)  # of one cause only, since that takes seconds
    assert main(["report", str(morning(Path("results")).causes[0].folder)]) == 0
    causes = morning(Path("results")).causes
    assert len(causes) == len(BUGS), [cause.name for cause in causes]
    assert not [cause for cause in causes for bug in BUGS if bug in cause.name]
    of = {bug: next(cause for cause in causes if BUGS[bug] in cause.name) for bug in BUGS}
    assert {bug: [mark.state for mark in cause.marks] for bug, cause in of.items()} == {
        **{bug: ["new", "still there", "still there"] for bug in STAY},
        MENDED: ["new", "gone", "gone"],
        LATE: ["", "", "new"],
    }
    page = Path("results/index.html").read_text()
    assert "<h1>1 new, 3 still there, 1 gone</h1>" in page
    for path in (of[LATE].picture, of[LATE].report, of[LATE].brief):
        assert path and f'"{quote(str(path.relative_to("results")))}"' in page
    sections = dict(re.findall(r'<section id="([\w-]+)"(.*?)</section>', page, re.DOTALL))
    assert {state: [bug for bug in BUGS if BUGS[bug] in s] for state, s in sections.items()} == {
        "new": [LATE],
        "still-there": STAY,
        "gone": [MENDED],
    }
