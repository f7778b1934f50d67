"""How often a plan showed the failure of a saved run, which decides when it counts as fixed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from hashlib import sha256
from pathlib import Path
from typing import Literal

from msgspec import Struct

from weaklink.harness.base.text import pluralize
from weaklink.harness.plan.migration import FORMAT_VERSION, reject_newer_format
from weaklink.harness.results import campaign_stats
from weaklink.harness.results.campaign_stats import get_origin, read_run_summary
from weaklink.harness.results.circumstances import NO_EPISODE
from weaklink.harness.results.file_ownership import RUN_DIRECTORY_NAME
from weaklink.harness.results.former_signatures import as_program_signature
from weaklink.harness.results.lookup import find_results_directory
from weaklink.harness.results.run_counts import (
    Counts,
    RunCount,
    count_failures,
    format_configuration,
    select_samples,
)
from weaklink.harness.results.run_directory import (
    RESULTS_FILE,
    read_file_format,
    safe_read_bytes,
    safe_read_json,
    write_json,
)
from weaklink.harness.results.run_origin import Purpose, RunKey

RATE_FILE = "failure-rate.json"  # In the directory of a run that was shrunk.


class FailureRate(Struct, frozen=True):
    """The number of runs that `failed`, out of all `runs`."""

    failed: RunCount
    runs: RunCount

    def __post_init__(self) -> None:
        if self.failed > self.runs:
            raise ValueError("`failed` exceeds `runs`")

    def __add__(self, other: FailureRate) -> FailureRate:
        return FailureRate(self.failed + other.failed, self.runs + other.runs)

    def __str__(self) -> str:
        return f"{self.failed:,} of {pluralize(self.runs, 'run')}"


class _SavedRate(Struct, frozen=True):
    format_version: int
    signature: str
    plan: Literal["plan.yaml", "shrunk.yaml"]
    plan_sha256: str
    rate: FailureRate


def save_measured_rate(plan_file: Path, signature: str, rate: FailureRate) -> None:
    """Record how often the plan of a run, or its shrunk plan, failed with new seeds."""
    document = {
        "format_version": FORMAT_VERSION,
        "signature": signature,
        "plan": plan_file.name,
        "plan_sha256": _hash_file(plan_file),
        "rate": rate,
    }
    write_json(plan_file.with_name(RATE_FILE), document)


def load_measured_rate(run_dir: Path, signature: str) -> tuple[Path, FailureRate] | None:
    """Return the plan file that was measured for a run's failure, and its rate.

    Return None if no plan has shown the failure, or if the file has been edited since.

    Raises:
        UserError: If the record is damaged, or a newer version saved it.
    """
    path = run_dir / RATE_FILE
    if not path.exists():
        return None
    reject_newer_format(path, read_file_format(path))
    saved = safe_read_json(path, _SavedRate)
    plan_file = run_dir / saved.plan
    is_unchanged = plan_file.exists() and _hash_file(plan_file) == saved.plan_sha256
    if not (is_unchanged and saved.signature == signature and saved.rate.failed):
        return None
    return plan_file, saved.rate


def count_earlier_runs(run_dir: Path) -> FailureRate:
    """Return the rate of a failure whose plan was not measured, from the runs that found it.

    The run was kept because it failed, so the passing runs around it must count too. Other failing
    runs count only within one campaign of the same plan: elsewhere, their build may have been
    another, which failed more often. A pass can only lower the rate, so any of that name counts.
    """
    results_dir = find_results_directory(run_dir)
    run = read_run_summary(run_dir)
    origin = get_origin(run)
    configuration = format_configuration(run.plan, origin)
    campaigns = campaign_stats.load_tallies(results_dir).values()
    run.migrate_signatures(campaign_stats.list_program_names(campaigns))
    for campaign in campaigns:
        if run.directory in campaign.directories:
            failed = 1
            if origin.purpose is Purpose.SAMPLE:  # Any other run has a separate plan.
                subject = (origin.key, origin.purpose)
                failed = count_failures(campaign.counts, run.signature)[subject] or 1
            rows = [row for row in campaign.counts if row.configuration == configuration]
            return FailureRate(failed, failed + _count_most_passes(rows, run.signature))

    earlier_passes = [
        other
        for other in campaign_stats.load_run_summaries(results_dir)
        if not other.exit_code
        and other.directory < run.directory
        and format_configuration(other.plan, get_origin(other)) == configuration
    ]
    return FailureRate(1, 1 + len(earlier_passes))


def _count_most_passes(rows: Sequence[Counts], signature: str) -> int:
    """Return the passes of the whole plan, or of an episode with the failure if it has more."""
    passes = Counter[str]()
    for row in select_samples(rows):
        passes[row.episode] += row.passed
    episodes = [row.episode for row in rows if signature in row.failures]
    return max(passes[episode] for episode in (NO_EPISODE, *episodes))


def count_later_runs(run_dir: Path, key: RunKey, signature: str) -> FailureRate:
    """Count the runs that `chaos` has made of a run's saved plan, with the programs that failed.

    `key` is that of the saved plan, and `signature` begins with the system.
    """
    build = read_run_summary(run_dir).build
    rows = [
        row
        for campaign in campaign_stats.load_tallies(find_results_directory(run_dir)).values()
        for row in campaign.counts
        if row.subject == (key, Purpose.RERUN) and row.build.has_same_programs(build)
    ]
    failed = count_failures(rows, signature).total()
    runs = sum(row.decided for row in rows if row.episode == NO_EPISODE)
    return FailureRate(failed, max(failed, runs))


def find_repeated_run(run_dir: Path) -> Path | None:
    """Return the run whose failure `run_dir` showed again with its unchanged plan, if any."""
    run = read_run_summary(run_dir)
    origin = get_origin(run)
    _, _, parent_name = origin.parent.partition("/")
    if origin.purpose not in (Purpose.RERUN, Purpose.RETRY):
        return None
    original_dir = run_dir.parent.parent / origin.parent
    if not (RUN_DIRECTORY_NAME.fullmatch(parent_name) and (original_dir / RESULTS_FILE).is_file()):
        return None
    original = read_run_summary(original_dir)
    is_unchanged = not origin.options and origin.key.driver == get_origin(original).key.driver
    # Both ran the same system, but format 1 gave a program another name.
    is_same = as_program_signature(run.signature) == as_program_signature(original.signature)
    return original_dir if is_unchanged and is_same else None


def _hash_file(path: Path) -> str:
    return sha256(safe_read_bytes(path)).hexdigest()
