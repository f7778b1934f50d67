"""Modules that are imported by name: of the user's own, and those that only a checkout has."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError

# Earlier versions were imported under these top-level names.
LEGACY_PACKAGE_NAMES = {"harness", "checker", "systems", "workloads", "nemesis"}
DEV_PACKAGES = ("weaklink.bugs", "weaklink.papers")  # the folders of bench/ that no wheel has


def import_object(import_path: str) -> Any:
    """What "module:name" names, imported now. Raises UserError that says why that cannot be."""
    module, _, name = import_path.partition(":")
    try:
        return getattr(import_module(module), name)
    except ModuleNotFoundError as error:
        hint = "" if module.startswith("weaklink.") else "; PYTHONPATH says where to look"
        if Path(f"{error.name}.py").is_file():
            hint = f"; {error.name}.py is here: put PYTHONPATH=. before the command"
        elif error.name in LEGACY_PACKAGE_NAMES:
            hint += "; if you meant Weaklink's package, import its public names from `weaklink`"
        raise UserError(f"{error}{hint}", code=ErrorCode.IMPORT_FAILED) from error
    except (ImportError, AttributeError, TypeError, ValueError, SyntaxError) as error:
        raise UserError(str(error), code=ErrorCode.IMPORT_FAILED) from error


def import_dev_module(name: str) -> Any:
    """A module of weaklink.bugs or weaklink.papers. Raises UserError where
    weaklink was installed without them."""
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        if error.name not in DEV_PACKAGES:
            raise
        message = "planted bugs and papers' measurements come with a checkout of the project only"
        raise UserError(
            f"{message} (pip install -e CHECKOUT)", code=ErrorCode.IMPORT_FAILED
        ) from error
