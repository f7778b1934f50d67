"""Decide which accepted failures of `chaos` and `fuzz` are fixed, so that their entries expire.

An entry becomes obsolete when its failure counts as fixed. It then stays obsolete until
the user deletes it or changes its reason. Each plan file has its own history, and so has each cell
of a matrix.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from weaklink.harness.base.text import pluralize
from weaklink.harness.results.campaign_stats import RunTally
from weaklink.harness.results.run_counts import SignatureTracker


class AcceptanceStatus(Struct, frozen=True):
    """An entry of a file of accepted failures, after one session.

    Attributes:
        is_obsolete: Whether the failure was resolved, so that the entry no longer accepts it.
        has_returned: Whether the failure has occurred since then.
        passes_needed: About how many more passing runs make the entry obsolete, or None if the
            failure's rate is unknown.
    """

    file: str
    signature: str
    reason: str
    is_obsolete: bool = False
    has_returned: bool = False
    passes_needed: int | None = None

    @property
    def advice(self) -> str:
        """What to know about an entry that is obsolete, or whose failure was not seen."""
        entry = f'"{self.reason}" in {self.file}'
        if not self.is_obsolete:
            return f"The acceptance {entry} still applies. {self._describe_expiry()}"
        if self.has_returned:
            return (
                f"The failure is back after it was resolved, so {entry} no longer accepts it. "
                "Fix it, or accept it with a new reason."
            )
        return (
            f"The acceptance {entry} is obsolete, because the failure is resolved. "
            "Delete the entry, or let `weaklink accept` remove it."
        )

    def _describe_expiry(self) -> str:
        if self.passes_needed is None:
            return "It cannot become obsolete, because no saved result shows the failure's rate."
        if self.passes_needed == 0:
            return "It becomes obsolete when the failure's saved examples pass."
        runs = pluralize(self.passes_needed, "more passing run")
        return f"About {runs} would make it obsolete."


def track_acceptances(sessions: Sequence[RunTally]) -> list[list[AcceptanceStatus]]:
    """Return the status of all entries after each of `sessions`, which are ordered oldest first."""
    entries: set[tuple[str, str]] = set()
    for session in sessions:
        for file, tally in session.plan_files.items():
            entries.update((file, signature) for signature in tally.reasons)

    statuses: list[list[AcceptanceStatus]] = [[] for _ in sessions]
    for file, signature in sorted(entries):
        tracker = _AcceptanceTracker(file, signature)
        for session, session_statuses in zip(sessions, statuses, strict=True):
            if file in session.plan_files:
                tracker.add_session(session)
            if tracker.status:
                session_statuses.append(tracker.status)
    return statuses


def find_obsolete_reasons(sessions: Sequence[RunTally], file: str) -> dict[str, str]:
    """Return the reason of each entry of a file that is obsolete after `sessions`, by signature."""
    if not sessions:
        return {}
    return {
        status.signature: status.reason
        for status in track_acceptances(sessions)[-1]
        if status.file == file and status.is_obsolete
    }


class _AcceptanceTracker:
    """Tracks one signature of one plan file. `status` is None while the file does not list it."""

    def __init__(self, file: str, signature: str) -> None:
        self.status: AcceptanceStatus | None = None
        self._file = file
        self._signature = signature
        self._fix = SignatureTracker(signature)

    def add_session(self, session: RunTally) -> None:
        tally = session.plan_files[self._file]
        has_occurred = session.has_failure_in_scope(self._file, self._signature)
        retry_exit_codes = session.retried.get(self._signature, [])
        self._fix.add_rows(session.select_scope(self._file), retry_exit_codes)

        reason = tally.reasons.get(self._signature)
        if reason is None:
            self.status = None
            return
        previous = self.status
        if previous is None or previous.reason != reason:
            previous = AcceptanceStatus(self._file, self._signature, reason)
        was_obsolete = previous.is_obsolete or tally.obsolete.get(self._signature) == reason
        is_fixed = self._fix.is_fixed
        has_returned = was_obsolete and not is_fixed and (has_occurred or previous.has_returned)
        self.status = AcceptanceStatus(
            self._file,
            self._signature,
            reason,
            was_obsolete or is_fixed,
            has_returned,
            self._fix.estimate_passes_needed(),
        )
