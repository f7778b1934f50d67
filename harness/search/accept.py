"""Update the file of accepted differences from the saved results of the last sweep."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.log import log_warning
from weaklink.harness.contracts.effects import EffectOutcome
from weaklink.harness.contracts.scenarios import SweepFinding
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.runner.plan_loader import find_plan_files
from weaklink.harness.search.acceptance import AcceptedEntry
from weaklink.harness.search.accepted_file import get_accepted_path, load_accepted, save_accepted
from weaklink.harness.search.sweep_result import STATE_FILE, SWEEPS_DIRECTORY, SweepState
from weaklink.harness.store.run_directory import safe_read_json

_OUTCOMES = ("failed", *map(str, EffectOutcome))


class FindingSelection(Struct, frozen=True):
    """The findings with one of the `requests` and one of the `outcomes`. Empty means any."""

    requests: Sequence[str] = ()
    outcomes: Sequence[str] = ()

    def select(self, findings: Sequence[SweepFinding], labels: Sequence[str]) -> list[SweepFinding]:
        """Return the selected findings. One of the `labels` selects no longer label.

        Raises:
            UserError: If an outcome is unknown, or the conditions select nothing.
        """
        outcomes = [it.lower() for it in self.outcomes]
        for name in (it for it in outcomes if it not in _OUTCOMES):
            raise UserError(f"--outcome {name}: {suggest_spelling(name, _OUTCOMES)}")
        known = {it.lower() for it in (*labels, *(finding.request for finding in findings))}
        texts = {it.lower() for it in self.requests}
        chosen = texts | {label for label in known for text in texts - known if text in label}
        selected = [
            it
            for it in findings
            if it.request.lower() in (chosen or known) and it.outcome in (outcomes or _OUTCOMES)
        ]
        if not selected and (texts or outcomes):
            found = join_truncated(_describe(findings), 8) or "nothing"
            raise UserError(f"no finding matches; the last sweep found {found}")
        return selected


class AcceptanceUpdate(Struct, frozen=True):
    """The changes to the file at `path`. `remaining` describes the findings that are still new."""

    path: Path
    added: Sequence[AcceptedEntry]
    removed: Sequence[AcceptedEntry]
    remaining: Sequence[str]


def update_accepted_file(
    name: str, results_dir: Path, reason: str | None, selection: FindingSelection
) -> AcceptanceUpdate:
    """Remove the obsolete entries and, given a `reason`, accept the selected findings.

    Raises:
        UserError: If `name` has not been swept, or the file or an argument is invalid.
    """
    swept, *others = find_plan_files(name)
    if others:
        raise UserError(f"{name}: expected one plan, found {len(others) + 1}")
    path, reason = get_accepted_path(swept), (reason or "").strip()
    accepted, states = load_accepted(path), _load_last_sweep(swept, results_dir)
    findings = [it for state in states for it in state.findings]
    selected = selection.select(findings, [it.label for state in states for it in state.requests])
    removed = [it for it in accepted.entries if all(it in s.obsolete.entries for s in states)]
    if not (reason or removed) and any(not accepted.mark(it).accepted_reason for it in selected):
        raise UserError("--reason: say why the findings are acceptable")
    added = accepted.draft_entries(selected, reason, states[0].depth) if reason else []
    accepted = accepted.with_entries([it for it in accepted.entries if it not in removed] + added)
    if added or removed:
        save_accepted(path, accepted)
    remaining = [it for it in findings if not accepted.mark(it).accepted_reason]
    return AcceptanceUpdate(path, added, removed, _describe(remaining))


def _describe(findings: Sequence[SweepFinding]) -> list[str]:
    return [*dict.fromkeys(f"{it.request or 'under load'}: {it.outcome}" for it in findings)]


def _load_last_sweep(swept: Path, results_dir: Path) -> list[SweepState]:
    """Return the newest results for a file, followed by those of the other shards."""
    paths = (results_dir / SWEEPS_DIRECTORY).glob(f"*/{STATE_FILE}")
    states: dict[str, SweepState] = {}
    for path in sorted(paths, key=lambda it: -it.lstat().st_mtime_ns):
        with suppress(UserError):  # It may belong to another plan, or to another version.
            state = safe_read_json(path, SweepState)
            if Path(state.source).resolve() == swept.resolve():
                states.setdefault(state.shard, state)
    if not states:
        raise UserError(f"{results_dir} has no sweep of {swept}: run `weaklink sweep` first")
    count = next(iter(states)).partition("/")[2]
    shards = [it for shard, it in states.items() if shard.partition("/")[2] == count]
    if any(it.exit_code is None for it in shards):
        raise UserError(f"the last sweep of {swept} has not ended: finish it with --resume")
    if count and str(len(shards)) != count:
        log_warning(f"{results_dir} has only {len(shards)} of {count} shards")
    return shards
