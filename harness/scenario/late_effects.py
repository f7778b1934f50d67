"""Recognize the effects of an earlier case among those of later requests."""

from __future__ import annotations

from collections.abc import Iterable

from weaklink.checker.effects.reference import count_features, find_deviations
from weaklink.harness.contracts.effects import (
    ChangeKind,
    EffectFeature,
    EffectReference,
    Effects,
    Measure,
    TableKey,
)
from weaklink.harness.contracts.scenarios import RequestProfile


def drop_masked(effects: Effects, profiles: Iterable[RequestProfile]) -> Effects:
    """Return the changes outside any request that the masks of `profiles` do not explain."""
    references = [it.reference for it in profiles]
    masked = {feature for it in references for feature in it.masked}
    expected = {feature for it in references for feature, _ in it.expected}
    keys = {it.key for it in find_deviations(EffectReference((), (*masked,)), effects)}
    keys |= {it.key for it in count_features(effects) if it in expected}
    return tuple(it for it in effects if it.key in keys)


class IdentityLog:
    """Remembers the values that identify one execution, such as the ID of an order.

    Counts cannot tell a failed request that was applied from a late duplicate of an earlier one.
    """

    def __init__(self) -> None:
        self._normal, self._faulted = set[EffectFeature](), set[EffectFeature]()
        self._reused_columns = set[tuple[TableKey, str]]()

    def add_normal(self, effects: Effects) -> None:
        """Learn which columns repeat their values without a fault."""
        values = _list_values(effects)
        self._reused_columns |= {(it.key, it.column) for it in values & self._normal}
        self._normal |= values

    def add_faulted(self, effects: Effects) -> Effects:
        """Return the changes that have an identifying value of an earlier faulted request."""
        values = _list_values(effects)
        identifying = {(it.key, it.column) for it in self._normal} - self._reused_columns
        keys = {it.key for it in values & self._faulted if (it.key, it.column) in identifying}
        self._faulted |= values
        return tuple(it for it in effects if it.key in keys)


def _list_values(effects: Effects) -> set[EffectFeature]:
    new = tuple(it for it in effects if it.key.kind in (ChangeKind.INSERT, ChangeKind.CALL))
    return {it for it in count_features(new) if it.measure is Measure.VALUE}
