"""Update the file of accepted failures from the saved results of `chaos` or `fuzz`."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.options import Options
from weaklink.harness.search.accepted_file import (
    CampaignFailure,
    get_accepted_key,
    get_accepted_path,
    load_accepted,
    save_accepted,
)
from weaklink.harness.store.acceptance_history import find_obsolete_reasons
from weaklink.harness.store.campaign_stats import group_into_sessions, load_tallies


class AcceptanceUpdate(Struct, frozen=True):
    """The changes to the file at `path`. `remaining` describes the findings that are still new."""

    path: Path
    added: Sequence[Options]
    removed: Sequence[Options]
    remaining: Sequence[str]


class LastCampaign(Struct, frozen=True):
    """What the last campaign of a plan has found.

    Attributes:
        found: The signatures of the failures that were not accepted.
        obsolete: The reason of each accepted signature that no longer occurs.
    """

    ended: datetime
    found: Collection[str]
    obsolete: Mapping[str, str]


def load_last_campaign(plan_file: Path, results_dir: Path) -> LastCampaign | None:
    """Return the findings of a plan's last campaign, or None if it has had none."""
    key = get_accepted_key(plan_file)
    all_tallies = load_tallies(results_dir).values()
    tallies = [tally for tally in all_tallies if key in tally.unaccepted]
    if not tallies:
        return None
    session = group_into_sessions(tallies, [])[-1]
    obsolete = find_obsolete_reasons(group_into_sessions(all_tallies, []), key)
    return LastCampaign(session.ended, session.unaccepted[key], obsolete)


def accept_campaign_failures(
    plan_file: Path, results_dir: Path, reason: str | None, texts: Sequence[str]
) -> AcceptanceUpdate:
    """Remove the obsolete entries and, given a `reason`, accept the last campaign's failures.

    If there are `texts`, only the signatures that contain one of them are accepted.

    Raises:
        UserError: If the plan has not been searched, or the file or an argument is invalid.
    """
    campaign = load_last_campaign(plan_file, results_dir)
    if campaign is None:
        raise UserError(
            f"{results_dir} has no chaos or fuzz results for {plan_file}: run the search first, or "
            "pass its --results-dir"
        )
    path = get_accepted_path(plan_file)
    return _update_file(path, campaign.found, campaign.obsolete, (reason or "").strip(), texts)


def _update_file(
    path: Path,
    found: Collection[str],
    obsolete: Mapping[str, str],
    reason: str,
    texts: Sequence[str],
) -> AcceptanceUpdate:
    """Add the signatures in `found` that contain one of the `texts`, or all if there are none.

    The entries whose signature and reason are in `obsolete` are removed.
    """
    accepted = load_accepted(path)
    entries = accepted.campaign_failures
    removed = [entry for entry in entries if obsolete.get(entry.signature) == entry.reason]
    kept = [entry for entry in entries if entry not in removed]
    new = sorted(set(found) - {entry.signature for entry in kept})
    for text in texts:
        if not any(text in signature for signature in found):
            raise UserError(
                f"--signature {text}: no match among the new failures:{_format_list(new)}"
            )

    selected = new
    if texts:
        selected = [signature for signature in new if any(text in signature for text in texts)]
    if removed and not reason:
        selected = []
    if selected and not reason:
        raise UserError(f"--reason: say why these failures are acceptable:{_format_list(selected)}")
    if returned := [signature for signature in selected if obsolete.get(signature) == reason]:
        raise UserError(
            "--reason: these failures are back after they were resolved, so they need a new "
            f"reason:{_format_list(returned)}"
        )

    added = [CampaignFailure(signature=signature, reason=reason) for signature in selected]
    if added or removed:
        save_accepted(path, replace(accepted, campaign_failures=(*kept, *added)))
    remaining = [signature for signature in new if signature not in selected]
    return AcceptanceUpdate(path, added, removed, remaining)


def _format_list(signatures: Sequence[str]) -> str:
    return "".join(f"\n  {signature}" for signature in signatures) or " there are none"
