"""The type of the `level` option, which names isolation and consistency levels."""

from __future__ import annotations

from typing import Annotated

from weaklink.harness.base.options import ScalarType


def _validate_levels(text: str) -> str:
    """Return a comma-separated list of levels unchanged, or raise if one is unknown."""
    from weaklink.checker.transactions import TransactionChecker  # It is slow to import.

    TransactionChecker(text)
    return text


IsolationLevels = Annotated[
    str, ScalarType("an isolation level", {"type": "string"}, _validate_levels)
]
