"""Measure what an acceptance covers: `python -m bench.bugs.acceptances [FIRST_BUG]...`.

For each pair of seeded bugs with the same symptom, a project searches with the first bug, and
accepts its failures. Later nights with that bug should pass, and one with the second should fail.
Each night has new seeds and another digest of the programs. The plan does not name the bug, and the
invariants are off, so Weaklink knows as little as it does about a user's server.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import click
from msgspec.structs import replace

from weaklink.harness.build.build import load_plan
from weaklink.harness.build.components import create_system
from weaklink.harness.interfaces.driver import SystemSpec
from weaklink.harness.interfaces.system import System
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import Retention
from weaklink.harness.search.accept import accept_campaign_failures
from weaklink.harness.search.accept_sampling import extend_acceptances, find_search_to_repeat
from weaklink.harness.search.accepted_file import get_acceptance_scope
from weaklink.harness.search.api import build_options, ignore_event
from weaklink.harness.search.campaign import Campaign
from weaklink.harness.search.campaign_result import CampaignResult
from weaklink.harness.search.case_source import CaseSource, PlannedRun, RunAssessment, RunBatch
from weaklink.harness.search.events import run_search


class BugPair(NamedTuple):
    """Two seeded bugs of a system that both cause stale reads in the benchmark's plan."""

    system: str
    first: str
    second: str


# These are the bugs with a bundled plan that gave a stale read with one of the seeds 1 to 3. CRAQ's
# were shuffled, and each was paired with the next, before any circumstances were recorded.
PAIRS = (
    BugPair("raft", "reads-without-round", "lease-too-long"),
    BugPair("craq", "ack-deletes-newer", "gc-early"),
    BugPair("craq", "gc-early", "ack-early"),
    BugPair("craq", "ack-early", "tail-ack-before-apply"),
    BugPair("craq", "tail-ack-before-apply", "dirty-newest"),
    BugPair("craq", "dirty-newest", "no-lease"),
    BugPair("craq", "no-lease", "ack-marks-all"),
    BugPair("craq", "ack-marks-all", "no-fence"),
    BugPair("craq", "no-fence", "head-read"),
    BugPair("craq", "head-read", "promote-keeps-dirty"),
)
SYMPTOM = 'store:create: linearizable: real-time-conflict(operation="read", outcome="ok")'

_PLAN_FILE = Path("nightly.yaml")
_BUG_FILE = Path("bug.json")
_RESULTS = Path("results")
_ACCEPT_SEED_OFFSET = 10**6
_STORE_SOURCE = """# The build of night {night}.
import weaklink
from bench.bugs.acceptances import create_current_system

@weaklink.plugin
def create(nodes):
    return create_current_system(nodes)
"""


def shift_pairs(shift: int) -> list[BugPair]:
    """Return other pairs of the same bugs. Raft has only two, which an odd `shift` swaps."""
    raft, *craq = PAIRS
    bugs = [*(pair.first for pair in craq), craq[-1].second]
    if shift % 2:
        raft = BugPair(raft.system, raft.second, raft.first)
    others = (bugs[(index + 1 + shift) % len(bugs)] for index in range(len(craq)))
    return [raft, *(pair._replace(second=bug) for pair, bug in zip(craq, others, strict=True))]


def create_current_system(nodes: int) -> System:
    """Create the system with the bug that the project in the working directory has tonight."""
    system, bug = json.loads(_BUG_FILE.read_text())
    options = {"read_mode": "lease"} if system == "raft" else {}
    return create_system(SystemSpec(system, nodes, {**options, "bug": bug}))


def _describe_plan(system: str) -> dict[str, Any]:
    targets = "leader" if system == "raft" else {"one_of": ["head", "middle", "tail"]}
    slow = {"fault": "slow", "targets": "one", "delay": "50ms"}
    return {
        "system": "store:create",
        "workload": {"name": "register", "keys": 2, "round_robin_reads": True},
        "driver_options": {"invariants": False},
        "rate": 60,
        "time_limit": "9s",
        "thresholds": {"min_ok_ops_during_faults": 0},
        "nemesis": [
            {**slow, "at": "500ms", "duration": "1500ms"},
            {"fault": "partition", "targets": targets, "at": "2500ms", "duration": "2500ms"},
            {"fault": "kill", "targets": targets, "at": "6500ms", "duration": "1s"},
        ],
    }


class _Night(CaseSource[CampaignResult]):
    """Works like `chaos`, but with a fixed number of runs, which are neither saved nor shrunk."""

    name = "chaos"
    retention = Retention.NONE

    def __init__(self, seeds: range) -> None:
        self.options = build_options((), "24h", seeds[0], 1, _RESULTS)
        self.overrides = self.options.overrides
        self.plans = [load_plan(_PLAN_FILE)]
        self._seeds = seeds

    def generate_batches(self) -> Iterator[RunBatch]:
        (plan,) = self.plans
        scope = get_acceptance_scope(plan)
        yield (
            PlannedRun(replace(plan, seed=seed), scope=scope, replays_failure=False)
            for seed in self._seeds
        )

    def assess(self, plan: Plan, result: RunResult) -> RunAssessment:
        return RunAssessment(result)

    def finish(self, campaign: CampaignResult) -> CampaignResult:
        return campaign


def _run_night(system: str, bug: str, night: int, runs: int, seed: int) -> CampaignResult:
    Path("store.py").write_text(_STORE_SOURCE.format(night=night))
    _BUG_FILE.write_text(json.dumps([system, bug]))
    first_seed = seed + 1000 * night
    source = _Night(range(first_seed, first_seed + runs))
    return run_search(Campaign(source, source.options).run(), ignore_event)


def _describe_night(result: CampaignResult) -> str:
    if result.passed:
        return f"green, with {sum(map(len, result.accepted.values()))} accepted runs"
    groups = result.triage.groups if result.triage else ()
    reasons = [
        group.explanation if group.signature == SYMPTOM else group.signature
        for group in groups
        if group.signature in result.failures
    ]
    return f"red: {'; '.join(reasons)}"


def measure_pair(
    pair: BugPair, nights: int, runs: int, seed: int, accept_time: str
) -> tuple[int, bool]:
    """Return how many nights pass with the first bug, and whether one with the second fails."""
    _PLAN_FILE.write_text(json.dumps(_describe_plan(pair.system)))
    _run_night(pair.system, pair.first, 0, runs, seed)
    update = accept_campaign_failures(_PLAN_FILE, _RESULTS, pair.first, ())
    options = build_options((), accept_time, seed + _ACCEPT_SEED_OFFSET, 1, _RESULTS)
    if search := find_search_to_repeat(update, options.max_time):
        extend_acceptances(search, str(_PLAN_FILE), options)
    click.echo(f"{pair.first}, then {pair.second}")
    click.echo(update.path.read_text() if update.added else "nothing to accept")

    green_nights = 0
    for night in range(2, nights + 2):
        result = _run_night(pair.system, pair.first, night, runs, seed)
        green_nights += result.passed
        click.echo(f"  unchanged: {_describe_night(result)}")
    result = _run_night(pair.system, pair.second, 1, runs, seed)
    click.echo(f"  replaced: {_describe_night(result)}\n")
    return green_nights, SYMPTOM in result.failures


@click.command(help=__doc__)
@click.argument("first_bugs", nargs=-1, type=click.Choice([pair.first for pair in PAIRS]))
@click.option("--nights", default=10, help="The number of nights with the first bug unchanged.")
@click.option("--runs", default=20, type=click.IntRange(1, 1000), help="The runs of each night.")
@click.option("--seed", default=1000, help="The first seed of the first night.")
@click.option("--accept-time", default="2m", help="The --max-time of `weaklink accept`.")
@click.option("--shift", default=0, help="Give each CRAQ bug the second bug of a pair further on.")
def main(
    first_bugs: tuple[str, ...], nights: int, runs: int, seed: int, accept_time: str, shift: int
) -> None:
    """Measure the selected pairs, or all of them."""
    pairs = [pair for pair in shift_pairs(shift) if pair.first in first_bugs or not first_bugs]
    outcomes = []
    with TemporaryDirectory() as directory:
        for pair in pairs:
            project = Path(directory, pair.first)
            project.mkdir()
            sys.modules.pop("store", None)
            sys.path.insert(0, str(project))
            with chdir(project):
                outcomes.append(measure_pair(pair, nights, runs, seed, accept_time))
    green_nights = sum(green for green, _ in outcomes)
    click.echo(f"unchanged bug: {green_nights} of {nights * len(pairs)} nights are green")
    click.echo(f"replaced bug: {sum(is_red for _, is_red in outcomes)} of {len(pairs)} are red")


if __name__ == "__main__":
    main()
