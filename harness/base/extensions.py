"""The seam between the harness and its optional packages, such as apps/.

The harness imports no optional package, and works without any. A top-level package of `weaklink`
is optional if it has a module `registrations`. It reaches the harness in two ways.

**It adds entries to tables.** The harness declares an `ExtensionPoint` next to the interface that
the entries implement, and `registrations` has a dictionary with the same name:

    FAULTS = {"http": "weaklink.example.http_fault:http_fault"}

That module contains only strings, so an entry is imported only by the runs that use it. Read an
`ExtensionPoint` as a dictionary of the built-in entries that are listed there. A package cannot
replace any of them. Only a command can be wrapped, to give it more options (`EXTENDED_COMMANDS`).

**It gives its own plans a kind.** An entry of `PLAN_SECTIONS` adds keys to plans, and may return a
`PlanKind` (plan/kind.py) for a plan. That struct names the subclasses that build, check, report
and fuzz this plan. Every other plan has the standard kind, and uses the harness's own classes.

A package defines its own codes for findings, gaps, errors and notes, and describes them to the
harness in `PACKAGE_CODES` (base/package_codes.py). Saved results hold codes as strings.

This is not a public plugin system. Users name their own components as "module:factory".
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from functools import cache
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import TypeVar

from weaklink.harness.base.plugins import LazyRegistry

_PACKAGE_DIR = Path(__file__).absolute().parents[2]

T = TypeVar("T")


@cache
def list_optional_packages() -> tuple[str, ...]:
    """Return the name of each optional package that is present, which is also its directory."""
    return tuple(
        package
        for package in sorted(os.listdir(_PACKAGE_DIR))
        if (_PACKAGE_DIR / package / "registrations.py").is_file()
    )


@cache
def load_registrations() -> tuple[ModuleType, ...]:
    """Import and return the `registrations` module of each optional package that is present."""
    return tuple(
        import_module(f"weaklink.{package}.registrations") for package in list_optional_packages()
    )


class ExtensionPoint(LazyRegistry[T]):
    """The harness's own components of one kind, followed by those of the optional packages.

    Args:
        table: The name of the table in a `registrations` module.
        built_in: The "module:name" reference of each of the harness's own components.

    Raises:
        ValueError: If two components have the same name.
    """

    def __init__(self, table: str, built_in: Mapping[str, str] | None = None) -> None:
        import_paths = dict(built_in or {})
        for module in load_registrations():
            for name, import_path in getattr(module, table, {}).items():
                if name in import_paths:
                    raise ValueError(
                        f"{module.__name__}.{table}: {name!r} is already registered, "
                        f"as {import_paths[name]}"
                    )
                import_paths[name] = import_path
        super().__init__(import_paths)
