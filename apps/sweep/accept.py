"""Update the file of accepted differences from the saved results of the last search."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.sweep.effects.records import EffectOutcome
from weaklink.apps.sweep.result import STATE_FILE, SweepState, load_sweep_state
from weaklink.apps.sweep.session_spec import SweepFinding
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.file_names import SWEEPS_DIRECTORY
from weaklink.harness.base.log import log_warning
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.runner.plans.plan_loader import find_plan_files
from weaklink.harness.search.acceptance import AcceptedEntry, CampaignFailure
from weaklink.harness.search.accepted_file import (
    get_accepted_key,
    get_accepted_path,
    load_accepted,
    save_accepted,
)
from weaklink.harness.store.acceptance_history import find_obsolete_reasons
from weaklink.harness.store.campaign_stats import group_into_sessions, load_tallies

_OUTCOMES = ("failed", *map(str, EffectOutcome))


class FindingSelection(Struct, frozen=True):
    """The findings to accept. An empty list allows any.

    `requests` and `outcomes` apply to a sweep, and `signatures` to `chaos` and `fuzz`.
    """

    requests: Sequence[str] = ()
    outcomes: Sequence[str] = ()
    signatures: Sequence[str] = ()

    def select(self, findings: Sequence[SweepFinding], labels: Sequence[str]) -> list[SweepFinding]:
        """Return the findings that match both `requests` and `outcomes`.

        A text in `requests` that equals a request's label selects only that request. Any other text
        selects every request whose label contains it. `labels` are those of all swept requests.

        Raises:
            UserError: If an outcome is unknown, or the conditions select nothing.
        """
        outcomes = [outcome.lower() for outcome in self.outcomes]
        for outcome in outcomes:
            if outcome not in _OUTCOMES:
                raise UserError(f"--outcome {outcome}: {suggest_spelling(outcome, _OUTCOMES)}")

        known_labels = {label.lower() for label in labels}
        known_labels |= {finding.request.lower() for finding in findings}
        texts = {text.lower() for text in self.requests}
        chosen_labels = set(texts)
        for fragment in texts - known_labels:
            chosen_labels |= {label for label in known_labels if fragment in label}

        selected = [
            finding
            for finding in findings
            if (not texts or finding.request.lower() in chosen_labels)
            and finding.outcome in (outcomes or _OUTCOMES)
        ]
        if not selected and (texts or outcomes):
            found = join_truncated(_describe(findings), 8) or "nothing"
            raise UserError(f"no finding matches; the last sweep found {found}")
        return selected


class AcceptanceUpdate(Struct, frozen=True):
    """The changes to the file at `path`. `remaining` describes the findings that are still new."""

    path: Path
    added: Sequence[AcceptedEntry | CampaignFailure]
    removed: Sequence[AcceptedEntry | CampaignFailure]
    remaining: Sequence[str]


def update_accepted_file(
    name: str, results_dir: Path, reason: str | None, selection: FindingSelection
) -> AcceptanceUpdate:
    """Remove the obsolete entries and, given a `reason`, accept the selected findings.

    If both a sweep and a campaign have results, the selection decides between them. Otherwise the
    campaign is used if it is more recent and has failures or obsolete entries.

    Raises:
        UserError: If `name` has not been searched, or the file or an argument is invalid.
    """
    plan_file, *others = find_plan_files(name)
    if others:
        raise UserError(f"{name}: expected one plan, found {len(others) + 1}")

    reason = (reason or "").strip()
    if selection.requests or selection.outcomes:
        if selection.signatures:
            raise UserError("--signature cannot be combined with a sweep's --request or --outcome")
        return _accept_sweep_findings(plan_file, results_dir, reason, selection)

    path = get_accepted_path(plan_file)
    key = get_accepted_key(plan_file)
    all_tallies = load_tallies(results_dir).values()
    tallies = [tally for tally in all_tallies if key in tally.unaccepted]
    sweeps = {} if selection.signatures else _load_sweep_states(plan_file, results_dir)
    if tallies:
        session = group_into_sessions(tallies, [])[-1]
        found = session.unaccepted[key]
        obsolete = find_obsolete_reasons(group_into_sessions(all_tallies, []), key)
        is_newer = all(file.lstat().st_mtime < session.ended.timestamp() for file in sweeps)
        if not sweeps or ((found or obsolete) and is_newer):
            return _accept_campaign_failures(path, found, obsolete, reason, selection.signatures)

    if not sweeps:
        searches = "chaos or fuzz" if selection.signatures else "sweep, chaos or fuzz"
        raise UserError(
            f"{results_dir} has no {searches} results for {plan_file}: run the search first, or "
            "pass its --results-dir"
        )
    return _accept_sweep_findings(plan_file, results_dir, reason, selection)


def _accept_campaign_failures(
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


def _accept_sweep_findings(
    plan_file: Path, results_dir: Path, reason: str, selection: FindingSelection
) -> AcceptanceUpdate:
    path = get_accepted_path(plan_file)
    accepted = load_accepted(path)
    states = _load_last_sweep(plan_file, results_dir)
    findings = [finding for state in states for finding in state.findings]
    labels = [request.label for state in states for request in state.requests]
    selected = selection.select(findings, labels)
    removed = [
        entry
        for entry in accepted.entries
        if all(entry in state.obsolete.entries for state in states)
    ]

    last = states[0]
    matched = accepted.match_labels(last.labels)
    added = matched.draft_entries(selected, reason, last.depth, is_thorough=last.is_thorough)
    if added and not reason:
        if not removed:
            raise UserError("--reason: say why the findings are acceptable")
        added = []

    kept = [entry for entry in accepted.entries if entry not in removed]
    accepted = accepted.with_entries([*kept, *added])
    if added or removed:
        save_accepted(path, accepted)

    matched = accepted.match_labels(last.labels)
    remaining = [finding for finding in findings if not matched.mark(finding).accepted_reason]
    return AcceptanceUpdate(path, added, removed, _describe(remaining))


def _describe(findings: Sequence[SweepFinding]) -> list[str]:
    return list(
        dict.fromkeys(
            f"{finding.request or 'under load'}: {finding.outcome}" for finding in findings
        )
    )


def _load_sweep_states(plan_file: Path, results_dir: Path) -> dict[Path, SweepState]:
    """Return the results of each sweep of a file by their path, the newest first."""
    paths = (results_dir / SWEEPS_DIRECTORY).glob(f"*/{STATE_FILE}")
    states: dict[Path, SweepState] = {}
    for path in sorted(paths, key=lambda path: -path.lstat().st_mtime_ns):
        try:
            state = load_sweep_state(path)
        except UserError as error:  # It may belong to another plan.
            log_warning(f"{error}; it is ignored")
            continue
        if Path(state.source).resolve() == plan_file.resolve():
            states[path] = state
    return states


def _load_last_sweep(plan_file: Path, results_dir: Path) -> list[SweepState]:
    """Return the newest results for a file, followed by those of the other shards."""
    states: dict[str, SweepState] = {}
    for state in _load_sweep_states(plan_file, results_dir).values():
        states.setdefault(state.shard, state)
    if not states:
        raise UserError(f"{results_dir} has no sweep of {plan_file}: run `weaklink sweep` first")

    # A shard is "K/N", or "" for a whole sweep. Results with another N belong to an older sweep.
    newest_shard = next(iter(states))
    shard_count = newest_shard.partition("/")[2]
    shards = [state for shard, state in states.items() if shard.partition("/")[2] == shard_count]
    if any(state.exit_code is None for state in shards):
        raise UserError(f"the last sweep of {plan_file} has not ended: finish it with --resume")
    if shard_count and str(len(shards)) != shard_count:
        log_warning(f"{results_dir} has only {len(shards)} of {shard_count} shards")
    return shards
