"""Give unrelated programs failure groups of their own, although their signatures are the same.

A signature calls each of the user's programs `program`, because a rebuild may rename the file. Two
plans test the same program if they have ever run a file of the same name. If others have one
signature too, it stays with the program that showed it first, and the rest get their file's name.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from weaklink.harness.results.campaign_stats import (
    FUZZ_PLAN_PREFIX,
    FailureStats,
    RunTally,
    SavedRunSummary,
)
from weaklink.harness.results.former_signatures import PROGRAM_SUBJECT, get_subject


def separate_programs(sessions: Sequence[RunTally], runs: Sequence[SavedRunSummary]) -> set[str]:
    """Split the failures of `sessions` by program, and return the signatures that were split.

    Both arguments start with the oldest.
    """
    programs = _identify_programs(sessions)
    split = set()
    first_program: dict[str, str] = {}
    for session in sessions:
        for signature, stats in list(session.failures.items()):
            if get_subject(signature) != PROGRAM_SUBJECT:
                continue
            plans: dict[str, list[str]] = {}
            for plan in sorted(stats.plans):
                program = programs.get(_get_base_plan(plan), "")
                owner = first_program.get(signature) or program
                first_program[signature] = owner
                subject = PROGRAM_SUBJECT if program in ("", owner) else program
                plans.setdefault(subject, []).append(plan)
            if plans.keys() <= {PROGRAM_SUBJECT}:
                continue
            split.add(signature)
            del session.failures[signature]
            examples = [run for run in runs if run.signature == signature]
            for subject, names in plans.items():
                own_signature = subject + signature.removeprefix(PROGRAM_SUBJECT)
                session.failures[own_signature] = _select_plans(stats, names, examples)
                _rename_counted_failure(session, names, signature, own_signature)
    return split


def _rename_counted_failure(session: RunTally, plans: Collection[str], old: str, new: str) -> None:
    for index, row in enumerate(session.counts):
        if row.plan in plans and old in row.failures:
            failures = {new if name == old else name: each for name, each in row.failures.items()}
            session.counts[index] = replace(row, failures=failures)


def _identify_programs(sessions: Sequence[RunTally]) -> dict[str, str]:
    """Return the first file name of each plan's program."""
    first_names: dict[str, str] = {}  # By any file name, in the order of their first runs.
    by_plan: dict[str, str] = {}
    for session in sessions:
        for plan, names in session.programs.items():
            for name in sorted(names):
                first_names.setdefault(name, name)
                earlier = by_plan.setdefault(_get_base_plan(plan), name)
                joined = {first_names[name], first_names[earlier]}
                oldest = next(other for other in first_names if other in joined)
                for other, first in first_names.items():
                    if first in joined:
                        first_names[other] = oldest
    return {plan: first_names[name] for plan, name in by_plan.items()}


def _get_base_plan(plan: str) -> str:
    return plan.removeprefix(FUZZ_PLAN_PREFIX)


def _select_plans(
    stats: FailureStats, plans: Collection[str], examples: Sequence[SavedRunSummary]
) -> FailureStats:
    """Return the statistics of some plans' runs, with one of those runs as the example."""
    counts = _select_counts(stats.plans, plans)
    if counts == stats.plans:
        return stats
    own = [run for run in examples if run.plan in plans]
    example = own[-1] if own else SavedRunSummary()
    if not any(run.directory == stats.directory for run in own):
        stats = replace(
            stats, summary=example.summary, reproduce=example.reproduce, directory=example.directory
        )
    accepted = _select_counts(stats.accepted_plans, plans)
    reason = stats.accepted_reason or (example.accepted_reason if accepted == counts else "")
    return replace(
        stats,
        runs=sum(counts.values()),
        plans=counts,
        accepted_plans=accepted,
        accepted_reason=reason,
    )


def _select_counts(counts: Mapping[str, int], plans: Collection[str]) -> dict[str, int]:
    return {plan: count for plan, count in counts.items() if plan in plans}
