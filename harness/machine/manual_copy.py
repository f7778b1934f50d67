"""Copy the manual to a directory in which its commands can be run."""

from __future__ import annotations

import shutil
from pathlib import Path

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.extensions import list_optional_packages
from weaklink.harness.base.manual import MANUAL_ROOT, PAGES_OUTSIDE_DOCS

_PARTS = (*PAGES_OUTSIDE_DOCS, "docs", "plans")  # Of Weaklink and each optional package.
_OMITTED = shutil.ignore_patterns("__pycache__", "site", "results", ".venv")  # Only in a checkout.


def copy_manual(destination: Path) -> None:
    """Copy the pages, their examples and the bundled plans to a new directory.

    The files keep their relative paths, which the pages' links and commands use.

    Raises:
        UserError: If the directory is not empty, or cannot be written.
    """
    parts = [Path(package, name) for package in ("", *list_optional_packages()) for name in _PARTS]
    if any(destination.resolve().is_relative_to(MANUAL_ROOT / part) for part in parts):
        raise UserError(f"{destination} is inside the manual: name another directory")
    try:
        destination.mkdir(parents=True, exist_ok=True)
        if any(destination.iterdir()):
            raise UserError(f"{destination} is not empty: name a new directory")
        for part in parts:
            _copy_part(MANUAL_ROOT / part, destination / part)
    except OSError as error:
        raise UserError(f"cannot copy the manual to {destination}: {error}") from error


def _copy_part(source: Path, target: Path) -> None:
    if source.is_dir():
        shutil.copytree(source, target, ignore=_OMITTED)
    elif source.is_file():
        target.parent.mkdir(exist_ok=True)
        shutil.copy(source, target)
