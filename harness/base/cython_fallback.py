"""The part of the `cython` module that kernels use, for running them without Cython installed."""

from __future__ import annotations

from typing import Any, TypeVar

T = TypeVar("T")

compiled = False


def cclass(definition: T) -> T:
    """Return a decorated class or function unchanged."""
    return definition


cfunc = final = inline = cclass


def declare(c_type: type[T], value: Any = None, *, visibility: str = "private") -> T:
    """Return the initial value of a C variable."""
    return value  # type: ignore[no-any-return]
