"""Classify the plain values in histories, plans and responses."""

from __future__ import annotations

from typing import Any


def is_number(value: Any) -> bool:
    """Return whether a value is an integer or a float. Booleans are not numbers."""
    return isinstance(value, (int, float)) and not isinstance(value, bool)
