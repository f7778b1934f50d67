"""Mark the functions that a host must not call on its event loop."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Any])

SLOW_FUNCTIONS: set[Callable[..., Any]] = set()


def slow_call(function: F) -> F:
    """Make `Host.call` run a function in a thread, because it may take seconds.

    On the event loop, it would stall all clients and faults. Other functions are called directly,
    because a thread costs more than they do.
    """
    SLOW_FUNCTIONS.add(function)
    return function
