"""Warn about the values of a valid plan that its author may have meant differently.

Each warning says what the value means, and shows how to write each reading explicitly.
"""

from __future__ import annotations

import json
import warnings
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from weaklink import systems
from weaklink.harness.base.durations import SECOND, Nanos, format_duration
from weaklink.harness.base.errors import PlanWarning
from weaklink.harness.base.options import (
    OptionCode,
    OptionPath,
    Options,
    is_duration_option,
    options_type,
)
from weaklink.harness.build.components import system_factory
from weaklink.harness.drivers.sim.options import SimOptions
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.plan.yaml_source import PlanNode
from weaklink.nemesis.catalog import PARTITION
from weaklink.nemesis.faults import REGISTRY as FAULTS
from weaklink.nemesis.targets import (
    GroupsTarget,
    NodeSetTarget,
    Target,
    dump_targets,
    list_names,
    parse_targets,
)

# Other tools, such as Toxiproxy, take these in milliseconds.
_LATENCY_KEYS = ("delay", "jitter", "latency")


def warn_about_ambiguities(plan: Plan, tree: PlanNode) -> None:
    """Issue a PlanWarning for each ambiguous value of a valid plan, with its location in `tree`."""
    for path, message in _find_ambiguities(plan):
        issue = tree.locate_issue(path, message, OptionCode.INVALID_VALUE)
        warnings.warn(str(issue), PlanWarning, stacklevel=3)


def _find_ambiguities(plan: Plan) -> Iterator[tuple[OptionPath, str]]:
    limit = plan.time_limit
    if plan.system.name in systems.REGISTRY:
        struct = options_type(system_factory(plan.system.name))
        yield from _find_missing_units(("system",), struct, plan.system.options, limit)
    yield from _find_missing_units(("driver_options",), SimOptions, plan.driver_options, limit)
    for index, fault in enumerate(plan.nemesis):
        if fault.name not in FAULTS:
            continue
        if message := _explain_bare_list(fault):
            yield ("nemesis", index, "targets"), message
        struct = options_type(FAULTS[fault.name])
        yield from _find_missing_units(("nemesis", index), struct, fault.options, limit)


def _find_missing_units(
    path: OptionPath, struct: type[Options] | None, options: Mapping[str, Any], time_limit: Nanos
) -> Iterator[tuple[OptionPath, str]]:
    """Yield a warning for each number of seconds that is probably meant as milliseconds."""
    for key, value in options.items():
        if not (struct and value and isinstance(value, int) and is_duration_option(struct, key)):
            continue
        meaning = f"{value} means {value} s"
        if abs(value) * SECOND > time_limit:
            meaning += f", which exceeds the run's {format_duration(time_limit)}"
        elif key not in _LATENCY_KEYS:
            continue
        yield (*path, key), f"{meaning}; did you mean `{value}ms`? Otherwise write `{value}s`"


def _explain_bare_list(fault: ComponentSpec) -> str:
    """Return a warning if `targets` is a list of which an injection affects only one entry."""
    if not isinstance(fault.options.get("targets"), list):
        return ""
    targets = parse_targets(fault.options)
    if len(targets) == 1:
        return ""
    forms = {"to keep this meaning": _to_yaml(targets)}
    if all(isinstance(target, NodeSetTarget) for target in targets):
        names = tuple(dict.fromkeys(list_names(targets)))
        together = _to_yaml([NodeSetTarget(names)])
        if fault.name != PARTITION.name:
            forms["to affect all at once"] = together
        else:
            groups = GroupsTarget(tuple(target.names for target in targets))
            forms["to cut them off from each other"] = _to_yaml([groups])
            if all(len(group) == 1 for group in groups.groups):
                forms["to isolate them as one group"] = together
    lines = [f"  {purpose}, write `{form}`" for purpose, form in forms.items()]
    return "\n".join(["each injection picks only one entry of this list", *lines])


def _to_yaml(targets: Sequence[Target]) -> str:
    ((key, value),) = dump_targets(targets).items()
    return f"{key}: {json.dumps(value)}".replace('"', "")  # Valid targets never need quotes.
