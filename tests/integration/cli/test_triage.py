"""Triage of five seeded bugs over three sessions.

One bug is fixed after the first session, and another is introduced in the third. Only the code
changes; the plans and the system's name stay the same.
"""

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
from weaklink.harness.results.triage import load_triage

SYSTEM_TEMPLATE = """
from weaklink import plugin
from bench.bugs.craq import VARIANTS
from weaklink.harness.base.options import convert_options
from weaklink.systems.craq.system import Craq, CraqOptions


@plugin
def store(nodes, **options):
    built = Craq(nodes, convert_options(CraqOptions, options))
    for bug in {bugs!r}:
        built = VARIANTS[bug].apply(built)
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
COMMON_SETTINGS = "time_limit: 5s\nconcurrency: 10\nrate: 100\n"
BUGS = {  # Each with a part of its signature.
    "abort-forgotten": "craq-uncommitted-entry-exposed",
    "two-configs-one-epoch": "craq-layout-conflict",
    "bound-ignored": "craq-serving-without-lease",
    "ack-skips": "craq-invalid-entry",
    "move-forgets-requests": "craq-migration-mismatch",
}
ONGOING_BUGS = list(BUGS)[:3]
FIXED_BUG = "ack-skips"
LATE_BUG = "move-forgets-requests"
BUGS_PER_SESSION = ([*ONGOING_BUGS, FIXED_BUG], ONGOING_BUGS, [*ONGOING_BUGS, LATE_BUG])


def write_project(directory: Path, bugs: Collection[str]) -> None:
    (directory / "shop.py").write_text(SYSTEM_TEMPLATE.format(bugs=bugs))
    (directory / "plans").mkdir(exist_ok=True)
    for name, plan in PLANS.items():
        (directory / f"plans/{name}.yaml").write_text(plan + COMMON_SETTINGS)


@pytest.mark.real
@pytest.mark.nightly
def test_triage_page_classifies_bugs_as_new_ongoing_or_resolved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    real_render = report.write_report
    request.getfixturevalue("in_process_runs")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    # A fake clock and fixed seeds give the same runs on every machine.
    clock_ticks = count()
    seeds = count(0, 1000)
    clock = SimpleNamespace(monotonic=lambda: next(clock_ticks) / 40)
    monkeypatch.setattr("weaklink.harness.search.campaign.time", clock)
    monkeypatch.setattr("secrets.randbelow", lambda _: next(seeds))
    # The shrinker uses the real clock, so its result would depend on the machine's speed.
    monkeypatch.setattr("weaklink.harness.search.time_budget.SHRINK_TIME_FRACTION", -1)
    # The last session is longer, so that enough runs pass to resolve the fixed bug.
    for bugs, max_time in zip(BUGS_PER_SESSION, ("2s", "2s", "3500ms"), strict=True):
        write_project(tmp_path, bugs)
        try:
            assert main(["chaos", "plans", "--max-time", max_time]) == 1
        finally:
            sys.modules.pop("shop", None)

    # Render only one failure group, because each takes seconds.
    monkeypatch.setattr(report, "write_report", real_render)
    assert main(["report", str(load_triage(Path("results")).groups[0].run_dir)]) == 0
    groups = load_triage(Path("results")).groups
    assert len(groups) == len(BUGS), [group.signature for group in groups]
    assert not [group for group in groups for bug in BUGS if bug in group.signature]
    group_by_bug = {
        bug: next(group for group in groups if BUGS[bug] in group.signature) for bug in BUGS
    }
    assert {
        bug: [mark.state for mark in group.statuses] for bug, group in group_by_bug.items()
    } == {
        **{bug: ["new", "ongoing", "ongoing"] for bug in ONGOING_BUGS},
        FIXED_BUG: ["new", "not seen", "resolved"],
        LATE_BUG: ["", "", "new"],
    }
    page = Path("results/index.html").read_text()
    assert "<h1>Failures: 1 new, 3 ongoing, 1 resolved</h1>" in page
    assert group_by_bug[LATE_BUG].plot.name == "rule.png"
    for path in (
        group_by_bug[LATE_BUG].report,
        group_by_bug[LATE_BUG].failure_report,
    ):
        assert path and f'"{quote(str(path.relative_to("results")))}"' in page
    sections = dict(re.findall(r'<section id="([\w-]+)"(.*?)</section>', page, re.DOTALL))
    # The page shows no signatures, so each failure is identified by the link to its run.
    links = {
        bug: quote(str(group.run_dir.relative_to("results"))) for bug, group in group_by_bug.items()
    }
    assert {
        state: [bug for bug in BUGS if links[bug] in section] for state, section in sections.items()
    } == {
        "new": [LATE_BUG],
        "ongoing": ONGOING_BUGS,
        "resolved": [FIXED_BUG],
    }
