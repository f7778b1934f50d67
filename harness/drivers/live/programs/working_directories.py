"""Protect the directories that a plan names in `cwd` from the programs that run in them.

An overlay file system at the directory's own path is preferred. It costs nothing, and it also
covers the absolute paths in virtual environments and editable installations. It needs a private
mount namespace. Without one, the programs run in a copy.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import tempfile
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.child_env import (
    child_environment,
    set_directory_copies,
)
from weaklink.harness.drivers.live.processes.libc import LIBC, call_libc

MAX_COPY_BYTES = 2 * 10**9
_KERNEL_DIRECTORIES = ("/dev", "/proc", "/sys")
_MS_REC_BIND = 0x1000 | 0x4000
_MNT_DETACH = 2


class ChangeStorage(NamedTuple):
    """Where the changes to the protected directories are stored."""

    changes: Path  # Has the copies, and the upper directories of the overlays.
    scratch: Path  # Is on the same mount, and has the overlays' work directories.
    kept: Collection[Path]  # Directories that stay real. One of them contains the two above.


class WorkingDirectories:
    """The private versions of the user's directories in one run. The creator must call `close`.

    Attributes:
        notes: What the user must know about directories that had to be copied.
    """

    def __init__(self, run_dir: Path) -> None:
        self._kept = [run_dir.resolve()]
        self._run_dir = run_dir.resolve()
        self._mounts = ExitStack()
        self.notes: list[RunNote] = []

    def keep_real(self, directory: Path) -> None:
        """Exempt a directory from a later `protect`, as the run's own directory always is."""
        self._kept.append(directory.resolve())

    def protect(self, directories: Collection[str]) -> None:
        """Keep the run's processes from changing `directories`, which are resolved paths.

        Call this in the run's thread, before any process starts.

        Raises:
            InfrastructureError: If a directory is missing or cannot be protected.
        """
        for directory in directories:
            if not os.path.isdir(directory):
                raise _make_error(directory, "there is no such directory")
        paths = self._select_paths(directories)
        if not paths:
            return

        store = self._create_storage()
        if not self._mount_overlays(paths, store):
            self._check_storage(
                store, {store.changes / path.parts[1] for path in paths if path.name}
            )
            set_directory_copies({str(path): str(self._copy(path, store)) for path in paths})

    def close(self) -> None:
        """Remove the overlays. The copies are removed with the run's temporary directory."""
        set_directory_copies({})
        self._mounts.close()

    def _select_paths(self, directories: Collection[str]) -> list[Path]:
        """Return those of `directories` that need an overlay or a copy."""
        return _find_outermost(map(Path, directories))

    def _create_storage(self) -> ChangeStorage:
        # The run's temporary directory is removed even if the controller is killed.
        temporary = Path(child_environment()["TMPDIR"]).resolve()
        hidden = Path(tempfile.mkdtemp(prefix=".cwd-", dir=temporary))
        return ChangeStorage(hidden, hidden, [*self._kept, temporary])

    def _check_storage(self, store: ChangeStorage, used: Collection[Path]) -> None:
        """Let a subclass whose storage is not new check which of its entries are `used`."""

    def _mount_overlays(self, paths: Collection[Path], store: ChangeStorage) -> bool:
        """Mount overlays with their data in `store`, and return whether that was possible."""
        if not unshare.has_private_mounts():
            return False
        project = Path.cwd()
        covered = _find_outermost([*paths, *self._find_link_targets(paths)])
        # Programs also reach the rest of the project, as in ../db.sqlite3.
        with_project = _find_outermost([*covered, project])
        for directories in (with_project, covered):
            with suppress(OSError), ExitStack() as mounts:
                mounts.callback(os.chdir, project)
                _overlay_directories(directories, store, mounts)
                self._check_storage(
                    store, {store.changes / _name_upper(path) for path in directories}
                )
                os.chdir(project)  # The thread is still in the directory under the overlay.
                self._mounts = mounts.pop_all()
                return True
        return False

    def _find_link_targets(self, paths: Collection[Path]) -> list[Path]:
        """Return the other directories that symbolic links in `paths` give access to."""
        found = list(paths)
        pending = list(paths)
        while pending:
            for link in _find_links(pending.pop(), self._is_excluded):
                target = Path(os.path.realpath(link))
                if _is_kernel_path(target) or any(map(target.is_relative_to, found)):
                    continue
                if os.path.isdir(target):
                    found.append(target)
                    pending.append(target)
                elif os.path.isdir(target.parent):  # SQLite writes its journal next to the target.
                    found.append(target.parent)
        return found

    def _is_excluded(self, directory: Path) -> bool:
        """Return whether a directory holds Git's or Weaklink's data, which programs do not need."""
        return directory.name == ".git" or holds_results(directory, self._run_dir)

    def _copy(self, source: Path, store: ChangeStorage) -> Path:
        """Copy a directory into `store`, add a note about it, and return the copy."""
        copy = store.changes / source.relative_to(source.anchor)
        copier = _DirectoryCopier(lambda path: path in store.kept or self._is_excluded(path))
        try:
            if not copy.exists():  # Otherwise an earlier run has left it.
                copier.copy(source, copy)
        except OSError as error:
            raise _make_error(str(source), f"it cannot be copied: {error}") from None
        message = (
            f"an overlay cannot be mounted on {source}, so programs ran in a copy. They can still "
            "change the original through absolute paths, such as those of an editable installation"
        )
        if copier.shared:
            message += f". Virtual environments were not copied: {', '.join(copier.shared)}"
        self.notes.append(RunNote(NoteCode.NO_FILESYSTEM_ISOLATION, message))
        return copy


class _DirectoryCopier:
    """Copies a directory tree so that no symbolic link leads from the copy to the user's files.

    Attributes:
        shared: The exceptions. These are virtual environments, which do not work at another path.
    """

    def __init__(self, is_excluded: Callable[[Path], bool]) -> None:
        self._is_excluded = is_excluded
        self._copies: dict[Path, Path] = {}  # By the resolved root of each copied tree.
        self._size = 0
        self.shared: list[str] = []

    def copy(self, source: Path, copy: Path) -> None:
        """Copy the file or directory at the resolved path `source`. Raises OSError."""
        self._copies[source] = copy
        self._copy_entry(source, copy)

    def _copy_entry(self, source: Path, copy: Path) -> None:
        if source.is_symlink():
            self._copy_link(Path(os.path.realpath(source)), copy)
        elif not os.access(source, os.R_OK):
            return  # It is a link's missing target, or programs could not read it either.
        elif source.is_file():
            self._size += source.stat().st_size
            if self._size > MAX_COPY_BYTES:
                raise OSError(f"it has more than {MAX_COPY_BYTES / 1e9:g} GB")
            shutil.copy2(source, copy)
        elif source.is_dir():
            if is_virtual_environment(source) and copy.parent.exists():
                self.shared.append(str(source))
                copy.symlink_to(source)
                return
            copy.mkdir(parents=True)
            for entry in sorted(source.iterdir()):
                if not self._is_excluded(entry):
                    self._copy_entry(entry, copy / entry.name)

    def _copy_link(self, target: Path, copy: Path) -> None:
        """Link `copy` to the copy of `target`, or make it that copy if there is none yet."""
        root = next(filter(target.is_relative_to, self._copies), None)
        if root is not None:
            copy.symlink_to(self._copies[root] / target.relative_to(root))
        elif _is_kernel_path(target):
            copy.symlink_to(target)
        else:
            self.copy(target, copy)


def _overlay_directories(
    directories: Collection[Path], store: ChangeStorage, mounts: ExitStack
) -> None:
    """Mount an overlay on each directory, and register its removal in `mounts`.

    Args:
        directories: The directories, of which none contains another.
        store: Where the overlays keep their changes.
        mounts: Receives the callbacks that unmount.

    Raises:
        OSError: If an overlay cannot be mounted, or would hide another mount.
    """
    mount_points = [point for point in unshare.list_mount_points() if point != store.scratch]
    with ExitStack() as descriptors:

        def pin(path: str | Path) -> str:
            """Return a path to `path` that mounts do not hide, and that needs no escaping."""
            descriptor = os.open(path, os.O_PATH)
            descriptors.callback(os.close, descriptor)
            return f"/proc/self/fd/{descriptor}"

        pinned = {path: pin(path) for path in store.kept}
        changes = pin(store.changes)
        scratch = pin(store.scratch)
        for directory in directories:
            if any(directory in point.parents for point in mount_points):
                raise OSError(f"a file system is mounted below {directory}")
            upper = f"{changes}/{_name_upper(directory)}"
            work = tempfile.mkdtemp(dir=scratch)
            os.makedirs(upper, exist_ok=True)
            shutil.copymode(directory, upper)
            options = f"lowerdir={pin(directory)},upperdir={upper},workdir={work},userxattr"
            target = os.fsencode(directory)
            call_libc("mount", b"overlay", target, b"overlay", 0, options.encode())
            mounts.callback(LIBC.umount2, target, _MNT_DETACH)
            for path, original in pinned.items():
                if path.is_relative_to(directory):
                    call_libc(
                        "mount", original.encode(), os.fsencode(path), None, _MS_REC_BIND, None
                    )


def _name_upper(directory: Path) -> str:
    """Return the name under which every run stores the changes to a directory."""
    return hashlib.sha256(os.fsencode(directory)).hexdigest()[:16]


def _find_links(directory: Path, is_excluded: Callable[[Path], bool]) -> Iterator[Path]:
    """Yield the symbolic links in a tree, except those inside installed packages."""
    if is_virtual_environment(directory):
        return
    lists_packages = "node_modules" in directory.parts[-2:]  # Or those of a scope, such as @types.
    with suppress(OSError), os.scandir(directory) as entries:
        for entry in entries:
            if entry.is_symlink():
                yield Path(entry.path)
            elif entry.is_dir() and not is_excluded(Path(entry.path)):
                if not lists_packages or entry.name.startswith("@"):
                    yield from _find_links(Path(entry.path), is_excluded)


def _find_outermost(paths: Iterable[Path]) -> list[Path]:
    """Return those of `paths` that are not inside another one."""
    unique = set(paths)
    return sorted(path for path in unique if unique.isdisjoint(path.parents))


def holds_results(directory: Path, run_dir: Path) -> bool:
    """Return whether a directory is `run_dir`, or the results directory that contains it."""
    if directory == run_dir:
        return True
    return directory in run_dir.parents[:2] and (directory / "current").is_symlink()


def is_virtual_environment(directory: Path) -> bool:
    """Return whether a directory is a virtual environment of venv or conda, and nothing else."""
    has_marker = any(os.path.exists(directory / name) for name in ("pyvenv.cfg", "conda-meta"))
    return has_marker and not any(directory.glob("*.py"))


def _is_kernel_path(path: Path) -> bool:
    return any(map(path.is_relative_to, _KERNEL_DIRECTORIES))


def _make_error(directory: str, problem: str) -> InfrastructureError:
    return InfrastructureError(
        f"cannot run programs in {directory}: {problem}", code=ErrorCode.CWD_UNAVAILABLE
    )
