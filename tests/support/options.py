"""Helpers for testing typed options."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from weaklink.harness.base.options import OptionErrors, format_path


def option_errors(call: Callable[..., object], *args: Any, **kwargs: Any) -> list[tuple[str, str]]:
    """Return the dotted path and the code of each OptionError that the call must raise."""
    with pytest.raises(OptionErrors) as raised:
        call(*args, **kwargs)
    return [(format_path(error.path), error.code) for error in raised.value.errors]
