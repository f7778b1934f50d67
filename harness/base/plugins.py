"""Import user-defined plugins and development-only modules by name."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError

# Earlier versions were imported under these top-level names.
LEGACY_PACKAGE_NAMES = {"harness", "checker", "systems", "workloads", "nemesis"}
DEV_PACKAGES = ("weaklink.bugs", "weaklink.papers")  # Directories of bench/, not in the wheel.


def import_object(import_path: str) -> Any:
    """Import and return the object that "module:name" refers to.

    Raises:
        UserError: If the import fails.
    """
    module, _, name = import_path.partition(":")
    try:
        return getattr(import_module(module), name)
    except ModuleNotFoundError as error:
        hint = "" if module.startswith("weaklink.") else "; add its directory to PYTHONPATH"
        if Path(f"{error.name}.py").is_file():
            hint = f"; {error.name}.py is in the current directory: run with PYTHONPATH=."
        elif error.name in LEGACY_PACKAGE_NAMES:
            hint += "; if you meant Weaklink's package, import its public names from `weaklink`"
        raise UserError(f"{error}{hint}", code=ErrorCode.IMPORT_FAILED) from error
    except (ImportError, AttributeError, TypeError, ValueError, SyntaxError) as error:
        raise UserError(str(error), code=ErrorCode.IMPORT_FAILED) from error


def import_dev_module(name: str) -> Any:
    """Import a module of `weaklink.bugs` or `weaklink.papers`.

    Raises:
        UserError: If Weaklink was installed without these packages.
    """
    try:
        return import_module(name)
    except ModuleNotFoundError as error:
        if error.name not in DEV_PACKAGES:
            raise
        message = "seeded bugs and paper reproductions require a source checkout of Weaklink"
        raise UserError(
            f"{message} (pip install -e CHECKOUT)", code=ErrorCode.IMPORT_FAILED
        ) from error
