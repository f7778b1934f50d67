"""Count the values in a result against the operations that sent them.

There are four rules, each of which returns the offending occurrences: `find_lost`,
`find_duplicated`, `find_applied_after_rejection` and `find_invented`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.codes import AppFindingCode
from weaklink.apps.services.properties.assessment import (
    HOLDS,
    Assessment,
    pluralize_name,
    undecided,
    wrong_result,
)
from weaklink.apps.services.properties.operations import OperationStates, select_field
from weaklink.apps.services.properties.syntax import Occurrence, PropertyKind, QueryProperty
from weaklink.apps.services.properties.values import equality_key, format_query_value, format_sample

Multiset = Counter[Hashable]
DISTINCT_HINT = "if operations with the same value share one element, set `distinct: true`"
REPEATS_HINT = "to allow repeats, set `occurs: at_least_once`"
OTHERS_HINT = "if the result may contain other values, set `ignore_others: true`"


class ValueTally(Struct, frozen=True):
    """How often each value was sent and seen. The keys are those of `equality_key`.

    Attributes:
        acked: The values of acknowledged operations.
        open: The values of open operations.
        rejected: The values of rejected operations.
        result: The elements of the result.
        baseline: The elements that were there before the workload began.
        seen: The result less the baseline.
        allowance: The number of acknowledged or open operations whose value is unknown.
        values_repeat: Whether two successful operations have the same value.
        distinct: Whether operations with the same value share one element.
    """

    acked: Multiset
    open: Multiset
    rejected: Multiset
    result: Multiset
    baseline: Multiset
    seen: Multiset
    allowance: int
    values_repeat: bool
    distinct: bool

    def is_known(self, key: Hashable) -> bool:
        """Return whether an operation that may have taken effect has the value `key`.

        Such an operation was acknowledged, was still in progress, or has an unknown outcome.
        """
        return key in self.acked or key in self.open


def tally_values(
    prop: QueryProperty, states: OperationStates, elements: Sequence[Any], baseline: Sequence[Any]
) -> ValueTally:
    """Count how often each value was sent by operations and returned by a query.

    `states` has the operations, grouped by outcome. `prop` names the operation field that holds the
    value. `elements` is the query's result, and `baseline` is its result before the workload began.
    """
    acked, open_, rejected, succeeded = (
        _count(select_field(operations, prop.counted_field))
        for operations in (states.acknowledged, states.open, states.rejected, states.succeeded)
    )
    result = _count(elements)
    initial = _count(baseline)
    return ValueTally(
        acked=acked,
        open=open_,
        rejected=rejected,
        result=result,
        baseline=initial,
        seen=result - initial,
        allowance=len(states.acknowledged) + len(states.open) - acked.total() - open_.total(),
        values_repeat=succeeded.total() > len(succeeded),
        distinct=prop.distinct,
    )


def _count(values: Sequence[Any]) -> Multiset:
    return Counter(equality_key(value) for value in values if value is not None)


def find_lost(tally: ValueTally) -> Multiset:
    """Count the values of acknowledged operations that a query result is missing.

    The result maps each such value to its number of missing copies.
    """
    if tally.distinct:
        return Counter(key for key in tally.acked if key not in tally.result)
    return tally.acked - tally.seen


def find_duplicated(tally: ValueTally) -> Multiset:
    """Count the values that occur in a query result more often than they were sent.

    The result maps each such value to its number of surplus copies. It is empty if operations whose
    value is unknown could account for all the copies.
    """
    extra = _find_extra_occurrences(tally)
    return Counter() if extra.total() <= _allowance_for_repeats(tally) else extra


def find_applied_after_rejection(tally: ValueTally) -> Multiset:
    """Count the values in a query result that only failed operations sent.

    Such a value means that an operation took effect although the system rejected it.
    """
    keys = (key for key in tally.seen if key in tally.rejected and not tally.is_known(key))
    return Counter({key: tally.seen[key] for key in keys})


def find_invented(tally: ValueTally, *, may_repeat: bool) -> Multiset:
    """Count the values in a query result that no operation is known to have sent.

    Each operation whose value is unknown can account for one such occurrence. The result is empty
    if those operations account for all of them. If `may_repeat` is true, duplicates are allowed, so
    each value counts only once. Otherwise, with `distinct`, no value may occur twice.
    """
    keys = (key for key in tally.seen if key not in tally.rejected and not tally.is_known(key))
    others = Counter({key: 1 if may_repeat else tally.seen[key] for key in keys})
    spent = 0 if may_repeat else _find_extra_occurrences(tally).total()
    allowance = tally.allowance - min(spent, _allowance_for_repeats(tally))
    if others.total() > allowance:
        return others
    # Operations with the same value would share one element, so none can explain a second one.
    return others - Counter(set(others)) if tally.distinct else Counter()


def _find_extra_occurrences(tally: ValueTally) -> Multiset:
    """Count the surplus copies of each sent value in a query result.

    A copy is surplus if neither an operation nor the initial data accounts for it.
    """
    sent = tally.acked + tally.open
    if tally.distinct:
        return +Counter({key: tally.result[key] - max(1, tally.baseline[key]) for key in sent})
    return +Counter({key: tally.seen[key] - sent[key] for key in sent})


def _allowance_for_repeats(tally: ValueTally) -> int:
    """Return how many duplicate values in a query result are tolerated.

    An operation whose value is unknown may have produced a duplicate, so each such operation
    excuses one. This applies only if the workload reuses values, and equal values are stored as
    separate elements. Otherwise, the result is 0.
    """
    return tally.allowance if tally.values_repeat and not tally.distinct else 0


def assess_elements(
    prop: QueryProperty,
    states: OperationStates,
    elements: Sequence[Any],
    baseline: Sequence[Any] | None,
) -> Assessment:
    """Check that a query's result contains the values that the operations sent.

    The rules look for lost values, duplicated values, values of rejected operations, and values
    that no operation sent. The property's settings can turn each rule off.

    Args:
        prop: The `contains_each` property to check.
        states: The operations, grouped by their status at the time of the query.
        elements: The elements of the query's result.
        baseline: The elements before the workload began, or None if they are unknown.

    Returns:
        An assessment that describes the first violated rule, or says that the property holds.
    """
    tally = tally_values(prop, states, elements, baseline or ())
    none = Multiset()
    may_lose = prop.occurs is Occurrence.AT_MOST_ONCE
    may_repeat = prop.occurs is Occurrence.AT_LEAST_ONCE
    lost = none if may_lose else find_lost(tally)
    duplicated = none if may_repeat else find_duplicated(tally)
    applied = none if prop.ignore_others else find_applied_after_rejection(tally)
    invented = none if prop.ignore_others else find_invented(tally, may_repeat=may_repeat)

    values = [*elements, *select_field(states.acknowledged, prop.counted_field)]
    if lost:
        assessment = _describe_lost(prop, tally, lost, _select(values, lost))
    elif duplicated:
        assessment = _describe_duplicated(prop, tally, _select(values, duplicated))
    elif applied:
        assessment = _describe_applied(prop, tally, _select(values, applied))
    elif invented:
        assessment = _describe_invented(prop, tally, _select(values, invented))
    else:
        assessment = HOLDS

    is_certain = lost or (duplicated and not tally.values_repeat)
    if baseline is None and assessment is not HOLDS and not is_certain:
        assessment = _without_baseline(assessment)

    compared = len(tally.acked) if tally.distinct else tally.acked.total()
    if may_lose and compared:
        compared = sum(count for key, count in tally.result.items() if tally.is_known(key))
    distance = sum(offending.total() for offending in (lost, duplicated, applied, invented))
    return replace(assessment, compared=compared, distance=distance)


def assess_count(
    prop: QueryProperty, states: OperationStates, count: float, baseline: float | None
) -> Assessment:
    """Check a count that a query returned against the operations that were sent.

    `baseline` is the count before the workload began, or None if it is unknown. The increase since
    then must be at least the number of acknowledged operations in `states`. Each operation that was
    in progress or has an unknown outcome may add one more.
    """
    low = len(states.acknowledged)
    high = low + len(states.open)
    added = count - (baseline or 0)
    if low <= added <= high:
        return replace(HOLDS, compared=low)
    bounds = f"{low:,}" if low == high else f"{low:,} to {high:,}"
    initial = f" ({format_query_value(baseline)} before the workload)" if baseline else ""
    assessment = wrong_result(
        AppFindingCode.PROPERTY_WRONG_COUNT,
        f"found {format_query_value(count)}{initial}, but {bounds} {prop.counted_operation} "
        "operations took effect",
        is_shortfall=added < low,
        distance=max(low - added, added - high),
    )
    return _without_baseline(assessment) if baseline is None and added > high else assessment


def _without_baseline(surplus: Assessment) -> Assessment:
    """Downgrade a "too many results" failure to an undecided assessment.

    This is used when the query's result before the workload is unknown, because initial data could
    then explain the surplus.
    """
    return undecided(
        AppFindingCode.PROPERTY_NO_BASELINE,
        f"{surplus.message}, which initial data could explain",
        "Make the query succeed before the workload starts: create what it reads when the service "
        "starts, and give the service a `healthcheck` that waits for that.",
        distance=surplus.distance,
    )


def _select(values: Sequence[Any], keys: Multiset) -> list[Any]:
    """Return one element of `values` for each equality key in `keys`."""
    by_key = {equality_key(value): value for value in values}
    return [by_key[key] for key in keys]


def _describe_lost(
    prop: QueryProperty, tally: ValueTally, lost: Multiset, values: list[Any]
) -> Assessment:
    """Build the failure report for acknowledged values missing from a query result.

    `lost` counts the missing occurrences of each value. `values` lists those values for display.
    """
    total = len(tally.acked) if tally.distinct else tally.acked.total()
    fraction = f"{lost.total():,} of {total:,}"
    status = "lost" if prop.kind is PropertyKind.EVENTUALLY else "missing"
    return wrong_result(
        AppFindingCode.PROPERTY_ITEMS_MISSING,
        f"{fraction} missing: {format_sample(values)}",
        related_values=values,
        label="missing",
        is_shortfall=True,
        missing_count=lost.total(),
        summary=f"{fraction} acknowledged {pluralize_name(prop.counted_operation)} {status}",
        hint=DISTINCT_HINT if all(tally.result[key] == 1 for key in lost) else "",
    )


def _describe_duplicated(prop: QueryProperty, tally: ValueTally, values: list[Any]) -> Assessment:
    """Build the failure report for `values` that occur too often in a query result."""
    sent = tally.acked + tally.open
    names = pluralize_name(prop.counted_operation)
    how = "more often than sent" if tally.values_repeat and not tally.distinct else "more than once"
    return wrong_result(
        AppFindingCode.PROPERTY_ITEMS_DUPLICATED,
        f"{len(values):,} found {how}: {format_sample(values)}",
        related_values=values,
        label=f"found {how}",
        summary=f"{len(values):,} of {sent.total():,} {names} duplicated",
        hint=REPEATS_HINT if tally.distinct else "",
    )


def _describe_applied(prop: QueryProperty, tally: ValueTally, values: list[Any]) -> Assessment:
    """Build the failure report for `values` that took effect despite being rejected."""
    names = pluralize_name(prop.counted_operation)
    return wrong_result(
        AppFindingCode.PROPERTY_REJECTED_APPLIED,
        f"{len(values):,} found although rejected: {format_sample(values)}",
        related_values=values,
        label="rejected, but applied",
        summary=f"{len(values):,} of {tally.rejected.total():,} rejected {names} took effect",
    )


def _describe_invented(prop: QueryProperty, tally: ValueTally, values: list[Any]) -> Assessment:
    """Build the failure report for `values` that a query found but no operation sent."""
    name = prop.counted_operation
    allowance = tally.allowance
    explained = f" (unknown outcomes explain at most {allowance:,})" if allowance else ""
    return wrong_result(
        AppFindingCode.PROPERTY_ITEMS_INVENTED,
        f"{len(values):,} found that belong to no {name}{explained}: {format_sample(values)}",
        hint=OTHERS_HINT,
    )
