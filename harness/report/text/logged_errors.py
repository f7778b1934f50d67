"""Put the errors in the nodes' logs into words, for the terminal and every report."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.durations import format_time
from weaklink.harness.base.text import join_truncated, pluralize, sanitize_line
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeTable
from weaklink.harness.results.logged_errors import LoggedError, omit_kinds

MAX_SHOWN_KINDS = 3
# Faults cause these in a correct system too, so they are listed last.
_CONNECTION_ERROR = re.compile(
    r"broken ?pipe|connection ?(?:reset|refused|aborted)|ConnectException|socket|time(?:d ?)?out"
    r"|\bE(?:PIPE|CONN\w+)\b",
    re.IGNORECASE,
)


def describe_errors_before(finding: EpisodeFinding, runs_dir: Path | None = None) -> list[str]:
    """Return the lines about what was logged before a finding, first in its own visit.

    The paths of the logs begin with `runs_dir`, or else are relative to the finding's run.
    """
    errors = sorted(finding.logged_errors, key=lambda error: error.visit != finding.visit)
    return _describe_errors(errors, finding.run, runs_dir)


def describe_other_errors(
    errors: Sequence[LoggedError],
    table: EpisodeTable,
    run_dir: Path | None,
    runs_dir: Path | None = None,
) -> list[str]:
    """Return the lines about the errors that no finding shows, for the report of a run.

    The paths of the logs begin with `runs_dir`, or else are relative to `run_dir`.
    """
    shown = (error for finding in table.findings for error in finding.logged_errors)
    run = run_dir.resolve().name if run_dir else ""
    return _describe_errors(omit_kinds(errors, shown), run, runs_dir)


def _describe_errors(errors: Sequence[LoggedError], run: str, runs_dir: Path | None) -> list[str]:
    ranked = sorted(errors, key=lambda error: bool(_CONNECTION_ERROR.search(error.headline)))
    lines = []
    for error in ranked[:MAX_SHOWN_KINDS]:
        place = _locate(error, run, runs_dir)
        lines += [sanitize_line(error.headline), f"  {sanitize_line(place)}"]
    if omitted := ranked[MAX_SHOWN_KINDS:]:
        lines.append(f"and {pluralize(len(omitted), 'other kind')} of error")
    return lines


def _locate(error: LoggedError, run: str, runs_dir: Path | None) -> str:
    """Return a phrase such as "3 times on n1, n2, first in pause n1 (n1/node.log:17)"."""
    nodes = join_truncated(error.nodes)
    count = f"once on {nodes}," if error.count == 1 else f"{error.count:,} times on {nodes}, first"
    moment = f"in {error.visit}" if error.visit else f"at {format_time(error.time_ns)}"
    if runs_dir:
        place = str(runs_dir / (error.run or run) / error.place)
    elif run in (error.run, ""):
        place = error.place
    else:
        place = f"../{error.run}/{error.place}"
    return f"{count} {moment} ({place})"
