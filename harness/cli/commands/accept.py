"""`weaklink accept`: update the file of accepted differences."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from weaklink.harness.base.durations import format_duration, parse_duration_option
from weaklink.harness.base.errors import WeaklinkError
from weaklink.harness.base.file_names import ACCEPT_DIRECTORY
from weaklink.harness.base.log import log_warning
from weaklink.harness.build.plan_loader import find_searched_path
from weaklink.harness.cli.terminal import echo, echo_progress
from weaklink.harness.executors.execution import ExecutorConfig
from weaklink.harness.plan.overrides import PlanOverrides
from weaklink.harness.results.circumstances import may_spread
from weaklink.harness.search.accept import AcceptanceUpdate, widen_acceptances
from weaklink.harness.search.accept_sampling import extend_acceptances, find_search_to_repeat
from weaklink.harness.search.accepted_file import CampaignFailure
from weaklink.harness.search.campaign import CampaignOptions


def parse_options(max_time: str, jobs: int | None, results_dir: Path) -> CampaignOptions:
    """Convert the options for further runs, or raise UserError."""
    duration = parse_duration_option("--max-time", max_time)
    return CampaignOptions(PlanOverrides(results_dir=results_dir), duration, ExecutorConfig(jobs))


def finish_update(
    update: AcceptanceUpdate,
    name: str,
    texts: Sequence[str],
    options: CampaignOptions,
    *,
    all_episodes: bool,
) -> None:
    """Print an update, base its entries on more runs if they need it, and widen them if asked."""
    if update.added or update.removed or update.remaining or not all_episodes:
        _print_update(update)
    _continue_search(update, name, texts, options)
    entries = [entry for entry in update.added if isinstance(entry, CampaignFailure)]
    if all_episodes:
        _print_update(widen_acceptances(find_searched_path(name), texts))
    elif any(may_spread(entry.seen) for entry in entries):
        echo(
            "This accepts the failures only in the episodes listed above. If the same bug shows in "
            "another\nepisode, the search fails again. To prevent that, repeat this command with "
            "--all-episodes."
        )


def _continue_search(
    update: AcceptanceUpdate, name: str, texts: Sequence[str], options: CampaignOptions
) -> None:
    search = find_search_to_repeat(update, options.max_time)
    if search is None:
        return
    echo_progress(
        f"The search was short, so it continues for up to {search.max_runs:,} runs or "
        f"{format_duration(options.max_time)}, to see what else this failure looks like. "
        "Ctrl-C keeps the entries above."
    )
    try:
        extended = extend_acceptances(search, name, options, texts)
    except WeaklinkError as error:
        log_warning(f"the entries rest on the search's runs alone: {error}")
        return
    _print_update(extended)
    if extended.remaining or len(extended.added) > len(search.entries):
        page = options.overrides.results_dir / ACCEPT_DIRECTORY / "index.html"
        echo(f"These runs had further signatures. Before you commit, look at them in {page}")


def _print_update(update: AcceptanceUpdate) -> None:
    for entry in update.added:
        echo(f"accepted   {entry}")
    for entry in update.removed:
        echo(f"removed    {entry}")
    for text in update.remaining:
        echo(f"still new  {text}")
    echo(f"Updated {update.path}" if update.added or update.removed else "Nothing to update.")
