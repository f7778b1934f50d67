"""Compare a migrated plan with one that a user wrote, and that therefore has today's defaults."""

from __future__ import annotations

from weaklink.harness.plan.migration import format_1, format_2
from weaklink.harness.plan.migration.prerelease import PRERELEASE_SYSTEM_DEFAULTS
from weaklink.harness.plan.schema import ComponentSpec


def omit_former_defaults(saved: ComponentSpec, current: ComponentSpec) -> ComponentSpec:
    """Return a saved workload or system without the former defaults that `current` does not set.

    They do not make it another test: a failure with them is also a failure without them.

    >>> saved = ComponentSpec("set", {"keys": 2, "stale_reads": True, "delete_ratio": 0.0})
    >>> omit_former_defaults(saved, ComponentSpec("set")).options
    {'keys': 2}
    """
    defaults = [
        *PRERELEASE_SYSTEM_DEFAULTS.get(saved.name, {}).items(),
        *format_1.get_workload_defaults(saved.name).items(),
        *format_2.get_workload_defaults(saved.name).items(),
    ]
    options = {
        key: value
        for key, value in saved.options.items()
        if key in current.options or (key, value) not in defaults
    }
    return ComponentSpec(saved.name, options)
