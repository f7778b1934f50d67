"""Modules that are imported by name: of the user's own, and those that only a checkout has."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from traceback import extract_tb
from typing import Any

import weaklink
from weaklink.harness.base.errors import UserError

# What the rooms were imported as before they were in `weaklink`; other projects have such folders.
OLD_NAMES = {"harness", "checker", "systems", "workloads", "nemesis"}
OF_CHECKOUT = ("weaklink.bugs", "weaklink.papers")  # the folders of bench/ that no wheel has


def own(where: str) -> Any:
    """What "module:name" names, imported now. Raises UserError that says why that cannot be."""
    module, _, name = where.partition(":")
    try:
        return getattr(import_module(module), name)
    except ModuleNotFoundError as error:
        hint = "" if module.startswith("weaklink.") else "; PYTHONPATH says where to look"
        if Path(f"{error.name}.py").is_file():
            hint = f"; {error.name}.py is here: put PYTHONPATH=. before the command"
        raise UserError(_renamed(error) or f"{error}{hint}") from error
    except (ImportError, AttributeError, TypeError, ValueError, SyntaxError) as error:
        raise UserError(str(error)) from error


def of_checkout(name: str, whose: str = "") -> Any:
    """A module of weaklink.bugs or weaklink.papers. Raises UserError, which begins with `whose`,
    where weaklink was installed without them."""
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        if error.name not in OF_CHECKOUT:
            raise
        what = "planted bugs and papers' measurements come with a checkout of the project only"
        raise UserError(f"{whose}{what} (pip install -e CHECKOUT)") from error


def _renamed(error: ModuleNotFoundError) -> str | None:
    """What to write instead of the old names of our modules, where one of these was not found."""
    missing = str(error.name)
    if missing.partition(".")[0] not in OLD_NAMES:
        return None
    for frame in reversed(extract_tb(error.__traceback__)):
        imports = dict(_old_imports(Path(frame.filename)))
        public = [name for names in imports.values() for name in names if name in weaklink.__all__]
        if not imports or ("." in missing and not public):  # a folder of theirs has that name
            continue
        line = f": from weaklink import {', '.join(public)}" if public else ""
        place = f"{frame.filename}:{frame.lineno}"
        what = f"{next(iter(imports))!r} is now imported as weaklink{line}"
        return f"{place}: {what} (CHANGELOG.md has the table)"
    return None


def _old_imports(path: Path) -> Iterator[tuple[str, list[str]]]:
    """The modules that a file imports by old names, in its order, with what it takes of each."""
    if not path.is_file():
        return
    for node in ast.walk(ast.parse(path.read_bytes())):
        if isinstance(node, ast.ImportFrom) and not node.level:
            imports = [(str(node.module), [alias.name for alias in node.names])]
        elif isinstance(node, ast.Import):
            imports = [(alias.name, []) for alias in node.names]
        else:
            continue
        yield from (entry for entry in imports if entry[0].partition(".")[0] in OLD_NAMES)
