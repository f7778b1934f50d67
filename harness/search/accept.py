"""Update the file of accepted failures from the saved results of `chaos` or `fuzz`."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.options import Options
from weaklink.harness.plan.migration import migrate_cell
from weaklink.harness.results.acceptance_history import find_obsolete_reasons
from weaklink.harness.results.campaign_stats import group_into_sessions, load_tallies
from weaklink.harness.results.circumstances import NO_EPISODE, Occurrences, cover_all_episodes
from weaklink.harness.results.former_signatures import as_program_signature
from weaklink.harness.results.program_build import ProgramBuild
from weaklink.harness.results.run_counts import Counts, list_occurrences, select_samples
from weaklink.harness.results.run_directory import read_file_format
from weaklink.harness.search.accepted_file import (
    AcceptanceScope,
    CampaignFailure,
    CellFailure,
    get_accepted_path,
    load_accepted,
    save_accepted,
    select_scopes,
)


class LastCampaign(Struct, frozen=True):
    """What the last campaign of a plan has found.

    Attributes:
        found: The failures that were not accepted, each with the counts of its plan.
        outgrown: What the entries had seen that did not cover their failures.
        obsolete: The reason of each accepted failure that no longer occurs.
        listed: The failures that had an entry, by the signatures that their runs have now.
        runs: The counts of the plan, unless it has a matrix.
        searches: The commands, such as "chaos", that ran the plan.
    """

    started: datetime
    ended: datetime
    found: Mapping[CellFailure, Sequence[Counts]]
    outgrown: Mapping[CellFailure, tuple[Occurrences, ...]]
    obsolete: Mapping[CellFailure, str]
    listed: Collection[CellFailure]
    runs: Sequence[Counts]
    searches: Collection[str]


class AcceptanceUpdate(Struct, frozen=True):
    """The changes to the file at `path`.

    `remaining` describes the findings that are still new, and `campaign` has found those `added`.
    """

    path: Path
    added: Sequence[Options]
    removed: Sequence[Options]
    remaining: Sequence[str]
    campaign: LastCampaign | None = None


def load_last_campaign(plan_file: Path, results_dir: Path) -> LastCampaign | None:
    """Return the findings of a plan's last campaign, or None if it has had none."""
    all_tallies = load_tallies(results_dir)
    tallies = {
        path: tally
        for path, tally in all_tallies.items()
        if select_scopes(plan_file, tally.unaccepted)
    }
    if not tallies:
        return None
    session = group_into_sessions(tallies.values(), [])[-1]
    all_sessions = group_into_sessions(all_tallies.values(), [])
    version = max(map(read_file_format, tallies))
    found = {}
    outgrown: dict[CellFailure, tuple[Occurrences, ...]] = {}
    listed = []
    obsolete = {}
    for scope in select_scopes(plan_file, session.unaccepted):
        cell = migrate_cell(scope.cell, plan_file, version)
        for signature in session.unaccepted[scope.key]:
            found[CellFailure(signature, cell)] = session.select_scope(scope.key)
        if entries := session.plan_files.get(scope.key):
            listed += [CellFailure(signature, cell) for signature in entries.reasons]
            outgrown |= {CellFailure(name, cell): seen for name, seen in entries.outgrown.items()}
        for signature, reason in find_obsolete_reasons(all_sessions, scope.key).items():
            obsolete[CellFailure(signature, scope.cell)] = reason
    searches = {name.partition(" ")[0] for name in session.campaigns}
    runs = session.select_scope(AcceptanceScope(plan_file).key)
    return LastCampaign(
        session.started, session.ended, found, outgrown, obsolete, listed, runs, searches
    )


def accept_campaign_failures(
    plan_file: Path, results_dir: Path, reason: str | None, texts: Sequence[str]
) -> AcceptanceUpdate:
    """Remove the obsolete entries and, given a `reason`, accept the last campaign's failures.

    If there are `texts`, a failure is accepted only if its signature or cell contains one.

    Raises:
        UserError: If the plan has not been searched, or the file or an argument is invalid.
    """
    campaign = load_last_campaign(plan_file, results_dir)
    if campaign is None:
        raise UserError(
            f"{results_dir} has no chaos or fuzz results for {plan_file}: run the search first, or "
            "pass its --results-dir"
        )
    return _update_file(plan_file, campaign, (reason or "").strip(), texts)


def _update_file(
    plan_file: Path,
    campaign: LastCampaign,
    reason: str,
    texts: Sequence[str],
) -> AcceptanceUpdate:
    """Add the campaign's failures that contain one of the `texts`, or all if there are none.

    They replace the entries that did not cover them. Obsolete entries are removed.
    """
    path = get_accepted_path(plan_file)
    accepted = load_accepted(path, plan_file)
    found = campaign.found
    obsolete = campaign.obsolete
    entries = [_migrate_entry(entry, campaign.listed) for entry in accepted.campaign_failures]
    removed = [entry for entry in entries if obsolete.get(entry.failure) == entry.reason]
    kept = [entry for entry in entries if entry not in removed]
    # An entry that was written after the campaign has seen something else.
    covered = {one.failure for one in kept if campaign.outgrown.get(one.failure) != one.seen}
    new = sorted(found.keys() - covered)
    for text in texts:
        if not any(text in str(failure) for failure in found):
            raise UserError(
                f"--signature {text}: no match among the new failures:{_format_list(new)}"
            )

    selected = new
    if texts:
        selected = [failure for failure in new if any(text in str(failure) for text in texts)]
    if removed and not reason:
        selected = []
    if selected and not reason:
        raise UserError(
            "nothing was accepted. To accept the failures with these signatures, add --reason TEXT:"
            f"{_format_list(selected)}"
        )
    if returned := [failure for failure in selected if obsolete.get(failure) == reason]:
        raise UserError(
            "--reason: these failures are back after they were resolved, so they need a new "
            f"reason:{_format_list(returned)}"
        )

    replaced = {entry.failure: entry for entry in kept if entry.failure in selected}
    added = [
        create_entry(failure, reason, found[failure], replaced.get(failure)) for failure in selected
    ]
    kept = [entry for entry in kept if entry.failure not in replaced]
    if added or removed:
        save_accepted(path, replace(accepted, campaign_failures=(*kept, *added)))
    remaining = [str(failure) for failure in new if failure not in selected]
    return AcceptanceUpdate(path, added, removed, remaining, campaign)


def widen_acceptances(plan_file: Path, texts: Sequence[str]) -> AcceptanceUpdate:
    """Let the entries that contain one of the `texts`, or else all, cover every episode.

    Raises:
        UserError: If the file is invalid, or cannot be written.
    """
    path = get_accepted_path(plan_file)
    accepted = load_accepted(path, plan_file)
    entries = [
        replace(entry, seen=cover_all_episodes(entry.seen))
        if not texts or any(text in str(entry.failure) for text in texts)
        else entry
        for entry in accepted.campaign_failures
    ]
    if widened := [entry for entry in entries if entry not in accepted.campaign_failures]:
        save_accepted(path, replace(accepted, campaign_failures=tuple(entries)))
    return AcceptanceUpdate(path, widened, (), ())


def _migrate_entry(entry: CampaignFailure, listed: Collection[CellFailure]) -> CampaignFailure:
    """Remove a program's file name from an entry's signature, if the campaign has done so."""
    migrated = replace(entry, signature=as_program_signature(entry.signature))
    return migrated if migrated.failure in listed and entry.failure not in listed else entry


def create_entry(
    failure: CellFailure, reason: str, runs: Sequence[Counts], previous: CampaignFailure | None
) -> CampaignFailure:
    """Record what was seen of a failure. `previous` has the plans and episodes that lack it now."""
    seen = {(line.configuration, line.episode): line for line in previous.seen} if previous else {}
    for line in _list_informative_lines(runs, failure.signature):
        if line.failed or (line.configuration, line.episode) not in seen:
            seen[line.configuration, line.episode] = line
    build = find_last_build(runs)
    return CampaignFailure(
        signature=failure.signature,
        reason=reason,
        cell=failure.cell,
        commit=build.commit,
        digest=build.digest,
        seen=tuple(seen.values()),
    )


def find_last_build(runs: Sequence[Counts]) -> ProgramBuild:
    """Return the build of the last runs that had a verdict."""
    return next((row.build for row in reversed(runs) if row.decided and row.build), ProgramBuild())


def _list_informative_lines(runs: Sequence[Counts], signature: str) -> list[Occurrences]:
    """Return the counts of each episode with a failure, and of each plan that never had it."""
    sampled = list_occurrences(select_samples(runs), signature)
    lines = [line for line in sampled if line.failed]
    failed_plans = {line.configuration for line in lines}
    episodes = {line.episode for line in lines}
    lines += [
        line
        for line in sampled
        if line.episode == NO_EPISODE and line.configuration not in failed_plans
    ]
    # A repeated run says nothing about the rate, but its episode must be covered too.
    repeated = [row for row in runs if not row.origin.purpose.is_sample and row.origin.key.content]
    for line in list_occurrences(repeated, signature):
        if line.failed and line.episode not in episodes and (line.episode or not episodes):
            lines.append(line)
    return lines


def _format_list(failures: Sequence[CellFailure]) -> str:
    return "".join(f"\n  {failure}" for failure in failures) or " there are none"
