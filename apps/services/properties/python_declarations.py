"""What a plan's Python code declares, as plain data.

The declarations are recorded in the history, so that a saved run can be checked without that code.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct, ValidationError, convert, to_builtins

from weaklink.apps.services.op_templates import ALL_FIELDS
from weaklink.apps.services.properties.syntax import PythonProperty
from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op, observation

DECLARATIONS_F = "declarations"  # The `f` of the event that lists Python operations and properties.


class PythonOperation(Struct, frozen=True):
    """An operation of a `User` class. See `weaklink.operation` for the attributes.

    `inputs` names the operations of which it receives an earlier successful one.
    """

    name: str
    weight: float = 1
    read_only: bool = False
    min_ok_ops: int | None = None
    timeout: Nanos | None = None
    inputs: tuple[str, ...] = ()
    strict: bool = False
    retry_for: Nanos = 0

    @property
    def dependencies(self) -> frozenset[str]:
        """The operations that must have succeeded before this one can be invoked."""
        return frozenset(self.inputs)

    @property
    def expressions(self) -> Mapping[str, str]:
        """The values of an invocation: all fields of each input."""
        return {name: f"{name}.{ALL_FIELDS}" for name in self.inputs}

    @property
    def composed_fields(self) -> Mapping[str, str]:
        """Nothing, because the method composes its own values."""
        return {}

    @property
    def is_deletion(self) -> bool:
        """Whether it may delete one of its inputs. Its requests are not known in advance."""
        return bool(self.inputs) and not self.read_only


class PythonDeclarations(Struct, frozen=True):
    """The operations and properties that a plan's Python code defines."""

    operations: tuple[PythonOperation, ...] = ()
    properties: tuple[PythonProperty, ...] = ()

    def __bool__(self) -> bool:
        return bool(self.operations or self.properties)

    def to_op(self) -> Op:
        """Return the history event that records the declarations."""
        return observation(DECLARATIONS_F, to_builtins(self))


def find_declarations(history: History) -> PythonDeclarations:
    """Return the declarations that a history records. They are empty if it has none."""
    for op in history.observations(DECLARATIONS_F):
        try:
            return convert(op.value, PythonDeclarations)
        except ValidationError:
            continue
    return PythonDeclarations()
