"""Find, set and validate the settings and cluster sizes that a plan or its system declares safe.

A setting's name is one that `overrides` accepts, an option of the system, or "OPTION.KEY" for an
entry of an option such as `settings` or `environment`.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.contracts.external_system import ExternalSystem
from weaklink.harness.contracts.fault_tolerance import (
    STOPPED_NODE_CANNOT_LEAVE,
    STOPPED_NODE_REMOVALS,
)
from weaklink.harness.contracts.guarantees import SafeValues, SettingRange
from weaklink.harness.plan.fuzz_options import NO_FUZZ_OPTIONS
from weaklink.harness.plan.schema import SETTING_PATTERN, ComponentSpec
from weaklink.harness.runner.building.resolved_plan import ResolvedPlan
from weaklink.systems import get_system_traits


def flatten_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return a component's options by the names of settings.

    >>> flatten_options({"timeout": "1s", "settings": {"log.size": 5}})
    {'timeout': '1s', 'settings.log.size': 5}
    """
    flat = {}
    for option, value in options.items():
        if isinstance(value, Mapping):
            flat.update({f"{option}.{key}": entry for key, entry in value.items()})
        else:
            flat[option] = value
    return flat


def find_safe_settings(base: ResolvedPlan) -> dict[str, SafeValues]:
    """Return the declared settings that a search may vary in a base plan of a program or database.

    An option that the plan sets keeps its value, unless the plan itself declares it safe.
    """
    plan = base.plan
    chosen = {*flatten_options(plan.system.options), *base.workload.system_options}
    declared = base.system.capabilities.safe_settings
    settings = {name: values for name, values in declared.items() if name not in chosen}
    settings.update(plan.fuzz.safe_settings)
    return {name: values for name, values in settings.items() if not plan.pins_setting(name)}


def make_setting_change(current: ResolvedPlan, name: str, value: Any) -> dict[str, Any]:
    """Return the fields of the plan that must change to give a setting this value."""
    plan = current.plan
    if name in current.settings and re.fullmatch(SETTING_PATTERN, str(value)):
        return {"overrides": {**plan.overrides, name: value}}
    options = dict(plan.system.options)
    option, _, key = name.partition(".")
    entries = options.get(option, {})
    if key and isinstance(entries, Mapping):
        options[option] = {**entries, key: value}
    else:
        options[name] = value
    return {"system": ComponentSpec(plan.system.name, options)}


def explain_invalid_setting(base: ResolvedPlan, name: str, values: SafeValues) -> str:
    """Return why the system rejects one of a setting's values, or "" if it accepts them all."""
    if isinstance(values, SettingRange):
        values = (values.min, values.max)
    for value in values:
        for error in base.with_changes(**make_setting_change(base, name, value)).errors:
            if error.code is not OptionCode.UNKNOWN_KEY:
                return error.message
            if name in base.settings:
                return f"expected a value such as {base.settings[name]}, got {value!r}"
            hint = suggest_spelling(name, set(base.settings)) if base.settings else error.message
            return f"the system has no setting {name!r}: {hint}"
    return ""


def check_fuzz_options(resolved: ResolvedPlan) -> Iterator[OptionError]:
    """Yield an error for each fault, setting or size under `fuzz` that the system rejects."""
    options = resolved.plan.fuzz
    if options == NO_FUZZ_OPTIONS or resolved.errors:
        return
    if resolved.valid_system is None or resolved.valid_workload is None:  # They were not imported.
        return
    if not isinstance(resolved.system, ExternalSystem):
        message = "applies only to a database, an adapter, or a system with a `command`"
        yield OptionError(("fuzz",), message, OptionCode.UNSUPPORTED)
        return

    if resolved.system.capabilities.members_remove_themselves:
        for index, entry in enumerate(options.list_tolerated()):
            if entry.fault in STOPPED_NODE_REMOVALS:
                path = ("fuzz", "tolerated_faults", index)
                yield OptionError(path, STOPPED_NODE_CANNOT_LEAVE, OptionCode.CONFLICT)
    for name, values in options.safe_settings.items():
        if problem := explain_invalid_setting(resolved, name, values):
            yield OptionError(("fuzz", "safe_settings", name), problem)
    if options.cluster_sizes and get_system_traits(resolved.plan.system.name).has_services:
        message = "each service has its own size; list `SERVICE replicas` in `safe_settings`"
        yield OptionError(("fuzz", "cluster_sizes"), message, OptionCode.CONFLICT)
        return
    for size in options.cluster_sizes:
        if errors := resolved.with_changes(nodes=size).errors:
            message = f"with `nodes: {size}`, {errors[0].message}"
            yield OptionError(("fuzz", "cluster_sizes"), message, OptionCode.CONFLICT)
