"""Combine defects in threes, and count those that one test reports as separate findings."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import combinations, permutations
from pathlib import PurePath
from random import Random

from msgspec import Struct
from msgspec.structs import replace

from bench.ordinary_bugs.findings import ReportedFinding
from bench.ordinary_bugs.outcomes import Outcome, Verdict
from bench.ordinary_bugs.running import Run
from bench.ordinary_bugs.servers import BenchmarkError, Case, Server

DRAW_SEED = 1  # Every measurement tries the combinations in the same order.
# The second workload has all operations of the first, so it may show the first's defects too.
_NARROWER_PLAN = "plans/register.yaml"
_WIDER_PLAN = "plans/cas-register.yaml"

Execute = Callable[[Sequence[Run]], list[Outcome]]


class Triple(Struct, frozen=True):
    """Three defects of a server, by name, and the plan that tests them together."""

    server: str
    defects: tuple[str, ...]
    plan: str

    def make_single_runs(self, server: Server, seed: int) -> list[Run]:
        """Return the run of each defect alone, with this plan."""
        case_by_name = {case.name: case for case in server.cases}
        runs = []
        for case in map(case_by_name.__getitem__, self.defects):
            name = case.name
            if case.plan != self.plan:
                name += f".{PurePath(self.plan).stem}"
            runs.append(Run(server, replace(case, name=name, plan=self.plan), seed))
        return runs

    def make_combined_run(self, server: Server, seed: int) -> Run:
        """Return the run with all three defects."""
        name = "+".join(defect.partition("-")[0] for defect in self.defects)
        override = f"{server.mode_key}={','.join(self.defects)}"
        return Run(server, Case(name, True, self.plan, (override,)), seed)


class Score(Struct, frozen=True):
    """How well one test told the defects of a triple apart.

    Attributes:
        alone: The outcome of each defect on its own.
        combined: The outcome of all three.
        matches: For each defect, the finding of the combined run that stands for it, or None.
    """

    alone: tuple[Outcome, ...]
    combined: Outcome
    matches: tuple[ReportedFinding | None, ...]

    @property
    def count(self) -> int:
        """The number of defects that have a finding of their own."""
        return sum(1 for finding in self.matches if finding)


def list_candidates(server: Server) -> list[Triple]:
    """Return all triples that one plan may show, in a random order that never changes."""
    triples = []
    for cases in combinations([case for case in server.cases if case.is_broken], 3):
        plans = {case.plan for case in cases}
        if plans == {_NARROWER_PLAN, _WIDER_PLAN}:
            plans = {_WIDER_PLAN}
        if len(plans) == 1:
            triples.append(Triple(server.name, tuple(case.name for case in cases), plans.pop()))
    Random(f"{DRAW_SEED} {server.name}").shuffle(triples)
    return triples


def draw_triples(server: Server, count: int, seed: int, execute: Execute) -> list[Triple]:
    """Return the first `count` candidates whose defects are each found alone.

    Raises:
        BenchmarkError: If there are too few.
    """
    candidates = list_candidates(server)
    while len(candidates) >= count:
        drawn = candidates[:count]
        runs = [run for triple in drawn for run in triple.make_single_runs(server, seed)]
        outcomes = zip(runs, execute(runs), strict=True)
        missed = {run for run, outcome in outcomes if outcome.verdict is not Verdict.FAIL}
        if not missed:
            return drawn
        candidates = [
            triple
            for triple in candidates
            if missed.isdisjoint(triple.make_single_runs(server, seed))
        ]
    raise BenchmarkError(f"{server.name} has fewer than {count} triples of defects that are found")


def score_triples(
    triples: Sequence[Triple], servers: Sequence[Server], seed: int, execute: Execute
) -> list[Score]:
    """Run the triples, and each of their defects alone."""
    server_by_name = {server.name: server for server in servers}
    groups = []
    for triple in triples:
        server = server_by_name[triple.server]
        groups.append(
            [*triple.make_single_runs(server, seed), triple.make_combined_run(server, seed)]
        )
    execute([run for group in groups for run in group])  # All at once, so that they share the jobs.
    scores = []
    for *alone, combined in map(execute, groups):
        matches = match_findings([outcome.findings for outcome in alone], combined.findings)
        scores.append(Score(tuple(alone), combined, matches))
    return scores


def match_findings(
    alone: Sequence[Sequence[ReportedFinding]], combined: Sequence[ReportedFinding]
) -> tuple[ReportedFinding | None, ...]:
    """Give as many defects as possible a different finding of the combined run.

    A finding fits a defect if that defect `alone` had its symptom in one of its episodes.
    """
    best: tuple[ReportedFinding | None, ...] = (None,) * len(alone)
    for choice in permutations([*combined, *best], len(alone)):
        matches = tuple(
            finding if finding and any(map(finding.matches, own)) else None
            for finding, own in zip(choice, alone, strict=True)
        )
        if matches.count(None) < best.count(None):
            best = matches
    return best


def format_scores(scores: Sequence[Score]) -> str:
    """Return what each triple's test reported, which defects that covers, and the total."""
    lines = []
    for score in scores:
        combined = score.combined
        lines.append(
            f"{combined.server} {combined.case.name} ({PurePath(combined.case.plan).stem}): "
            f"{score.count} of {len(score.alone)}"
        )
        lines.append(f"  together: {_format_findings(combined)}")
        for outcome, match in zip(score.alone, score.matches, strict=True):
            status = f"reported as {match.symptom}" if match else "not reported"
            lines.append(f"  {outcome.case.name}: {status}; alone: {_format_findings(outcome)}")
    count = sum(score.count for score in scores)
    total = sum(len(score.alone) for score in scores)
    lines.append(f"\n{count} of {total} defects were separate findings in the right episodes")
    return "\n".join(lines)


def _format_findings(outcome: Outcome) -> str:
    return "; ".join(map(str, outcome.findings)) or outcome.verdict
