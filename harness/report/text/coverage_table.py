"""Build and format the table of what a run covered: a row for each episode, or for each fault."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from textwrap import shorten

from weaklink.harness.analysis.fault_traffic import (
    FaultTraffic,
    TimeSpan,
    find_main_periods,
    merge_fault_periods,
)
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.campaign_stats import FUZZ_PLAN_PREFIX
from weaklink.harness.results.run_evidence import Coverage, CoverageRow, FaultCount
from weaklink.nemesis.recorded.episodes import (
    FailoverOutcome,
    RecordedEpisode,
    ReplicaOutcome,
    find_episodes,
)
from weaklink.nemesis.recorded.intervals import FaultInterval

MAX_BRIEF_ROWS = 24
MAX_BRIEF_OPERATIONS = 5  # With more, a brief table has one column for all.
MAX_BRIEF_NODES_WIDTH = 60
_LEFT_ALIGNED = frozenset({"episode", "fault", "nodes"})
# The worst outcome of a row's episodes stands for all.
_FAILOVERS_WORST_FIRST = (FailoverOutcome.UNSERVED, FailoverOutcome.ABSENT, FailoverOutcome.SERVED)
_REPLICAS_WORST_FIRST = (ReplicaOutcome.DIFFERENT, ReplicaOutcome.BEHIND, ReplicaOutcome.EQUAL)


def tabulate_faults(
    history: History, groups: Iterable[tuple[FaultCount, Sequence[FaultInterval]]]
) -> Coverage:
    """Return the table of a run with timed faults, given each fault with its injections."""
    traffic = FaultTraffic(history)
    rows = (
        CoverageRow(
            f"{fault.fault} {fault.target}".strip(),
            fault.count,
            fault.affected,
            _count_successes(traffic, merge_fault_periods(injections)),
        )
        for fault, injections in groups
    )
    return Coverage(tuple(rows))


def tabulate_episodes(plan: Plan, history: History, faults: Sequence[FaultInterval]) -> Coverage:
    """Return the table of a run with episodes, in the order of their first visits.

    The episodes that `fuzz` draws from one scenario share a row. Their faults may wait for events
    that never occur, so a visit counts if its first fault was applied.
    """
    traffic = FaultTraffic(history)
    is_drawn = plan.name.startswith(FUZZ_PLAN_PREFIX) and not plan.thresholds.all_faults_applied
    visits_by_name: dict[str, list[RecordedEpisode]] = {}
    for episode in find_episodes(history):
        header = episode.header
        visits = visits_by_name.setdefault(header.scenario if is_drawn else header.name, [])
        outcome = episode.outcome
        if not (outcome and outcome.skipped_faults) or (is_drawn and outcome.nodes):
            visits.append(episode)

    rows = []
    for name, visits in visits_by_name.items():
        outcomes = [visit.outcome for visit in visits if visit.outcome]
        failovers = {outcome.failover for outcome in outcomes}
        replicas = {outcome.replicas for outcome in outcomes}
        periods = find_main_periods(visits, faults)
        if not periods:  # The episode has no faults.
            periods = [(visit.start, visit.outcome.healed_at) for visit in visits if visit.outcome]
        rows.append(
            CoverageRow(
                name,
                len(visits),
                tuple(dict.fromkeys(visit.place for visit in visits)),
                _count_successes(traffic, periods),
                next((worst for worst in _FAILOVERS_WORST_FIRST if worst in failovers), None),
                next((worst for worst in _REPLICAS_WORST_FIRST if worst in replicas), None),
            )
        )
    return Coverage(tuple(rows), has_episodes=True, excluded=dict(plan.excluded_episodes))


def _count_successes(traffic: FaultTraffic, periods: Sequence[TimeSpan]) -> dict[str, int]:
    counts = Counter(request.operation for request in traffic.list_successes(periods))
    return {operation: counts[operation] for operation in traffic.operations}


def list_coverage_cells(coverage: Coverage, *, brief: bool = False) -> list[list[str]]:
    """Return the table's heading and rows, or [] if it has no rows.

    A `brief` table has a bounded size.
    """
    rows = coverage.rows[:MAX_BRIEF_ROWS] if brief else coverage.rows
    if not rows:
        return []
    columns = [
        ["episode" if coverage.has_episodes else "fault", *(row.name for row in rows)],
        ["times", *(f"{row.count:,}" for row in rows)],
    ]
    if brief and len(rows[0].ok) > MAX_BRIEF_OPERATIONS:
        columns.append(["all ok", *(f"{sum(row.ok.values()):,}" for row in rows)])
    else:
        columns += [[f"{name} ok", *(f"{row.ok[name]:,}" for row in rows)] for name in rows[0].ok]
    separator = ", " if coverage.has_episodes else "; "  # A partition's description has commas.
    columns.append(["nodes", *(_describe_nodes(row, separator, brief=brief) for row in rows)])
    return [list(map(sanitize_line, cells)) for cells in zip(*columns, strict=True)]


def _describe_nodes(row: CoverageRow, separator: str, *, brief: bool) -> str:
    text = separator.join(row.nodes)
    if brief and row.count > 1:
        return shorten(text, MAX_BRIEF_NODES_WIDTH, placeholder=" ...", break_on_hyphens=False)
    return text


def is_number_column(heading: str) -> bool:
    """Return whether the column with this heading has numbers."""
    return heading not in _LEFT_ALIGNED


def format_coverage(coverage: Coverage) -> list[str]:
    """Format the brief table as aligned lines.

    >>> row = CoverageRow("kill tail", 3, ("n3",), {"read": 512, "write": 0})
    >>> for line in format_coverage(Coverage((row,))):
    ...     print(line)
    fault      times  read ok  write ok  nodes
    kill tail      3      512         0  n3
    """
    table = list_coverage_cells(coverage, brief=True)
    columns = []
    for column in zip(*table, strict=True):
        justify = str.rjust if is_number_column(column[0]) else str.ljust
        width = max(map(len, column))
        columns.append([justify(cell, width) for cell in column])
    lines = ["  ".join(cells).rstrip() for cells in zip(*columns, strict=True)]
    if len(coverage.rows) > MAX_BRIEF_ROWS:
        lines.append(f"and {len(coverage.rows) - MAX_BRIEF_ROWS:,} more in report.html")
    return lines


def describe_exclusions(coverage: Coverage) -> list[str]:
    """Return a line for each reason why episodes were left out, with their names."""
    names_by_reason: dict[str, list[str]] = {}
    for name, reason in coverage.excluded.items():
        names_by_reason.setdefault(reason, []).append(name)
    return [f"{', '.join(names)}: {reason}" for reason, names in names_by_reason.items()]
