"""Look up the seeded bugs that the `bug` option of a bundled system or workload selects.

The bugs are defined in bench/bugs, which is imported only if a plan names one.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import cast

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.plugins import import_seeded_bugs
from weaklink.harness.interfaces.workload import SeededVariant, Workload
from weaklink.harness.plan.schema import ComponentSpec, Plan


def system_bugs(name: str) -> Mapping[str, SeededVariant]:
    """Return the deliberate bugs that can be enabled in the system `name`, by bug name."""
    from weaklink.systems import SEEDED_BUG_MODULES

    return _load_bugs(SEEDED_BUG_MODULES.get(name, ()))


def workload_bugs(name: str = "") -> Mapping[str, SeededVariant]:
    """Return the seeded bugs of a workload, or of all workloads if no name is given."""
    from weaklink.workloads import SEEDED_BUG_MODULES

    return _load_bugs(
        {module: None for owner, module in SEEDED_BUG_MODULES.items() if name in ("", owner)}
    )


def list_bugs_by_owner() -> dict[str, Mapping[str, SeededVariant]]:
    """Return the seeded bugs of each bundled system, and those of the workloads."""
    from weaklink.systems import SEEDED_BUG_MODULES

    bugs = {f"system {name}": system_bugs(name) for name in SEEDED_BUG_MODULES}
    return {**bugs, "workloads of zookeeper": workload_bugs()}


def bugs_in_plan(plan: Plan) -> dict[str, SeededVariant]:
    """Return the seeded bugs that a plan selects. Names that cannot be looked up are omitted."""
    selected: dict[str, SeededVariant] = {}
    for component, lookup in ((plan.system, system_bugs), (plan.workload, workload_bugs)):
        if "bug" in component.options:
            name = str(component.options["bug"])
            with suppress(KeyError):
                selected[name] = lookup(component.name)[name]
    return selected


def without_bug(component: ComponentSpec) -> ComponentSpec:
    """Return a system or workload without its `bug` option."""
    return ComponentSpec(component.name, {k: v for k, v in component.options.items() if k != "bug"})


def select_bug(name: object, bugs: Mapping[str, SeededVariant]) -> SeededVariant:
    """Return the bug with this name, or raise OptionError."""
    if not isinstance(name, str) or name not in bugs:
        message = f"unknown bug {name!r}: {suggest_spelling(str(name), set(bugs))}"
        raise OptionError(("bug",), message, OptionCode.UNKNOWN_NAME)
    return bugs[name]


def inject_workload_bug(workload: Workload, workload_name: str, bug: object) -> Workload:
    """Return a variant of the workload that contains the seeded bug named `bug`.

    Raise OptionError if that bug is unknown or does not apply to this workload.
    """
    bugs = workload_bugs(workload_name)
    if isinstance(bug, str) and bug in bugs:
        variant = bugs[bug]
    else:  # This raises an error, which should suggest only bugs that apply.
        variant = select_bug(bug, _applicable_bugs(bugs, workload) or bugs)
    try:
        return cast(Workload, variant.apply(workload))
    except (TypeError, ValueError) as error:
        others = ", ".join(sorted(_applicable_bugs(bugs, workload)))
        message = f"{bug} does not apply to this workload: expected one of {others}"
        raise OptionError(("bug",), message, OptionCode.UNSUPPORTED) from error


def _applicable_bugs(
    bugs: Mapping[str, SeededVariant], workload: Workload
) -> dict[str, SeededVariant]:
    """Return those of the seeded `bugs` that can be applied to this workload, by name."""
    applicable = {}
    for name, variant in bugs.items():
        with suppress(TypeError, ValueError, AttributeError):
            variant.apply(workload)
            applicable[name] = variant
    return applicable


def _load_bugs(modules: Iterable[str]) -> dict[str, SeededVariant]:
    """Import these modules of seeded bugs, and return all their bugs by name."""
    return {
        name: variant
        for module in modules
        for name, variant in import_seeded_bugs(module).VARIANTS.items()
    }
