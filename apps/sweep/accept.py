"""Update the file of accepted differences from the saved results of the last search."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct

from weaklink.apps.sweep.acceptance import load_accepted_findings
from weaklink.apps.sweep.effects.records import EffectOutcome
from weaklink.apps.sweep.result import STATE_FILE, SweepState, load_sweep_state
from weaklink.apps.sweep.session_spec import SweepFinding
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.file_names import SWEEPS_DIRECTORY
from weaklink.harness.base.log import log_warning
from weaklink.harness.base.text import join_truncated
from weaklink.harness.build.plan_loader import find_searched_path
from weaklink.harness.search.accept import (
    AcceptanceUpdate,
    accept_campaign_failures,
    load_last_campaign,
)
from weaklink.harness.search.accepted_file import get_accepted_path, save_accepted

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


def update_accepted_file(
    name: str, results_dir: Path, reason: str | None, selection: FindingSelection
) -> AcceptanceUpdate:
    """Remove the obsolete entries and, given a `reason`, accept the selected findings.

    If both a sweep and a campaign have results, the selection decides between them. Otherwise the
    campaign is used if it is more recent and has failures or obsolete entries.

    Raises:
        UserError: If `name` has not been searched, or the file or an argument is invalid.
    """
    plan_file = find_searched_path(name)
    reason = (reason or "").strip()
    if selection.requests or selection.outcomes:
        if selection.signatures:
            raise UserError("--signature cannot be combined with a sweep's --request or --outcome")
        return _accept_sweep_findings(plan_file, results_dir, reason, selection)

    if selection.signatures or _is_campaign_preferred(plan_file, results_dir):
        return accept_campaign_failures(plan_file, results_dir, reason, selection.signatures)
    return _accept_sweep_findings(plan_file, results_dir, reason, selection)


def _is_campaign_preferred(plan_file: Path, results_dir: Path) -> bool:
    campaign = load_last_campaign(plan_file, results_dir)
    sweeps = _load_sweep_states(plan_file, results_dir)
    if campaign is None and not sweeps:
        raise UserError(
            f"{results_dir} has no sweep, chaos or fuzz results for {plan_file}: run the search "
            "first, or pass its --results-dir"
        )
    if campaign is None:
        return False
    if not sweeps:
        return True
    is_newer = all(file.lstat().st_mtime < campaign.ended.timestamp() for file in sweeps)
    return is_newer and bool(campaign.found or campaign.obsolete)


def _accept_sweep_findings(
    plan_file: Path, results_dir: Path, reason: str, selection: FindingSelection
) -> AcceptanceUpdate:
    path = get_accepted_path(plan_file)
    accepted = load_accepted_findings(path, plan_file)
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
