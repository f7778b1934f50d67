"""Registers: one value that is read, written, and set where it is as expected."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaklink.checker.models.base import (
    BLIND,
    OBSERVER,
    UNKNOWN,
    UPDATE,
    Model,
    OpClass,
    freeze,
    strict_equal,
)
from weaklink.harness.history import formatting


class RegisterModel(Model):
    """One value.

    - `read` (or `get`), answered the value;
    - `write` (or `put`) of a value; its answer does not matter.

    `initial` is what a read sees before any write.
    """

    name = "register"
    operations = frozenset({"read", "write"})
    echo_ops = frozenset({"read", "write", "cas"})
    aliases = {"get": "read", "put": "write"}

    def __init__(self, initial: Any = None) -> None:
        self._initial = freeze(initial)

    def initial(self) -> Any:
        """The value before any write, in a tuple so that a register can hold None."""
        return (self._initial,)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The register after a read or a write."""
        if f == "write":
            return (value,)
        return state if result is UNKNOWN or strict_equal(state[0], result) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Reads observe; writes are blind."""
        return BLIND if f == "write" else OBSERVER


def interpret_failed_cas(model: Model, f: str, value: Any, observed: Any) -> OpClass | None:
    """What a refusal tells where only a cas is refused by a comparison: what was there, or at least
    what was not."""
    return ("refused", value, observed) if f == "cas" else None


class CasRegisterModel(RegisterModel):
    """A register with compare-and-set.

    - `read` and `write` as of a register;
    - `cas` of [old, new]: the value was old, and is new; its answer does not matter.

    A compare-and-set that was refused because the value differed is `interpret_failure`, a read of what it
    observed, or of "not old" where that is not recorded.
    """

    name = "cas-register"
    operations = frozenset({"read", "write", "cas"})
    interpret_failure = interpret_failed_cas

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The register after a read, a write, a cas, or a refused cas."""
        if f == "cas":
            old, new = value
            return (new,) if strict_equal(state[0], old) else None
        if f == "refused":
            if strict_equal(state[0], value[0]):
                return None
            return state if result is UNKNOWN or strict_equal(state[0], result) else None
        return super().step(state, f, value, result)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """A compare-and-set of a value to itself only observes."""
        if f == "cas":
            return OBSERVER if strict_equal(value[0], value[1]) else UPDATE
        return super().kind(f, value, result)

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """A compare-and-set leads to its new value."""
        return (value[1],) if f == "cas" else None

    def relax(self, op_classes: Sequence[OpClass]) -> tuple[Model, list[OpClass | None]] | None:
        """A register, in which a cas writes, whatever it finds, and a refused one does nothing.
        None for a model made of this one, of which that need not be so."""
        if type(self) is not CasRegisterModel:
            return None
        relaxed_classes: list[OpClass | None] = []
        for f, value, result in op_classes:
            op_class = ("write", value[1], result) if f == "cas" else (f, value, result)
            relaxed_classes.append(None if f == "refused" else op_class)
        return RegisterModel(self._initial), relaxed_classes


class VersionedRegisterModel(Model):
    """One value and its version, a number that each change makes greater by one.

    - `read` (or `get`), answered [value, version];
    - `write` (or `put`) of a value, answered the version that it made, or [value, version], or null
      where it is not told;
    - `cas` of [version, new]: the version was that one, and the value is new; answered as a write.

    A compare-and-set that was refused because of the version is `interpret_failure`: a read of "not that
    version", or of the version, or [value, version], that it observed. `initial` is the value at
    first, `version` its version.
    """

    name = "versioned-register"
    operations = frozenset({"read", "write", "cas"})
    aliases = {"get": "read", "put": "write"}
    informative_errors = frozenset({"precondition-failed", "bad-version"})
    interpret_failure = interpret_failed_cas

    def __init__(self, initial: Any = None, version: int = 0) -> None:
        self._initial = (freeze(initial), version)

    def initial(self) -> Any:
        """The value and its version, before anything is written."""
        return self._initial

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The value and its version after an operation."""
        version = state[1]
        if f == "read":
            return state if result is UNKNOWN or strict_equal(state, result) else None
        if f == "refused":
            differs = version != value[0]
            return state if differs and is_consistent_result(state, result) else None
        if f == "cas" and version != value[0]:
            return None
        next_state = (value[1] if f == "cas" else value, version + 1)
        return next_state if is_consistent_result(next_state, result) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Reads and refusals observe; what changes the value makes the next version."""
        return OBSERVER if f in ("read", "refused") else UPDATE

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """A compare-and-set leads to the next version, a write to the version it was answered."""
        if f == "cas":
            return value[1], value[0] + 1
        version = get_version(result)
        return None if f != "write" or version is None else (value, version)

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Versions are whole numbers, and a read is answered a value with its version."""
        if f in ("cas", "refused") and not (is_pair(value) and type(value[0]) is int):
            return "a cas takes [version, new]"
        if result is UNKNOWN or (result is None and f != "read"):
            return None
        if f != "read" and type(result) is int:
            return None
        if is_pair(result) and type(result[1]) is int:
            return None
        option = "" if f == "read" else "the version or "
        return f"a {f} is answered {option}[value, version]"

    def format_state(self, state: Any) -> str:
        """ "7 at version 2"."""
        return f"{formatting.format_value(state[0])} at version {state[1]}"


def is_consistent_result(state: Any, result: Any) -> bool:
    """Whether a change or a refusal may be answered so where this is the value and its version."""
    if result is UNKNOWN or result is None:
        return True
    return strict_equal(state, result) if is_pair(result) else bool(state[1] == result)


def get_version(result: Any) -> int | None:
    """The version in an answer, None where it is not told."""
    if result is UNKNOWN or result is None:
        return None
    version: int = result[1] if is_pair(result) else result
    return version


def is_pair(value: Any) -> bool:
    """Whether it is a list of two."""
    return type(value) is tuple and len(value) == 2
