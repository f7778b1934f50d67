"""The values that the user's code exchanges with Weaklink, and their conversion to JSON data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Set
from enum import Enum
from typing import Any

from weaklink.harness.history.op import INFO
from weaklink.systems.databases.sql.client import to_json_value

_INTEGER_RANGE = range(-(2**63), 2**64)  # What MessagePack can encode.


class OperationRecord(Mapping[str, Any]):
    """The fields of one operation. `order.id` and `order["id"]` are the same.

    Attributes:
        outcome: "ok", "fail" or "info". It is "info" while the operation is in progress.
        start_time: When it was invoked, in seconds since the start of the workload.
        end_time: When it completed, or None if it is in progress or indeterminate.
    """

    def __init__(
        self,
        fields: Mapping[str, Any],
        outcome: str = INFO,
        times: tuple[float | None, float | None] = (None, None),
        history_index: int | None = None,
    ) -> None:
        self._fields = fields
        self._history_index = history_index
        self.outcome = outcome
        self.start_time, self.end_time = times

    def __getattribute__(self, name: str) -> Any:
        """Return a field. Fields take precedence over attributes, except over mapping methods."""
        if not name.startswith("_") and name in self._fields and not hasattr(Mapping, name):
            return self._fields[name]
        return super().__getattribute__(name)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        known = ", ".join(self._fields) or "none"
        raise AttributeError(f"the operation has no field {name!r}: it has {known}")

    def __getitem__(self, name: str) -> Any:
        return self._fields[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._fields)

    def __len__(self) -> int:
        return len(self._fields)

    def __repr__(self) -> str:
        return repr(self._fields)


def to_json_data(value: Any) -> Any:
    """Return a copy of a value as JSON data, in the form in which an SQL query would return it.

    >>> from uuid import UUID
    >>> to_json_data({"a": (1, {"y", "x"}), 2: UUID(int=1)})
    {'a': [1, ['x', 'y']], '2': '00000000-0000-0000-0000-000000000001'}
    """
    if isinstance(value, Enum):
        return to_json_data(value.value)
    if isinstance(value, Mapping):
        return {str(key): to_json_data(item) for key, item in value.items()}
    if isinstance(value, Set):
        return sorted(map(to_json_data, value), key=lambda item: (len(repr(item)), repr(item)))
    if isinstance(value, list | tuple):
        return [to_json_data(item) for item in value]
    value = to_json_value(value)
    if isinstance(value, bool) or value is None:
        return value
    # Encoders reject subclasses, such as BSON's Int64.
    if isinstance(value, int):
        return int(value) if int(value) in _INTEGER_RANGE else str(value)
    if isinstance(value, float):
        return float(value)
    return value.encode(errors="backslashreplace").decode()


def is_opaque_object(value: Any) -> bool:
    """Return whether a value is not JSON data, and its class does not define `__str__`.

    >>> from types import SimpleNamespace
    >>> from uuid import UUID
    >>> [*map(is_opaque_object, (SimpleNamespace(id=1), UUID(int=1), (1,), None))]
    [True, False, False, False]
    """
    is_data = isinstance(value, Mapping | Set | list | tuple | int | float | None)
    return not is_data and not any("__str__" in vars(base) for base in type(value).__mro__[:-1])
