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
from weaklink.harness.results.run_directory import read_file_format
from weaklink.harness.search.accepted_file import (
    CampaignFailure,
    CellFailure,
    get_accepted_path,
    load_accepted,
    save_accepted,
    select_scopes,
)


class AcceptanceUpdate(Struct, frozen=True):
    """The changes to the file at `path`. `remaining` describes the findings that are still new."""

    path: Path
    added: Sequence[Options]
    removed: Sequence[Options]
    remaining: Sequence[str]


class LastCampaign(Struct, frozen=True):
    """What the last campaign of a plan has found.

    Attributes:
        found: The failures that were not accepted.
        obsolete: The reason of each accepted failure that no longer occurs.
    """

    ended: datetime
    found: Collection[CellFailure]
    obsolete: Mapping[CellFailure, str]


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
    found = []
    obsolete = {}
    for scope in select_scopes(plan_file, session.unaccepted):
        cell = migrate_cell(scope.cell, plan_file, version)
        found += [CellFailure(signature, cell) for signature in session.unaccepted[scope.key]]
        for signature, reason in find_obsolete_reasons(all_sessions, scope.key).items():
            obsolete[CellFailure(signature, scope.cell)] = reason
    return LastCampaign(session.ended, found, obsolete)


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
    return _update_file(plan_file, campaign.found, campaign.obsolete, (reason or "").strip(), texts)


def _update_file(
    plan_file: Path,
    found: Collection[CellFailure],
    obsolete: Mapping[CellFailure, str],
    reason: str,
    texts: Sequence[str],
) -> AcceptanceUpdate:
    """Add the failures in `found` that contain one of the `texts`, or all if there are none.

    The entries whose failure and reason are in `obsolete` are removed.
    """
    path = get_accepted_path(plan_file)
    accepted = load_accepted(path, plan_file)
    entries = accepted.campaign_failures
    removed = [entry for entry in entries if obsolete.get(entry.failure) == entry.reason]
    kept = [entry for entry in entries if entry not in removed]
    new = sorted(set(found) - {entry.failure for entry in kept})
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
        raise UserError(f"--reason: say why these failures are acceptable:{_format_list(selected)}")
    if returned := [failure for failure in selected if obsolete.get(failure) == reason]:
        raise UserError(
            "--reason: these failures are back after they were resolved, so they need a new "
            f"reason:{_format_list(returned)}"
        )

    added = [
        CampaignFailure(signature=failure.signature, cell=failure.cell, reason=reason)
        for failure in selected
    ]
    if added or removed:
        save_accepted(path, replace(accepted, campaign_failures=(*kept, *added)))
    remaining = [str(failure) for failure in new if failure not in selected]
    return AcceptanceUpdate(path, added, removed, remaining)


def _format_list(failures: Sequence[CellFailure]) -> str:
    return "".join(f"\n  {failure}" for failure in failures) or " there are none"
