"""Find, set and validate the settings and cluster sizes that a plan or its system declares safe.

A setting is named by its path below the plan's `system`, such as "snapshot_every",
"environment.MODE" or "services.api.replicas".
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.build.resolved_plan import ResolvedPlan
from weaklink.harness.build.system_config import without_path
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.guarantees import SafeValues, SettingRange
from weaklink.harness.interfaces.system import all_node_ids
from weaklink.harness.plan.fuzz_options import NO_FUZZ_OPTIONS
from weaklink.harness.plan.schema import PROGRAM, SERVICES, ComponentSpec, Plan
from weaklink.nemesis.tolerance import STOPPED_NODE_CANNOT_LEAVE, STOPPED_NODE_REMOVALS
from weaklink.systems import EXTERNAL_SYSTEMS, get_system_traits


def flatten_options(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return a component's options by the names of settings.

    >>> flatten_options({"timeout": "1s", "settings": {"log.size": 5}})
    {'timeout': '1s', 'settings.log.size': 5}
    """
    flat = {}
    for option, value in options.items():
        if isinstance(value, Mapping):
            for key, entry in flatten_options(value).items():
                flat[f"{option}.{key}"] = entry
        else:
            flat[option] = value
    return flat


def find_safe_settings(base: ResolvedPlan) -> dict[str, SafeValues]:
    """Return the declared settings that a search may vary in a base plan.

    An option that the plan sets keeps its value, unless the plan itself declares it safe.
    """
    plan = base.plan
    chosen = {*flatten_options(plan.system.options), *base.workload.system_options}
    declared = base.system.capabilities.safe_settings
    settings = {name: values for name, values in declared.items() if name not in chosen}
    settings.update(plan.fuzz.safe_settings)
    return {name: values for name, values in settings.items() if not plan.pins_setting(name)}


def change_settings(system: ComponentSpec, values: Mapping[str, Any]) -> ComponentSpec:
    """Return a plan's `system` with new values for some settings, which are given by name.

    >>> services = ComponentSpec("services", {"services": {"db": "etcd"}})
    >>> change_settings(services, {"services.db.etcd.settings.log.size": 5}).options
    {'services': {'db': {'etcd': {'settings': {'log.size': 5}}}}}
    """
    options = system.options
    for name, value in values.items():
        options = _replace_at_path(options, _split_setting_name(name), value)
    return ComponentSpec(system.name, options)


def omit_settings(system: ComponentSpec, names: Iterable[str]) -> ComponentSpec:
    """Return a plan's `system` without some of the settings that it has, so that defaults apply."""
    options = system.options
    for name in names:
        options = without_path(options, _split_setting_name(name))
    return ComponentSpec(system.name, options)


def _split_setting_name(name: str) -> list[str]:
    """Return the keys that lead to a setting. The key of an entry in an option may contain dots."""
    parts = name.split(".")
    option_index = 0
    if parts[0] == "services" and len(parts) > 3:
        option_index = 3 if parts[2] in EXTERNAL_SYSTEMS else 2
    elif parts[0] == "services":
        return parts
    if parts[option_index] == "per_node":
        return parts
    return name.split(".", option_index + 1)


def _replace_at_path(data: Any, path: Sequence[str], value: Any) -> dict[str, Any]:
    """Return a copy of nested mappings with `value` at `path`. Missing mappings are created."""
    if isinstance(data, str):  # A database service is given by its name alone.
        data = {data: {}}
    entries = dict(data) if isinstance(data, Mapping) else {}
    key, *rest = path
    entries[key] = _replace_at_path(entries.get(key), rest, value) if rest else value
    return entries


def explain_invalid_setting(base: ResolvedPlan, name: str, values: SafeValues) -> str:
    """Return why the system rejects one of a setting's values, or "" if it accepts them all."""
    system = base.plan.system
    if problem := _explain_unknown_owner(system.options, _split_setting_name(name)):
        return problem
    if isinstance(values, SettingRange):
        values = (values.min, values.max)
    for value in values:
        for error in base.with_changes(system=change_settings(system, {name: value})).errors:
            if error.code is OptionCode.UNKNOWN_KEY:
                return _explain_unknown_option(base.plan, name, error)
            return error.message
    return ""


def _explain_unknown_owner(options: Any, path: Sequence[str]) -> str:
    """Return an error message if `path` names a service or a placeholder that the plan lacks.

    A value for it would define a new one, which nothing uses.
    """
    for key, next_key in pairwise(path):
        options = options.get(key, {}) if isinstance(options, Mapping) else {}
        if key in ("services", "per_node") and next_key not in (options or ()):
            hint = f": {suggest_spelling(next_key, options)}" if options else ""
            return f"the system's `{key}` has no entry {next_key!r}{hint}"
    return ""


def _explain_unknown_option(plan: Plan, name: str, error: OptionError) -> str:
    if plan.system.name not in (PROGRAM, SERVICES):
        return error.message  # It suggests one of the system's options.
    hint = (
        "to vary a value in a command or a file, write a placeholder there, define it in "
        "`per_node`, and declare `per_node.NAME.default`"
    )
    if plan.system.name == SERVICES:
        hint += "; a setting of a service starts with `services.SERVICE.`"
    return f"the system has no option {name!r}: {hint}"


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
    yield from _check_excluded_features(resolved.system, options.excluded_features)
    for name, values in options.safe_settings.items():
        if problem := explain_invalid_setting(resolved, name, values):
            yield OptionError(("fuzz", "safe_settings", name), problem)
    if options.cluster_sizes and get_system_traits(resolved.plan.system.name).has_services:
        message = "each service has its own size; list `services.NAME.replicas` in `safe_settings`"
        yield OptionError(("fuzz", "cluster_sizes"), message, OptionCode.CONFLICT)
        return
    for size in options.cluster_sizes:
        if errors := resolved.with_changes(nodes=size).errors:
            message = f"with `nodes: {size}`, {errors[0].message}"
            yield OptionError(("fuzz", "cluster_sizes"), message, OptionCode.CONFLICT)


def _check_excluded_features(system: ExternalSystem, names: Iterable[str]) -> Iterator[OptionError]:
    known: set[str] = set()
    for service in map(system.service_of, all_node_ids(system)):
        known.update(feature.name for feature in service.capabilities.features)
        known.update(service.capabilities.maintenance_tasks)
    for name in names:
        if name not in known:
            message = f"no spelling or task is called {name!r}: {suggest_spelling(name, known)}"
            yield OptionError(("fuzz", "excluded_features", name), message, OptionCode.UNKNOWN_NAME)
