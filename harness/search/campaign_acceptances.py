"""The accepted failures that apply to a campaign, and whether its runs still match them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.exit_codes import EXIT_OK
from weaklink.harness.base.text import join_truncated
from weaklink.harness.build.describe.plan_info import is_named_after_file
from weaklink.harness.check.accepted_failures import list_all_signatures, list_violation_signatures
from weaklink.harness.plan.schema import Plan
from weaklink.harness.results.acceptance_history import find_obsolete_reasons
from weaklink.harness.results.campaign_stats import PlanFileTally, RunTally, describe_configuration
from weaklink.harness.results.circumstances import (
    Occurrences,
    describe_change,
    is_listed,
    list_new_circumstances,
)
from weaklink.harness.results.former_signatures import as_program_signature
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.search.accepted_file import (
    AcceptanceScope,
    CampaignFailure,
    get_accepted_path,
    load_accepted,
)


class AcceptedRun(Struct, frozen=True):
    """A run all of whose failures have an entry."""

    plan: Plan
    result: RunResult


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
        history: The reasons of all entries, and which are obsolete. It counts no runs.
        valid: The entries that are not obsolete, by signature.
        runs: The accepted runs with each signature.
        with_example: The signatures with a saved run in circumstances that their entry lacks.
    """

    history: PlanFileTally
    valid: dict[str, CampaignFailure]
    runs: dict[str, list[AcceptedRun]] = {}
    with_example: set[str] = set()


class CampaignAcceptances:
    """Loads each file of accepted failures once, and keeps the runs that it accepts.

    A run is accepted by its signatures as soon as it ends. Whether such runs together look like
    what was accepted is decided only once, by `compare`. A test after each run would give chance
    many attempts.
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

    def record_run(
        self, scope: AcceptanceScope, plan: Plan, result: RunResult, *, is_sample: bool
    ) -> PlanFileTally:
        """Note a finished run, and return its evidence on the accepted failures of its scope.

        `is_sample` is false for a repetition of an earlier run, which says nothing about rates.
        """
        entries = self._load(scope, plan)
        violations = list_violation_signatures(plan, result.results)
        if result.accepted_reason:
            run = AcceptedRun(plan, result)
            for signature in violations:
                entries.runs.setdefault(signature, []).append(run)
                if result.directory and _is_unlisted(run, signature, entries.valid[signature]):
                    entries.with_example.add(signature)

        configuration = describe_configuration(result)
        counts = {configuration: 1} if is_sample else {}
        tally = replace(
            entries.history,
            passed=counts if result.exit_code == EXIT_OK else {},
            failed=dict.fromkeys(list_all_signatures(plan, result.results), counts),
        )
        if is_sample and (violations or result.exit_code == EXIT_OK):
            tally.decided = counts
            tally.build = result.build.without_details()
            tally.occurrences = {
                signature: {configuration: _count_run(configuration, result, signature)}
                for signature in violations
            }
        return tally

    def compare(self, tallies: Mapping[str, PlanFileTally]) -> Iterator[AcceptanceComparison]:
        """Yield each difference between an entry and the campaign's `tallies`, by scope key.

        A clear one is also recorded in its tally, so that `weaklink accept` replaces that entry.
        """
        for scope, entries in self._by_scope.items():
            for signature, runs in entries.runs.items():
                entry = entries.valid[signature]
                tally = tallies[scope.key]
                is_changed, note = _compare_entry(entry, signature, tally)
                if is_changed:
                    tally.outgrown[signature] = entry.seen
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
            history = PlanFileTally({name: entry.reason for name, entry in entries.items()})
            if entries:
                earlier = find_obsolete_reasons(self._earlier_sessions, scope.key)
                history.obsolete = dict(history.reasons.items() & earlier.items())
            valid = {name: entries[name] for name in entries if name not in history.obsolete}
            self._by_scope[scope] = _ScopeEntries(history, valid)
        return self._by_scope[scope]


def _count_run(configuration: str, result: RunResult, signature: str) -> Occurrences:
    return Occurrences.from_failed_run(configuration, result.circumstances.get(signature, ()))


def _is_unlisted(run: AcceptedRun, signature: str, entry: CampaignFailure) -> bool:
    return not is_listed(run.result.circumstances.get(signature, ()), entry.seen)


def _compare_entry(
    entry: CampaignFailure, signature: str, tally: PlanFileTally
) -> tuple[bool, str]:
    """Return whether a failure has clearly changed, and a sentence on any difference, or ""."""
    if not entry.seen:
        return False, ""
    current = tally.list_occurrences(signature)
    has_same_programs = entry.build.has_same_programs(tally.build)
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
