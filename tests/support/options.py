"""Helpers for testing typed options."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

import pytest

from weaklink.harness.base.options import OptionErrors, convert_options, format_path, options_type
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.interfaces.workload import Workload
from weaklink.harness.plan.schema import Plan


def option_errors(call: Callable[..., object], *args: Any, **kwargs: Any) -> list[tuple[str, str]]:
    """Return the dotted path and the code of each OptionError that the call must raise."""
    with pytest.raises(OptionErrors) as raised:
        call(*args, **kwargs)
    return [(format_path(error.path), error.code) for error in raised.value.errors]


def invalid_paths(call: Callable[..., object], *args: Any, **kwargs: Any) -> list[str]:
    """Return the dotted path of each OptionError that the call must raise."""
    return [path for path, _ in option_errors(call, *args, **kwargs)]


def plan_errors(plan: Plan) -> list[tuple[str, str]]:
    """Return the dotted path and the code of each error in a plan's components."""
    return [(format_path(error.path), error.code) for error in find_plan_errors(plan)]


def build_workload(
    factory: Callable[..., Workload], *, nodes: Sequence[str], rng: Random, **options: Any
) -> Workload:
    """Build a workload from options as a plan writes them."""
    options_class = options_type(factory)
    assert options_class is not None
    return factory(convert_options(options_class, options), nodes=nodes, rng=rng)
