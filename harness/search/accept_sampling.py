"""Run a short search for longer, so that the entries that `accept` has added rest on more runs.

A few runs show neither the rarer signatures of a bug, which would fail later searches one by one,
nor enough of its circumstances to tell it from another bug. Only runs of the very programs that
were accepted are used, so nothing that they show can have been introduced since.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from contextlib import closing
from itertools import islice, product

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import ACCEPT_DIRECTORY
from weaklink.harness.base.safe_paths import ensure_inside
from weaklink.harness.build.plan_loader import find_searched_path
from weaklink.harness.check.accepted_failures import list_violation_signatures
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.results.circumstances import NO_EPISODE
from weaklink.harness.results.run_counts import Counts, select_samples
from weaklink.harness.search.accept import (
    AcceptanceUpdate,
    create_entry,
    find_last_build,
    load_last_campaign,
)
from weaklink.harness.search.accepted_file import (
    CampaignFailure,
    get_accepted_path,
    load_accepted,
    save_accepted,
)
from weaklink.harness.search.campaign import CampaignOptions
from weaklink.harness.search.chaos import chaos_search
from weaklink.harness.search.events import RunFinished
from weaklink.harness.search.fuzz import fuzz_search

# A signature that this many searches miss is unlikely to appear in the next ten.
SAMPLE_FACTOR = 30
_SEARCHES = {"chaos": chaos_search, "fuzz": fuzz_search}


class RepeatedSearch(Struct, frozen=True):
    """The search that has found some `entries`, and is to be repeated with new seeds.

    Attributes:
        command: Either "chaos" or "fuzz".
        driver: The driver of all its runs.
        runs: What those have shown.
        entries: The entries that were just added for them.
    """

    command: str
    driver: DriverMode
    runs: Sequence[Counts]
    entries: Sequence[CampaignFailure]

    @property
    def max_runs(self) -> int:
        """The number of further runs that is enough."""
        return SAMPLE_FACTOR * sum(
            row.decided for row in select_samples(self.runs) if row.episode == NO_EPISODE
        )


def find_search_to_repeat(update: AcceptanceUpdate, max_time: Nanos) -> RepeatedSearch | None:
    """Return the search that found the added entries, if repeating it is both useful and safe.

    Live runs inject faults into real hosts, and their rates depend on the machine. Options such as
    `--set` may name any command, so they are never taken from saved results.
    """
    campaign = update.campaign
    entries = [one for one in update.added if isinstance(one, CampaignFailure) and one.seen]
    if not (campaign and entries and find_last_build(campaign.runs).digest):
        return None
    if (campaign.ended - campaign.started).total_seconds() >= max_time / SECOND:
        return None
    flags = {(row.origin.key.driver, row.origin.options) for row in select_samples(campaign.runs)}
    for command, driver in product(_SEARCHES, (DriverMode.SIM, DriverMode.VM)):
        if campaign.searches == {command} and flags == {(driver, "")}:
            return RepeatedSearch(command, driver, campaign.runs, entries)
    return None


def extend_acceptances(
    search: RepeatedSearch, name: str, options: CampaignOptions, texts: Sequence[str] = ()
) -> AcceptanceUpdate:
    """Repeat a search of the plan `name`, and add its runs to the counts of its entries.

    A further signature gets an entry only if one check reported it in the same run as an accepted
    one. If there are `texts`, it must also contain one.

    Raises:
        UserError: If the plan cannot be run here, or its programs are not the accepted ones.
    """
    results_dir = options.overrides.results_dir / ACCEPT_DIRECTORY
    ensure_inside(options.overrides.results_dir, results_dir)
    shutil.rmtree(results_dir, ignore_errors=True)
    overrides = replace(
        options.overrides,
        driver=search.driver.value,
        seed=options.choose_first_seed(),
        results_dir=results_dir,
    )
    companions = _run_again(search, name, replace(options, overrides=overrides, shrinks=False))
    plan_file = find_searched_path(name)
    sample = load_last_campaign(plan_file, results_dir)
    if sample is None:
        raise UserError("no run has finished")
    runs = [*search.runs, *sample.runs]

    path = get_accepted_path(plan_file)
    accepted = load_accepted(path, plan_file)
    known = {signature for row in search.runs for signature in row.failures}
    known.update(accepted.select_entries())
    reason = search.entries[0].reason
    added = [create_entry(entry.failure, reason, runs, entry) for entry in search.entries]
    remaining = []
    for failure in sorted(sample.found):
        if failure.signature in known:
            continue
        is_selected = not texts or any(text in failure.signature for text in texts)
        if is_selected and failure.signature in companions:
            added.append(create_entry(failure, reason, runs, None))
        else:
            remaining.append(str(failure))

    replaced = {entry.failure for entry in added}
    kept = [entry for entry in accepted.campaign_failures if entry.failure not in replaced]
    save_accepted(path, replace(accepted, campaign_failures=(*kept, *added)))
    return AcceptanceUpdate(path, added, (), remaining)


def _run_again(search: RepeatedSearch, name: str, options: CampaignOptions) -> set[str]:
    """Run the search, and return the signatures that a check reported with an accepted one."""
    accepted = {entry.signature for entry in search.entries}
    companions: set[str] = set()
    with closing(_SEARCHES[search.command]([name], options)) as events:
        finished = (event for event in events if isinstance(event, RunFinished))
        for run in islice(finished, search.max_runs):
            if run.result.error:
                raise UserError(f"a run ended with an error: {run.result.summary}")
            if not run.result.build.has_same_programs(find_last_build(search.runs)):
                raise UserError("the programs here are not those that the search tested")
            for check, outcome in run.result.results.items():
                signatures = list_violation_signatures(run.plan, {check: outcome})
                if signatures & accepted:
                    companions |= signatures
    return companions
