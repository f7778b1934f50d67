"""How often a plan showed the failure of a saved run, which decides when it counts as fixed."""

from __future__ import annotations

from datetime import datetime
from hashlib import sha256
from pathlib import Path
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.text import pluralize
from weaklink.harness.plan.migration import FORMAT_VERSION, reject_newer_format
from weaklink.harness.results import campaign_stats
from weaklink.harness.results.campaign_stats import RunCount, SavedRunSummary
from weaklink.harness.results.former_signatures import (
    FORMAT_WITH_FILE_NAMES,
    as_program_signature,
    migrate_signature,
)
from weaklink.harness.results.lookup import find_results_directory
from weaklink.harness.results.run_directory import (
    RESULTS_FILE,
    read_file_format,
    safe_read_bytes,
    safe_read_json,
    write_json,
)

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
    runs count only within one campaign of unchanged plans: elsewhere, their plan or their build may
    have been another, which failed more often.
    """
    results_dir = find_results_directory(run_dir)
    run = safe_read_json(run_dir / RESULTS_FILE, SavedRunSummary)
    configuration = campaign_stats.describe_configuration(run)
    name = "/".join(run_dir.resolve().parts[-2:])
    is_generated = run.plan.startswith(campaign_stats.FUZZ_PLAN_PREFIX)
    has_own_plan = is_generated or campaign_stats.is_replay_command(run.reproduce)
    campaigns = campaign_stats.load_tallies(results_dir).values()
    signature = run.signature
    if run.format_version == FORMAT_WITH_FILE_NAMES:
        signature = migrate_signature(signature, campaign_stats.list_program_names(campaigns))
    for campaign in campaigns:
        if name in campaign.directories:
            stats = campaign.failures.get(signature)
            failed = 1
            if stats and not has_own_plan:
                failed = stats.configurations.get(configuration) or 1
            return FailureRate(failed, failed + campaign.passed.get(configuration, 0))

    earlier_passes = [
        other
        for other in campaign_stats.load_run_summaries(results_dir)
        if not other.exit_code
        and other.directory < name
        and campaign_stats.describe_configuration(other) == configuration
    ]
    return FailureRate(1, 1 + len(earlier_passes))


def count_later_runs(plan_file: Path, scope_key: str, signature: str) -> FailureRate:
    """Count the runs that `chaos` has made of a run's saved plan, with the programs that failed.

    `scope_key` is what the campaigns' tallies call that file.
    """
    run = safe_read_json(plan_file.with_name(RESULTS_FILE), SavedRunSummary)
    configuration = _describe_saved_plan(run)
    saved_at = datetime.fromtimestamp(plan_file.stat().st_mtime).astimezone()
    rate = FailureRate(0, 0)
    for campaign in campaign_stats.load_tallies(find_results_directory(plan_file.parent)).values():
        tally = campaign.plan_files.get(scope_key)
        is_chaos = any(name.startswith("chaos") for name in campaign.campaigns)
        if not (tally and is_chaos and campaign.started > saved_at):
            continue
        if tally.build.has_same_programs(run.build):
            failed = sum(
                counts.get(configuration, 0)
                for name, counts in tally.failed.items()
                if name.endswith(f": {signature}")  # It begins with the system.
            )
            rate += FailureRate(failed, max(failed, tally.decided.get(configuration, 0)))
    return rate


def find_repeated_run(run_dir: Path) -> Path | None:
    """Return the run whose failure `run_dir` showed again with its unchanged plan, if any."""
    run = safe_read_json(run_dir / RESULTS_FILE, SavedRunSummary)
    name = campaign_stats.find_repeated_directory(run.reproduce)
    original_dir = run_dir.parent.parent / name
    if not (name and (original_dir / RESULTS_FILE).is_file()) or original_dir == run_dir:
        return None
    original = safe_read_json(original_dir / RESULTS_FILE, SavedRunSummary)
    is_unchanged = campaign_stats.describe_configuration(run) == _describe_saved_plan(original)
    # Both ran the same system, but format 1 gave a program another name.
    is_same = as_program_signature(run.signature) == as_program_signature(original.signature)
    return original_dir if is_unchanged and is_same else None


def _describe_saved_plan(run: SavedRunSummary) -> str:
    """Return the configuration of a run's saved plans, which already contain its overrides."""
    return campaign_stats.describe_configuration(replace(run, reproduce=""))


def _hash_file(path: Path) -> str:
    return sha256(safe_read_bytes(path)).hexdigest()
