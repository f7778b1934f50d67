"""Look up the seeded bugs that the `bug` option of a bundled system or workload selects.

The bugs are defined in bench/bugs, so they exist only in a checkout of the project.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import cast

from weaklink.harness.base.errors import UserError, nearest
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.plugins import of_checkout
from weaklink.harness.contracts.workload import Variant, Workload
from weaklink.harness.plan.schema import Named, Plan


def system_bugs(name: str) -> Mapping[str, Variant]:
    """Return the seeded bugs of a system, by name. Raises OptionError without a checkout."""
    from weaklink.systems import BUGS

    return _load_bugs(BUGS.get(name, ()))


def workload_bugs(name: str = "") -> Mapping[str, Variant]:
    """Return the seeded bugs of a workload, or of all workloads if no name is given."""
    from weaklink.workloads import BUGS

    return _load_bugs({module: None for owner, module in BUGS.items() if name in ("", owner)})


def bugs_in_plan(plan: Plan) -> dict[str, Variant]:
    """Return the seeded bugs that a plan selects. Names that cannot be looked up are omitted."""
    selected: dict[str, Variant] = {}
    for component, lookup in ((plan.system, system_bugs), (plan.workload, workload_bugs)):
        if "bug" in component.options:
            name = str(component.options["bug"])
            with suppress(UserError, KeyError):
                selected[name] = lookup(component.name)[name]
    return selected


def without_bug(component: Named) -> Named:
    """Return a system or workload without its `bug` option."""
    return Named(component.name, {k: v for k, v in component.options.items() if k != "bug"})


def select_bug(name: object, known: Mapping[str, Variant]) -> Variant:
    """Return the bug with this name, or raise OptionError."""
    if not isinstance(name, str) or name not in known:
        message = f"unknown {name!r}: {nearest(str(name), set(known))}"
        raise OptionError(("bug",), message, OptionCode.UNKNOWN_NAME)
    return known[name]


def inject_workload_bug(workload: Workload, workload_name: str, bug: object) -> Workload:
    """Return the workload with a seeded bug. Raises OptionError if the bug does not apply to it."""
    known = workload_bugs(workload_name)
    is_known = isinstance(bug, str) and bug in known
    variant = select_bug(bug, known if is_known else _applicable(known, workload) or known)
    try:
        return cast(Workload, variant.make(workload))
    except (TypeError, ValueError) as error:
        others = ", ".join(sorted(_applicable(known, workload)))
        message = f"{bug} is not a bug of this workload: one of {others}"
        raise OptionError(("bug",), message, OptionCode.UNSUPPORTED) from error


def _applicable(known: Mapping[str, Variant], workload: Workload) -> dict[str, Variant]:
    applicable = {}
    for name, variant in known.items():
        with suppress(TypeError, ValueError, AttributeError):
            variant.make(workload)
            applicable[name] = variant
    return applicable


def _load_bugs(modules: Iterable[str]) -> dict[str, Variant]:
    try:
        return {name: it for module in modules for name, it in of_checkout(module).VARIANTS.items()}
    except UserError as error:
        raise OptionError(("bug",), str(error), OptionCode.UNSUPPORTED) from error
