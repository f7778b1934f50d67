"""Emulate the action `upload-artifact` of GitHub Actions."""

from __future__ import annotations

import shutil
from pathlib import Path


def copy_artifact(workspace: Path, path_input: str, destination: Path) -> None:
    """Copy the files that the action would upload, given its input `path`.

    That input is one directory, followed by `!PATTERN` exclusions. Like the action, this follows
    symbolic links, omits hidden files, and rejects names that some file systems do not allow.
    """
    top, *exclusions = path_input.split()
    excluded = {
        path for pattern in exclusions for path in workspace.glob(pattern.removeprefix("!"))
    }

    def ignore(directory: str, names: list[str]) -> list[str]:
        return [name for name in names if name.startswith(".") or Path(directory, name) in excluded]

    shutil.copytree(workspace / top, destination, ignore=ignore)
    assert not [path for path in destination.rglob("*") if set(path.name) & set('":<>|*?\r\n')]
