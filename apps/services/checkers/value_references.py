"""Find the requests of custom operations that refer to a value from an earlier operation.

A history does not record that `show` took its `order_id` from the `id` of an `order`. A field is
therefore taken for a reference if each of its values had been acknowledged before, always in the
same field of the same other operation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op

FieldValue = int | str


class ValueReference(Struct, frozen=True):
    """A field of the operation `f` whose values come from other operations.

    Attributes:
        created: When each value was first acknowledged.
    """

    f: str
    field: str
    created: Mapping[FieldValue, Nanos]

    def value_of(self, invocation: Op) -> FieldValue:
        """Return the value that an invocation of `f` refers to."""
        value: FieldValue = invocation.value[self.field]
        return value

    def creation_time(self, invocation: Op) -> Nanos:
        """Return when the value that an invocation of `f` refers to was first acknowledged."""
        return self.created[self.value_of(invocation)]


def scalar_fields(op: Op) -> dict[str, FieldValue]:
    """Return the integer and string fields of a custom operation."""
    fields = op.value if isinstance(op.value, dict) else {}
    return {name: value for name, value in fields.items() if isinstance(value, int | str)}


def find_value_references(calls: Sequence[Call]) -> Iterator[ValueReference]:
    """Yield each field of a custom operation that refers to values from other operations."""
    invocations: dict[str, list[Op]] = {}
    acknowledged: dict[tuple[str, str], dict[FieldValue, Nanos]] = {}
    for call in calls:
        invocations.setdefault(call.invoke.f, []).append(call.invoke)
        if not call.is_ok:
            continue
        for name, value in scalar_fields(call.last_op).items():
            times = acknowledged.setdefault((call.invoke.f, name), {})
            times[value] = min(times.get(value, call.end_time), call.end_time)
    for f, ops in invocations.items():
        for name in scalar_fields(ops[0]):
            uses = [(scalar_fields(op).get(name), op.time) for op in ops]
            sources = [
                times
                for (source, _), times in acknowledged.items()
                if source != f and all(value in times and times[value] <= at for value, at in uses)
            ]
            if sources:
                values = {op.value[name] for op in ops}
                created = {value: max(times[value] for times in sources) for value in values}
                yield ValueReference(f, name, created)
