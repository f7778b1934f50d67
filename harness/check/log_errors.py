"""Collect the errors that the nodes of a finished run have logged."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from weaklink.harness.base.error_reports import find_error_reports
from weaklink.harness.base.errors import UserError, truncate_middle
from weaklink.harness.base.text import sanitize_line
from weaklink.harness.history.history import History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.results.logged_errors import LoggedError, merge_logged_errors
from weaklink.harness.results.node_logs import (
    NODE_LOG_FILE,
    find_line_time,
    list_nodes_with_logs,
    read_log_text,
)
from weaklink.nemesis.recorded.episodes import find_episode_at, find_episodes

MAX_HEADLINE_CHARS = 200
MAX_KINDS = 100  # Messages that quote a client's data may all differ. The latest kinds are kept.


def find_logged_errors(run_dir: Path, history: History) -> tuple[LoggedError, ...]:
    """Return the groups of errors in a run's logs, in the order of their first occurrence.

    The logs must have been redacted. One that cannot be read is skipped.
    """
    errors: list[LoggedError] = []
    for node in list_nodes_with_logs(run_dir):
        with suppress(UserError):
            errors += merge_logged_errors(_read_errors(run_dir, node, history))
    groups = merge_logged_errors(sorted(errors, key=lambda error: error.time_ns))
    visits = find_episodes(history)
    located = []
    for group in groups[-MAX_KINDS:]:
        visit = find_episode_at(visits, group.time_ns)
        located.append(replace(group, visit=visit.label if visit else "", run=run_dir.name))
    return tuple(located)


def _read_errors(run_dir: Path, node: NodeId, history: History) -> Iterator[LoggedError]:
    log, samples = read_log_text(run_dir, node)
    for report in find_error_reports(log):
        time = find_line_time(samples, report.line_number)
        if time > history.end_time:
            return  # The nodes are being stopped, and lose each other.
        headline = truncate_middle(sanitize_line(report.headline), MAX_HEADLINE_CHARS)
        place = f"{node}/{NODE_LOG_FILE}:{report.line_number}"
        yield LoggedError(headline, 1, (node,), time, place)
