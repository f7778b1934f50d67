"""The accepted failures that apply to a campaign, and whether its runs still match them."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from msgspec import Struct

from weaklink.harness.base.text import join_truncated
from weaklink.harness.build.describe.plan_info import is_named_after_file
from weaklink.harness.check.accepted_failures import list_violation_signatures
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.acceptance_history import find_obsolete_reasons
from weaklink.harness.results.campaign_stats import AcceptedEntries, RunTally
from weaklink.harness.results.circumstances import (
    NO_EPISODE,
    Occurrences,
    describe_change,
    is_listed,
    list_covered_episodes,
    list_episodes,
    list_new_circumstances,
)
from weaklink.harness.results.former_signatures import as_program_signature
from weaklink.harness.results.run_counts import Counts, list_occurrences, select_samples
from weaklink.harness.results.run_origin import RunOrigin
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.accepted_file import (
    AcceptanceScope,
    CampaignFailure,
    get_accepted_path,
    load_accepted,
)


class AcceptedRun(Struct, frozen=True):
    """A run all of whose failures have an entry. Its test has this `position` in the campaign."""

    plan: Plan
    result: RunResult
    position: int


class AcceptanceComparison(Struct, frozen=True):
    """How a campaign's runs with an accepted signature differ from what was accepted.

    Attributes:
        is_changed: Whether chance does not explain that, so that the entry does not cover them.
        note: A sentence that describes the difference.
        runs: The runs that were accepted by their signature. The best example is first.
    """

    scope: AcceptanceScope
    signature: str
    is_changed: bool
    note: str
    runs: Sequence[AcceptedRun]


class _ScopeEntries(Struct):
    """The entries of one scope, and the runs that they have accepted so far.

    Attributes:
        history: The reasons of all entries, which are obsolete, and which did not cover a run.
        valid: The entries that are not obsolete, by signature.
        runs: The accepted runs with each signature.
        with_example: The signatures with a saved run in circumstances that their entry lacks.
    """

    history: AcceptedEntries
    valid: dict[str, CampaignFailure]
    runs: dict[str, list[AcceptedRun]] = {}
    with_example: set[str] = set()


class CampaignAcceptances:
    """Loads each file of accepted failures once, and keeps the runs that it accepts.

    A run is accepted by its signatures and episodes as soon as it ends. Whether such runs together
    look like what was accepted is decided only once, by `compare`. A test after each run would give
    chance many attempts.
    """

    def __init__(self, earlier_sessions: Sequence[RunTally]) -> None:
        self._earlier_sessions = earlier_sessions
        self._by_scope: dict[AcceptanceScope, _ScopeEntries] = {}

    def load_reasons(self, scope: AcceptanceScope | None, plan: Plan) -> dict[str, str]:
        """Return the reason for each signature that is accepted in the scope of a plan.

        Raises:
            UserError: If the file of accepted failures is invalid.
        """
        entries = self._load(scope, plan).valid if scope else {}
        return {signature: entry.reason for signature, entry in entries.items()}

    def load_entries(self, scope: AcceptanceScope, plan: Plan) -> AcceptedEntries:
        """Return what a tally saves about the entries of a scope. Later runs update it."""
        return self._load(scope, plan).history

    def list_episodes(
        self, scope: AcceptanceScope | None, plan: Plan, origin: RunOrigin
    ) -> dict[str, frozenset[str]]:
        """Return the episodes that each entry covers in a run, unless it covers all."""
        entries = self._load(scope, plan).valid if scope else {}
        # Shrinking may have turned an episode into timed faults.
        shrunk = {NO_EPISODE} if origin.parent else set()
        return {
            signature: episodes | shrunk
            for signature, entry in entries.items()
            if (episodes := list_covered_episodes(entry.seen))
        }

    def list_wanted_examples(
        self, scope: AcceptanceScope | None, plan: Plan
    ) -> dict[str, Sequence[Occurrences]]:
        """Return what was seen of each failure that has no saved run in other circumstances yet."""
        if scope is None:
            return {}
        entries = self._load(scope, plan)
        return {
            signature: entry.seen
            for signature, entry in entries.valid.items()
            if entry.seen and signature not in entries.with_example
        }

    def record_accepted(self, scope: AcceptanceScope, run: AcceptedRun) -> None:
        """Note a run that its signatures and episodes have made accepted."""
        entries = self._load(scope, run.plan)
        for signature in list_violation_signatures(run.plan, run.result.results):
            entries.runs.setdefault(signature, []).append(run)
            if run.result.directory and _is_unlisted(run, signature, entries.valid[signature]):
                entries.with_example.add(signature)

    def record_other_episodes(
        self, scope: AcceptanceScope, plan: Plan, result: RunResult, origin: RunOrigin
    ) -> str:
        """Note the entries whose failures a run has shown in other episodes than theirs.

        Returns:
            A sentence on why the entry of the run's signature does not cover it, or "".
        """
        entries = self._load(scope, plan)
        note = ""
        for signature, covered in self.list_episodes(scope, plan, origin).items():
            found = result.circumstances.get(signature)
            if found is None or not (others := list_episodes(found) - covered):
                continue
            entry = entries.valid[signature]
            entries.history.outgrown[signature] = entry.seen
            if signature == result.signature:
                note = (
                    f'The acceptance "{entry.reason}" does not cover {_describe_episodes(others)}. '
                    "If this is the same bug, accept it again, perhaps with --all-episodes."
                )
        return note

    def compare(self, tally: RunTally) -> Iterator[AcceptanceComparison]:
        """Yield each difference between an entry and the counts of the campaign.

        A clear one is also recorded, so that `weaklink accept` replaces that entry.
        """
        for scope, entries in self._by_scope.items():
            for signature, runs in entries.runs.items():
                entry = entries.valid[signature]
                rows = select_samples(tally.select_scope(scope.key))
                is_changed, note = _compare_entry(entry, signature, rows)
                if is_changed:
                    entries.history.outgrown[signature] = entry.seen
                if note:
                    ranked = sorted(
                        runs,
                        key=lambda run: (
                            run.result.directory is None,
                            not _is_unlisted(run, signature, entry),
                        ),
                    )
                    yield AcceptanceComparison(scope, signature, is_changed, note, ranked)

    def _load(self, scope: AcceptanceScope, plan: Plan) -> _ScopeEntries:
        if scope not in self._by_scope:
            accepted = load_accepted(get_accepted_path(scope.plan_file), scope.plan_file)
            entries = accepted.select_entries(scope.cell)
            if is_named_after_file(plan):  # Release 0.1.0 wrote the file name.
                entries = {as_program_signature(name): entry for name, entry in entries.items()}
            history = AcceptedEntries({name: entry.reason for name, entry in entries.items()})
            if entries:
                earlier = find_obsolete_reasons(self._earlier_sessions, scope.key)
                history.obsolete = dict(history.reasons.items() & earlier.items())
            valid = {name: entries[name] for name in entries if name not in history.obsolete}
            self._by_scope[scope] = _ScopeEntries(history, valid)
        return self._by_scope[scope]


def _describe_episodes(episodes: Collection[str]) -> str:
    return join_truncated(
        f"the episode `{name}`" if name else "timed or random faults" for name in sorted(episodes)
    )


def _is_unlisted(run: AcceptedRun, signature: str, entry: CampaignFailure) -> bool:
    return not is_listed(run.result.circumstances.get(signature, ()), entry.seen)


def _compare_entry(
    entry: CampaignFailure, signature: str, rows: Sequence[Counts]
) -> tuple[bool, str]:
    """Return whether a failure has clearly changed, and a sentence on any difference, or ""."""
    if not entry.seen:
        return False, ""
    current = list_occurrences(rows, signature)
    has_same_programs = all(entry.build.has_same_programs(row.build) for row in rows if row.decided)
    if change := describe_change(entry.seen, current, has_same_programs=has_same_programs):
        build = f" with {entry.build}" if str(entry.build) else ""
        return True, (
            f'The acceptance "{entry.reason}" does not cover it, because this may be another bug. '
            f"When it was accepted{build}, {change}."
        )
    if new := list_new_circumstances(entry.seen, current):
        return False, (
            f"It also occurred {join_truncated(new)}, unlike when it was accepted, but too rarely "
            "to show another bug."
        )
    return False, ""
