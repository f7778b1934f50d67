"""Keep Weaklink's results out of build contexts, where they would invalidate the build cache.

The classic builder reads only the context's own .dockerignore, which belongs to the user. So a
context that has results is copied without them. The builder still applies .dockerignore to the
copy; this module reads it only to avoid copying what is certain to be ignored.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath
from typing import Any

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.results.file_ownership import list_outputs

IGNORE_FILE = ".dockerignore"


class IgnoreRules:
    """The patterns of a .dockerignore file."""

    def __init__(self, lines: Iterable[str]) -> None:
        self._rules: list[tuple[bool, Sequence[str]]] = []
        for line in lines:
            pattern = line.strip()
            if not pattern or line.startswith("#"):
                continue

            is_exception = pattern.startswith("!")
            parts = os.path.normpath(pattern.removeprefix("!").strip()).strip("/").split("/")
            # Go and Python interpret these kinds of patterns differently.
            is_ambiguous = any(
                "[" in part or "\\" in part or ("**" in part and part != "**") for part in parts
            )
            if not is_ambiguous:
                self._rules.append((is_exception, parts))
            elif is_exception:  # Assume that the exception matches everything.
                self._rules.append((True, ["**"]))

    def ignores_tree(self, path: PurePosixPath) -> bool:
        """Return whether a path and everything below it are certain to be ignored."""
        for is_exception, pattern in reversed(self._rules):
            if _matches(pattern, path.parts, or_below=is_exception):
                return not is_exception
        return False


def _matches(pattern: Sequence[str], parts: Sequence[str], *, or_below: bool) -> bool:
    """Return whether a pattern matches a path, a parent, or optionally any path below it."""
    if not (pattern and parts):
        return not pattern or or_below
    if pattern[0] == "**":
        tails = (parts[index:] for index in range(len(parts)))
        return or_below or any(_matches(pattern[1:], tail, or_below=False) for tail in tails)
    return fnmatchcase(parts[0], pattern[0]) and _matches(pattern[1:], parts[1:], or_below=or_below)


@contextmanager
def exclude_results(build: Mapping[str, Any], scratch: Path) -> Iterator[dict[str, Any]]:
    """Yield a `build` section whose contexts have no results. Any copies are made in `scratch`.

    Raises:
        InfrastructureError: If a context cannot be copied.
    """
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        changed = {**build}
        dockerfile = build.get("dockerfile", "Dockerfile")
        changed["context"] = _stage(build["context"], dockerfile, Path(directory, "context"))
        if changed["context"] != build["context"] and "dockerfile_inline" not in build:
            path = Path(build["context"], dockerfile)
            if not path.resolve().is_relative_to(build["context"]) or ".." in path.parts:
                changed["dockerfile"] = os.path.normpath(path)
        if others := build.get("additional_contexts"):
            changed["additional_contexts"] = {
                name: _stage(context, "Dockerfile", Path(directory, f"context{index}"))
                for index, (name, context) in enumerate(others.items())
            }
        yield changed


def _stage(context: str, dockerfile: str, target: Path) -> str:
    """Return the path of a build context that contains none of Weaklink's output files.

    If `context` has such files, the other files are copied to `target`. In both the argument and
    the result, `$$` means `$`, as in a Compose file.
    """
    root = Path(context.replace("$$", "$"))
    if not (root.is_absolute() and root.is_dir()):  # A URL, or a mistake that Compose reports.
        return context
    try:
        entries = list(_walk(root, PurePosixPath(), _read_rules(root, dockerfile)))
        if not any(is_output for _, is_output in entries):
            return context
        user_files = [path for path, is_output in entries if not is_output]
        _copy(root, [PurePosixPath(), *user_files], target)
    except OSError as error:
        raise InfrastructureError(
            f"cannot copy the build context {root}: {error}; add that path to {IGNORE_FILE}",
            code=ErrorCode.BUILD_FAILED,
        ) from None
    return str(target).replace("$", "$$")


def _read_rules(root: Path, dockerfile: str) -> list[IgnoreRules]:
    """Return the rules of the context, and any of the Dockerfile, which BuildKit prefers."""
    general = root / IGNORE_FILE
    specific = root / f"{dockerfile}{IGNORE_FILE}"
    needed = [os.path.relpath(path, root) for path in (general, specific, root / dockerfile)]
    needed.append(os.path.relpath((root / dockerfile).resolve(), root.resolve()))
    texts = [
        path.read_text("utf-8-sig", "surrogateescape") if path.exists() else ""
        for path in ([general, specific] if specific.exists() else [general])
    ]
    return [IgnoreRules([*text.splitlines(), *(f"!{path}" for path in needed)]) for text in texts]


def _walk(
    root: Path, directory: PurePosixPath, rules: Sequence[IgnoreRules]
) -> Iterator[tuple[PurePosixPath, bool]]:
    """Yield each path that a builder may read, and whether Weaklink has written it."""
    if not os.access(root / directory, os.R_OK | os.X_OK):
        return
    outputs = list_outputs(root / directory)
    for entry in list(os.scandir(root / directory)):
        path = directory / entry.name
        if not all(rule_set.ignores_tree(path) for rule_set in rules):
            yield path, entry.name in outputs
            if entry.name not in outputs and entry.is_dir(follow_symlinks=False):
                yield from _walk(root, path, rules)


def _copy(root: Path, paths: Sequence[PurePosixPath], target: Path) -> None:
    """Copy files, links and directories. What is unreadable stays so, for the builder to report."""
    root = root.resolve()
    directories = []
    for path in paths:
        source = root / path
        if source.is_symlink() and not path.name.endswith(IGNORE_FILE):
            (target / path).symlink_to(os.readlink(source))
        elif source.is_dir() and os.access(source, os.R_OK | os.X_OK):
            (target / path).mkdir()
            directories.append(path)
        elif source.is_dir():
            (target / path).mkdir(0)
        elif source.is_file() and os.access(source, os.R_OK):
            shutil.copy2(source, target / path)
        elif source.is_file():
            (target / path).touch(0)
    for path in reversed(directories):
        shutil.copystat(root / path, target / path)
