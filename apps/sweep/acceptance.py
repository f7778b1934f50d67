"""Decide which findings of a sweep are accepted. apps/docs/reference/effects.md has the rules."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Annotated, TypeAlias

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Deviation,
    DeviationKind,
    Difference,
    EffectOutcome,
)
from weaklink.apps.sweep.effects.reference import mask_ids
from weaklink.apps.sweep.scenario.traces import generalize_labels
from weaklink.apps.sweep.session_spec import SweepFinding
from weaklink.harness.base.options import OneOrMany, Options
from weaklink.harness.base.text import join_truncated
from weaklink.harness.search.accepted_file import AcceptedFile, Reason, load_accepted

SweepDepth = Annotated[int, Meta(ge=1, le=2)]


class AcceptedDeviation(Options):
    """A `Deviation` of at most `size`. The `table` of a stub is a route."""

    kind: DeviationKind
    change: ChangeKind
    service: str
    table: str
    column: str = ""
    size: Annotated[int, Meta(ge=1)] = 1
    values: tuple[str, ...] = ()  # If there are none, any are covered.

    @classmethod
    def from_deviation(cls, deviation: Deviation) -> AcceptedDeviation:
        """Return the narrowest entry that covers a deviation."""
        return cls(
            kind=deviation.kind,
            change=deviation.key.kind,
            service=deviation.key.store,
            table=deviation.key.table,
            column=deviation.column,
            size=max(1, deviation.size),
            values=deviation.values,
        )

    def covers(self, deviation: Deviation) -> bool:
        """Return whether a deviation is this one, or a smaller one."""
        other = self.from_deviation(deviation)
        accepted_values = set(map(mask_ids, self.values))
        if accepted_values and not accepted_values.issuperset(map(mask_ids, other.values)):
            return False
        is_within = other.size <= self.size
        return is_within and replace(other, size=self.size, values=self.values) == self


class AcceptedDifference(Options):
    """An outcome of a request that does not fail a sweep.

    Attributes:
        in_probe: Whether a probe showed it, so that a fault in any request may be its cause.
        depth: The depth of the sweep that found it. A shallower one cannot show that it is gone.
        thorough: Whether it may take a thorough sweep to find it.
    """

    request: str
    outcome: EffectOutcome
    in_probe: bool = False
    depth: SweepDepth = 1
    thorough: bool = True
    reason: Reason
    deviations: tuple[AcceptedDeviation, ...] = ()

    def applies_to(self, difference: Difference) -> bool:
        """Return whether a difference has this outcome, and one of these deviations of any size."""
        if (difference.request, difference.outcome) != (self.request, self.outcome):
            return False
        if not difference.deviations:  # A probe that fails is worse than one that only lacks a row.
            return not self.deviations
        return any(
            own.covers(replace(deviation, size=1, values=()))
            for own in self.deviations
            for deviation in difference.deviations
        )

    def __str__(self) -> str:
        tables = join_truncated(dict.fromkeys(deviation.table for deviation in self.deviations))
        text = f"{self.request}: {self.outcome}"
        return f"{text} ({tables})" if tables else text


class KnownFailure(Options):
    """A finding `code` of a check. Without a `request`, it occurs under the whole workload."""

    request: str = ""
    check: str
    code: str
    depth: SweepDepth = 1
    thorough: bool = True
    reason: Reason

    def applies_to(self, finding: SweepFinding) -> bool:
        """Return whether a finding is this failure."""
        return (finding.request, finding.check, finding.code) == (
            self.request,
            self.check,
            self.code,
        )

    def __str__(self) -> str:
        return f'{self.request or "under load"}: "{self.check}" fails with {self.code}'


AcceptedEntry: TypeAlias = AcceptedDifference | KnownFailure


class SweepScope(Struct, frozen=True):
    """What a sweep has tried.

    Attributes:
        complete: The requests whose cases all have a verdict. "" stands for the whole workload.
        has_all_requests: Whether no other request has cases.
        checks: The checks that were applied.
    """

    complete: Collection[str]
    has_all_requests: bool = True
    checks: Collection[str] = ()
    depth: int = 1
    is_thorough: bool = True

    def includes(self, entry: AcceptedEntry) -> bool:
        """Return whether the sweep would have found an entry that still occurs."""
        if entry.request not in self.complete or entry.depth > self.depth:
            return False
        if entry.thorough and not self.is_thorough:
            return False
        if isinstance(entry, KnownFailure):
            return entry.check in self.checks
        return self.has_all_requests or not entry.in_probe


class AcceptedFindings(AcceptedFile):
    """The contents of a file of accepted differences. `ignore` extends `observe.ignore`."""

    ignore: OneOrMany[Annotated[str, Meta(min_length=1)]] = ()
    differences: tuple[AcceptedDifference, ...] = ()
    failures: tuple[KnownFailure, ...] = ()

    @property
    def entries(self) -> list[AcceptedEntry]:
        """The failures and the differences that apply to sweeps."""
        return [*self.failures, *self.differences]

    def with_entries(self, entries: Collection[AcceptedEntry]) -> AcceptedFindings:
        """Return a copy that has these entries instead."""
        return replace(
            self,
            differences=tuple(entry for entry in entries if isinstance(entry, AcceptedDifference)),
            failures=tuple(entry for entry in entries if isinstance(entry, KnownFailure)),
        )

    def match_labels(self, labels: Collection[str]) -> AcceptedFindings:
        """Return a copy whose entries name the requests as a recording with these labels does.

        A path segment may be `*` in one recording and a name in another. An entry whose request
        was not recorded applies to the request that differs only in this way, if there is just one.
        """
        entries: list[AcceptedEntry] = []
        for entry in self.entries:
            own = entry.request
            similar = {label for label in labels if generalize_labels(own, label) in (own, label)}
            entries.append(replace(entry, request=similar.pop()) if len(similar) == 1 else entry)
        return self.with_entries(entries)

    def covers(self, difference: Difference) -> bool:
        """Return whether the entries together accept all of a difference."""
        is_listed = any(entry.applies_to(difference) for entry in self.differences)
        return is_listed and not self._list_new_deviations(difference)

    def _list_new_deviations(self, difference: Difference) -> list[Deviation]:
        listed: list[AcceptedDeviation] = []
        for entry in self.differences:
            if entry.applies_to(difference):
                listed += entry.deviations
        return [
            deviation
            for deviation in difference.deviations
            if not any(accepted.covers(deviation) for accepted in listed)
        ]

    def _list_new_differences(self, finding: SweepFinding) -> list[Difference]:
        if finding.check:  # A failed check is accepted by its code alone.
            return []
        return [difference for difference in finding.differences if not self.covers(difference)]

    def _find_entries(self, finding: SweepFinding) -> list[AcceptedEntry]:
        if finding.check:
            return [entry for entry in self.failures if entry.applies_to(finding)]
        return [
            entry for entry in self.differences if any(map(entry.applies_to, finding.differences))
        ]

    def mark(self, finding: SweepFinding) -> SweepFinding:
        """Return a finding with the reason why it is accepted, or with what exceeds its entries."""
        entries = self._find_entries(finding)
        if not entries:
            return replace(finding, accepted_reason=None, excess=())

        if new_differences := self._list_new_differences(finding):
            excess: list[str] = []
            for difference in new_differences:
                excess += map(str, self._list_new_deviations(difference))
            return replace(finding, accepted_reason=None, excess=tuple(dict.fromkeys(excess)))

        reason = "; ".join(dict.fromkeys(entry.reason for entry in entries))
        return replace(finding, accepted_reason=reason, excess=())

    def draft_entries(
        self,
        findings: Sequence[SweepFinding],
        reason: str,
        depth: SweepDepth = 1,
        *,
        is_thorough: bool = True,
    ) -> list[AcceptedEntry]:
        """Return the entries to add so that all `findings` are accepted."""
        failures = dict.fromkeys(
            KnownFailure(
                request=finding.request,
                check=finding.check,
                code=finding.code,
                depth=depth,
                thorough=is_thorough,
                reason=reason,
            )
            for finding in findings
            if finding.check and not self._find_entries(finding)
        )

        # A difference without deviations needs a separate entry; see `applies_to`.
        groups: dict[tuple[AcceptedDifference, bool], list[Deviation]] = {}
        for finding in findings:
            for difference in self._list_new_differences(finding):
                entry = AcceptedDifference(
                    request=difference.request,
                    outcome=difference.outcome,
                    in_probe=difference.is_in_probe,
                    depth=depth,
                    thorough=is_thorough,
                    reason=reason,
                )
                new = self._list_new_deviations(difference)
                groups.setdefault((entry, bool(new)), []).extend(new)
        differences = (
            replace(entry, deviations=_keep_largest(new)) for (entry, _), new in groups.items()
        )
        return [*failures, *differences]

    def find_obsolete(
        self, findings: Sequence[SweepFinding], scope: SweepScope
    ) -> AcceptedFindings:
        """Return the entries that did not occur, although the sweep would have found them."""
        used = {entry for finding in findings for entry in self._find_entries(finding)}
        unused = (entry for entry in self.entries if entry not in used)
        return AcceptedFindings().with_entries(list(filter(scope.includes, unused)))


def load_accepted_findings(path: Path, plan_file: Path | None = None) -> AcceptedFindings:
    """Read a file of accepted differences, like `load_accepted`."""
    accepted = load_accepted(path, plan_file)
    if isinstance(accepted, AcceptedFindings):
        return accepted
    return AcceptedFindings(campaign_failures=accepted.campaign_failures)


def _keep_largest(deviations: Iterable[Deviation]) -> tuple[AcceptedDeviation, ...]:
    """Merge the deviations of each column and kind, keeping the largest size and all values."""
    ordered = sorted(
        deviations,
        key=lambda deviation: (deviation.key, deviation.kind, deviation.column, deviation.size),
    )
    largest: dict[object, Deviation] = {}
    for deviation in ordered:
        place = deviation.key, deviation.kind, deviation.column
        values = {*deviation.values, *largest.get(place, deviation).values}
        largest[place] = replace(deviation, values=tuple(sorted(values)))
    return tuple(map(AcceptedDeviation.from_deviation, largest.values()))
