"""Check registers whose versions only rise, such as etcd's revisions or Consul's indexes.

The operations are those of the model `versioned-register`, but an update may take any version above
the current one. If its response does not say which, the next operation that names a version does.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any, NamedTuple

from msgspec import UNSET

from weaklink.checker.base.op_queries import group_by_key, is_list
from weaklink.checker.interface import CheckBudget, CheckStages, StagedChecker
from weaklink.checker.linearizability.checker import LinearizabilityChecker
from weaklink.checker.models.base import OBSERVER, UNKNOWN, UPDATE, Model
from weaklink.checker.models.register import (
    VersionedRegisterModel,
    get_version,
    interpret_failed_cas,
    is_pair,
)
from weaklink.harness.history.formatting import format_value
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import freeze, values_equal

_UPDATES = frozenset({"write", "put", "cas"})


class RisingVersionsChecker(StagedChecker):
    """Checks that each key is a linearizable register whose version rises with each update.

    Args:
        initial: The value before any write.
        version: The version of that value.
    """

    name = "linearizable"

    def __init__(self, initial: Any = None, version: int = 0) -> None:
        self._initial = freeze(initial)
        self._version = version

    def check_in_stages(self, history: History, budget: CheckBudget) -> CheckStages:
        """Search for a linearization, in which the acknowledged updates are in version order."""
        model = _RisingRegisterModel(self._initial, self._version, group_by_key(history.calls))
        return LinearizabilityChecker(model, imported=True).check_in_stages(history, budget)


class _State(NamedTuple):
    """The state of a register.

    Attributes:
        value: Its value.
        version: Its version or, if that is not known yet, the last known one, which is lower.
        excluded: None if `version` is exact. Otherwise the versions that it is known not to have.
    """

    value: Any
    version: int
    excluded: frozenset[int] | None = None


class _RisingRegisterModel(Model):
    """The sequential model. It knows the versions in the history only to prune the search."""

    name = "rising-versions"
    operations = VersionedRegisterModel.operations
    aliases = VersionedRegisterModel.aliases
    informative_errors = VersionedRegisterModel.informative_errors
    interpret_failure = interpret_failed_cas

    def __init__(self, initial: Any, version: int, keys: Sequence[Sequence[Call]]) -> None:
        self._initial = _State(initial, version)
        # For an acknowledged version, one that must have been reached before it on every key.
        self._predecessors: dict[int, int] = {}
        # The versions that an update without a reported version may have taken.
        self._unattributed: set[int] = set()
        for calls in keys:
            updates = (call for call in calls if call.is_ok and call.invoke.f in _UPDATES)
            reported = {_parse_version(call.result) for call in updates} - {None}
            for previous, later in pairwise([version, *sorted(filter(None, reported))]):
                self._predecessors[later] = min(previous, self._predecessors.get(later, previous))
            named = {number for call in calls for number in _list_named_versions(call)}
            self._unattributed |= named - reported - {version}

    def initial(self) -> Any:
        return self._initial

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        return VersionedRegisterModel().validate_op(f, value, result)

    def kind(self, f: str, value: Any, result: Any) -> int:
        if f in _UPDATES:
            return UPDATE
        named = {get_version(result), value[0] if f == "refused" else None}
        return OBSERVER if self._unattributed.isdisjoint(named) else UPDATE

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        state = _State(*state)
        if f == "write":
            return self._update(state, value, result)
        if f == "cas":
            expected = self._observe(state, value[0])
            return expected and self._update(expected, value[1], result)
        if result is not UNKNOWN and result is not None:
            is_value_wrong = is_pair(result) and not values_equal(result[0], state.value)
            version = result[1] if is_pair(result) else result
            if is_value_wrong or (f == "refused" and version == value[0]):
                return None
            return self._observe(state, version)
        if f == "read":
            return state
        if state.excluded is None:
            return None if state.version == value[0] else state
        return state._replace(excluded=state.excluded | (self._unattributed & {value[0]}))

    def _observe(self, state: _State, version: int) -> _State | None:
        """Return the state after it was seen to have `version`, or None if it cannot have that."""
        if state.excluded is None:
            return state if state.version == version else None
        if version > state.version and version in self._unattributed - state.excluded:
            return _State(state.value, version)
        return None

    def _update(self, state: _State, value: Any, result: Any) -> _State | None:
        version = get_version(result)
        if version is None:
            return _State(value, state.version, frozenset())
        if is_pair(result) and not values_equal(result[0], value):
            return None
        if self._predecessors.get(version, state.version) <= state.version < version:
            return _State(value, version)
        return None

    def format_state(self, state: Any) -> str:
        value, version, excluded = state
        return f"{format_value(value)} {'at' if excluded is None else 'after'} version {version}"


def _parse_version(result: Any) -> int | None:
    version = result[1] if is_list(result, 2) else result
    return version if type(version) is int else None


def _list_named_versions(call: Call) -> list[int]:
    """Return the versions that a call expected or saw."""
    versions = []
    if call.invoke.f == "cas" and is_list(call.invoke.value, 2):
        versions.append(_parse_version(call.invoke.value[0]))
    if call.last_op.observed is not UNSET:
        versions.append(_parse_version(call.last_op.observed))
    if call.is_ok:
        versions.append(_parse_version(call.result))
    return [version for version in versions if version is not None]
