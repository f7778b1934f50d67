"""Decide which findings of a sweep are accepted. docs/reference/effects.md has the rules."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Annotated, TypeAlias

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.checker.effects.reference import mask_ids
from weaklink.harness.base.options import OneOrMany, Options
from weaklink.harness.contracts.effects import (
    ChangeKind,
    Deviation,
    DeviationKind,
    Difference,
    EffectOutcome,
)
from weaklink.harness.contracts.scenarios import SweepFinding
from weaklink.harness.history.formatting import join_truncated
from weaklink.harness.scenario.traces import generalize_labels

Reason = Annotated[str, Meta(pattern=r"\s*\S", title="a reason that is not empty")]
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
    def from_deviation(cls, it: Deviation) -> AcceptedDeviation:
        """Return the least that covers a deviation."""
        return cls(
            kind=it.kind,
            change=it.key.kind,
            service=it.key.store,
            table=it.key.table,
            column=it.column,
            size=max(1, it.size),
            values=it.values,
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

    def applies_to(self, it: Difference) -> bool:
        """Return whether a difference has this outcome, and one of these deviations of any size."""
        if (it.request, it.outcome) != (self.request, self.outcome):
            return False
        if not it.deviations:  # A probe that fails is worse than one that only lacks a row.
            return not self.deviations
        return any(
            own.covers(replace(d, size=1, values=()))
            for own in self.deviations
            for d in it.deviations
        )

    def __str__(self) -> str:
        tables = join_truncated(dict.fromkeys(it.table for it in self.deviations))
        return f"{self.request}: {self.outcome}" + f" ({tables})" * bool(tables)


class KnownFailure(Options):
    """A finding `code` of a check. Without a `request`, it occurs under the whole workload."""

    request: str = ""
    check: str
    code: str
    depth: SweepDepth = 1
    thorough: bool = True
    reason: Reason

    def applies_to(self, it: SweepFinding) -> bool:
        """Return whether a finding is this failure."""
        return (it.request, it.check, it.code) == (self.request, self.check, self.code)

    def __str__(self) -> str:
        return f'{self.request or "under load"}: "{self.check}" fails with {self.code}'


AcceptedEntry: TypeAlias = AcceptedDifference | KnownFailure


class CampaignFailure(Options):
    """A failure of a plan's runs that does not fail `chaos` or `fuzz`. Sweeps ignore it."""

    signature: Annotated[str, Meta(min_length=1)]
    reason: Reason

    def __str__(self) -> str:
        return self.signature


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


class AcceptedFindings(Options):
    """The contents of a file of accepted differences. `ignore` extends `observe.ignore`."""

    ignore: OneOrMany[Annotated[str, Meta(min_length=1)]] = ()
    differences: tuple[AcceptedDifference, ...] = ()
    failures: tuple[KnownFailure, ...] = ()
    campaign_failures: tuple[CampaignFailure, ...] = ()

    @property
    def campaign_reasons(self) -> dict[str, str]:
        """The reason for each signature that `chaos` and `fuzz` accept."""
        return {entry.signature: entry.reason for entry in self.campaign_failures}

    @property
    def entries(self) -> list[AcceptedEntry]:
        """The failures and the differences that apply to sweeps."""
        return [*self.failures, *self.differences]

    def with_entries(self, entries: Collection[AcceptedEntry]) -> AcceptedFindings:
        """Return a copy that has these entries instead."""
        return replace(
            self,
            differences=tuple(it for it in entries if isinstance(it, AcceptedDifference)),
            failures=tuple(it for it in entries if isinstance(it, KnownFailure)),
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
        is_listed = any(it.applies_to(difference) for it in self.differences)
        return is_listed and not self._list_new_deviations(difference)

    def _list_new_deviations(self, difference: Difference) -> list[Deviation]:
        listed = [d for it in self.differences if it.applies_to(difference) for d in it.deviations]
        return [d for d in difference.deviations if not any(it.covers(d) for it in listed)]

    def _find_entries(self, finding: SweepFinding) -> list[AcceptedEntry]:
        if finding.check:
            return [it for it in self.failures if it.applies_to(finding)]
        return [it for it in self.differences if any(map(it.applies_to, finding.differences))]

    def mark(self, finding: SweepFinding) -> SweepFinding:
        """Return a finding with the reason why it is accepted, or with what exceeds its entries."""
        entries = self._find_entries(finding)
        new = [] if finding.check else [it for it in finding.differences if not self.covers(it)]
        excess = (str(d) for it in new for d in self._list_new_deviations(it))
        reason = "; ".join(dict.fromkeys(it.reason for it in entries))
        return replace(
            finding,
            accepted_reason=reason if entries and not new else None,
            excess=tuple(dict.fromkeys(excess)) if entries else (),
        )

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
                request=it.request,
                check=it.check,
                code=it.code,
                depth=depth,
                thorough=is_thorough,
                reason=reason,
            )
            for it in findings
            if it.check and not self._find_entries(it)
        )
        groups: dict[tuple[AcceptedDifference, bool], list[Deviation]] = {}
        for it in (d for finding in findings if not finding.check for d in finding.differences):
            if not self.covers(it):
                entry = AcceptedDifference(
                    request=it.request,
                    outcome=it.outcome,
                    in_probe=it.is_in_probe,
                    depth=depth,
                    thorough=is_thorough,
                    reason=reason,
                )
                new = self._list_new_deviations(it)
                groups.setdefault((entry, bool(new)), []).extend(new)
        differences = (
            replace(it, deviations=_keep_largest(new)) for (it, _), new in groups.items()
        )
        return [*failures, *differences]

    def find_obsolete(
        self, findings: Sequence[SweepFinding], scope: SweepScope
    ) -> AcceptedFindings:
        """Return the entries that did not occur, although the sweep would have found them."""
        used = {entry for it in findings for entry in self._find_entries(it)}
        unused = (it for it in self.entries if it not in used)
        return AcceptedFindings().with_entries(list(filter(scope.includes, unused)))


def _keep_largest(deviations: Iterable[Deviation]) -> tuple[AcceptedDeviation, ...]:
    ordered = sorted(deviations, key=lambda it: (it.key, it.kind, it.column, it.size))
    largest: dict[object, Deviation] = {}
    for it in ordered:
        place = it.key, it.kind, it.column
        values = {*it.values, *largest.get(place, it).values}
        largest[place] = replace(it, values=tuple(sorted(values)))
    return tuple(map(AcceptedDeviation.from_deviation, largest.values()))
