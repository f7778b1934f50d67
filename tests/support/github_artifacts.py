"""Emulate the actions `upload-artifact` and `download-artifact` of GitHub Actions."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path


def copy_artifact(workspace: Path, path_input: str, destination: Path) -> None:
    """Copy the files that the action would upload, given the directory in its input `path`.

    Like the action, this follows symbolic links, omits hidden files, rejects names that some file
    systems do not allow, and creates no artifact if there are no files.
    """
    if not any(path.is_file() for path in (workspace / path_input).rglob("*")):
        return
    shutil.copytree(workspace / path_input, destination, ignore=shutil.ignore_patterns(".*"))
    assert not [path for path in destination.rglob("*") if set(path.name) & set('":<>|*?\r\n')]


def download_artifacts(artifacts: Path, inputs: Mapping[str, object], workspace: Path) -> None:
    """Unpack the artifacts that match a pattern. Since version 5, a single one has no directory."""
    matches = list(artifacts.glob(str(inputs["pattern"])))
    for artifact in matches:
        target = workspace / str(inputs["path"])
        if len(matches) > 1 and str(inputs.get("merge-multiple")) != "True":
            target /= artifact.name
        shutil.copytree(artifact, target, dirs_exist_ok=True, copy_function=shutil.copyfile)
