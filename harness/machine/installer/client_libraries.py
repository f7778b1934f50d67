"""Make installed client libraries importable in the controller's process.

Python cannot unload a module reliably, so a process keeps the first version that it imports. A run
that needs another one must move to a new process.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from importlib.machinery import PathFinder

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.machine.installer.installation import Installation, get_cache_directory

_pinned_in_process: Installation | None = None


class LibraryConflictError(InfrastructureError):
    """This process already uses another version of a library than a run needs."""

    def __init__(self, problem: str) -> None:
        super().__init__(problem, code=ErrorCode.DEPENDENCY_MISSING)


def is_in_own_environment(module: str) -> bool:
    """Return whether a module can be imported without any installation from the cache."""
    return PathFinder.find_spec(module, _list_own_import_path()) is not None


def use_libraries(pinned: Installation | None, fallbacks: Sequence[Installation]) -> None:
    """Import from `pinned` before Weaklink's own environment, and from `fallbacks` after it.

    Raises:
        LibraryConflictError: If that is too late in this process.
    """
    global _pinned_in_process
    earlier = _pinned_in_process
    if earlier and (pinned is None or pinned.directory != earlier.directory):
        raise LibraryConflictError(
            f"this process uses {earlier} for an earlier plan: run this plan in another process"
        )
    first = []
    if pinned:
        _check_not_imported(pinned)
        _pinned_in_process = pinned
        first.append(pinned.site_packages)
    last = [installation.site_packages for installation in fallbacks]
    sys.path[:] = [*first, *_list_own_import_path(), *last]


def _list_own_import_path() -> list[str]:
    cache = f"{get_cache_directory()}/"
    return [entry for entry in sys.path if not str(entry).startswith(cache)]


def _check_not_imported(pinned: Installation) -> None:
    for name in sorted(set(_list_requested_modules(pinned))):
        origin = getattr(sys.modules.get(name), "__file__", None)
        if origin and not origin.startswith(pinned.site_packages):
            raise LibraryConflictError(
                f"the clients need {pinned}, but {origin} is already imported: "
                f"import {name} only inside the functions that use it"
            )


def _list_requested_modules(installation: Installation) -> Iterator[str]:
    """Yield the top-level modules of the packages, but not those of their dependencies."""
    from importlib.metadata import distributions  # Slow to import.

    for distribution in distributions(path=[installation.site_packages]):
        if distribution.read_text("REQUESTED") is not None:
            for file in distribution.files or ():
                yield file.parts[0].partition(".")[0]
