"""Let the optional packages of Weaklink add components to the harness.

The harness imports no optional package. It declares an `ExtensionPoint` next to the interface that
the components implement. A top-level package of `weaklink` contributes through its module
`registrations`, which has one table for each extension point:

    FAULTS = {"http": "weaklink.example.http_fault:http_fault"}

That module contains only strings, so a component is imported only by the runs that use it.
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


def find_subclass(base: type[T]) -> type[T]:
    """Return the subclass that the table `SUBCLASSES` has under a class's name, or else `base`."""
    return ExtensionPoint[type[T]]("SUBCLASSES").get(base.__name__, base)
