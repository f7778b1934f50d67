"""Make a saved table of episodes safe to show. Like all saved results, it is untrusted input."""

from __future__ import annotations

import os
import re
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.interface import Verdict
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.safe_paths import relative_to_cwd
from weaklink.harness.results.episode_table import EpisodeFinding, EpisodeTable
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.repro_command import format_replay_command
from weaklink.harness.results.run_directory import RESULTS_FILE, safe_read_json

_GRAPH_PATH = re.compile(r"anomalies/[A-Za-z0-9._-]+\.svg")


class _SavedResults(Struct, frozen=True):
    episode_table: EpisodeTable = EpisodeTable()


def load_table(run_dir: Path) -> EpisodeTable:
    """Return the verified table of a saved run. It is empty if the run has no readable one."""
    return verify_table(_read_table(run_dir), run_dir)


def verify_table(table: EpisodeTable, run_dir: Path) -> EpisodeTable:
    """Return the table that was saved in `run_dir`, with only files that exist, and new commands.

    Each finding's command replays its run. A finding whose run is gone has no run, graph or
    command.
    """
    saved_name = _find_saved_name(table, run_dir)
    findings = []
    for finding in table.findings:
        if finding.run == saved_name:
            findings.append(place_finding(finding, run_dir))
        elif (other := _find_sibling(run_dir, finding.run)) and _belongs_to(other, saved_name):
            findings.append(place_finding(finding, other))
        else:
            findings.append(replace(finding, run="", graph="", command=""))
    main_run = table.main_run if _find_sibling(run_dir, table.main_run) else ""
    return replace(table, findings=tuple(findings), main_run=main_run)


def place_finding(finding: EpisodeFinding, run_dir: Path) -> EpisodeFinding:
    """Return a finding as one of the run in `run_dir`. It keeps its graph if that is there."""
    real_dir = run_dir.resolve()
    graph = real_dir / finding.graph
    has_graph = (
        _GRAPH_PATH.fullmatch(finding.graph)
        and os.path.isfile(graph)
        and os.path.realpath(graph) == str(graph)
    )
    return replace(
        finding,
        run=real_dir.name,
        graph=finding.graph if has_graph else "",
        command=format_replay_command(run_dir),
    )


def get_runs_directory(run_dir: Path) -> Path:
    """Return the directory that has a run and the other runs of its test, also through `latest`."""
    if run_dir.name == run_dir.resolve().name:
        return run_dir.parent
    return relative_to_cwd(run_dir).parent


def _read_table(run_dir: Path) -> EpisodeTable:
    try:
        return safe_read_json(run_dir / RESULTS_FILE, _SavedResults).episode_table
    except UserError:
        return EpisodeTable()


def _find_saved_name(table: EpisodeTable, run_dir: Path) -> str:
    """Return the name under which a run saved its table. A user or `merge` may have renamed it."""
    name = run_dir.resolve().name
    if name in table.runs or not table.findings:
        return name
    # The main run is the first that failed.
    return min(table.findings, key=lambda finding: finding.verdict is not Verdict.INVALID).run


def _find_sibling(run_dir: Path, name: str) -> Path | None:
    if not RUN_DIRECTORY_NAME.fullmatch(name):
        return None
    sibling = get_runs_directory(run_dir) / name
    return sibling if os.path.isdir(sibling) and not os.path.islink(sibling) else None


def _belongs_to(run_dir: Path, main_run: str) -> bool:
    """Return whether a run is part of a test. After `merge`, another job's may have its name."""
    return _read_table(run_dir).main_run == main_run
