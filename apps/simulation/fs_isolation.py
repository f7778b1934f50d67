"""Give the programs of every run the same files, at the same paths.

Programs see the machine's files together with their own changes. They see the run directory and
the workspace, whose real names differ in each run, at fixed paths. This uses a mount namespace
(overlay_main.py), which each process enters through the link `ns` in the workspace. The children
of a fork server do so in guest/weaklink_guest/files.py.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from weaklink.apps.simulation.overlay_main import (
    KERNEL_DIRECTORIES,
    OTHER_MOUNTS,
    STABLE_ROOT,
    STABLE_RUN_DIR,
    list_mounts,
    remove_unused_mount_point,
    writable_mounts,
)
from weaklink.harness.drivers.live.processes.libc import LIBC

OVERLAY_SCRIPT = Path(__file__).with_name("overlay_main.py")


class FileSystemView:
    """The private file system view of one run. The creator must call `close`.

    Attributes:
        run_dir: The real path of the run directory.
        unstable_reason: Why programs see the real paths. Empty if they see the stable ones.
        limitation: Which writes are not isolated, and why. Empty if all are.
        has_compiled: Whether `collect_writes` found new bytecode of installed packages.
    """

    def __init__(self, workspace: Path, run_dir: Path | None, *, isolates_writes: bool) -> None:
        """Set up the private file system mounts that simulated programs see.

        A helper process creates the mounts in new namespaces, and this call waits for it.

        Args:
            workspace: The simulation's temporary directory.
            run_dir: The directory of the nodes' files. None selects one inside `workspace`.
            isolates_writes: Whether writes to other directories go to an overlay.
        """
        workspace = workspace.resolve()
        mount_point = workspace / os.path.basename(STABLE_RUN_DIR)
        self.run_dir = (run_dir or mount_point).resolve()
        self._layers_dir = workspace / "apart"
        self._namespaces = workspace / "ns"
        for directory in (self._layers_dir, mount_point, self.run_dir):
            directory.mkdir(parents=True, exist_ok=True)

        self._overlaid = _directories_to_overlay() if isolates_writes else []
        required = [Path.cwd(), Path(tempfile.gettempdir()).resolve()] if isolates_writes else []
        args: list[str | Path] = [self._layers_dir, workspace, self.run_dir]
        args += ["--", *required, "--", *self._overlaid]
        self._helper = subprocess.Popen(
            [sys.executable, "-I", "-S", OVERLAY_SCRIPT, *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._helper.stdout
        # The helper prints a line for each path that it could not mount, with the reason.
        lines = os.fsdecode(self._helper.stdout.read()).splitlines()
        problems = {Path(path): text for path, _, text in (line.partition("\0") for line in lines)}
        if Path("/") not in problems:
            self._namespaces.symlink_to(f"/proc/{self._helper.pid}/ns")

        parent = Path(STABLE_ROOT).parent
        self._has_real_mount_point = parent not in self._overlaid or parent in problems
        self.unstable_reason = problems.get(Path("/")) or problems.pop(Path(STABLE_ROOT), "")
        self._stable_paths = (  # By real path, innermost first.
            {}
            if self.unstable_reason
            else {str(self.run_dir): STABLE_RUN_DIR, str(workspace): STABLE_ROOT}
        )

        self._failed_overlays = [path for path in problems if path.is_absolute()]
        self._protected: list[str] = []
        self.limitation = self._describe_limitation(required, problems)
        self.has_compiled = False

    def _describe_limitation(self, required: list[Path], problems: dict[Path, str]) -> str:
        """Return which writes will outlast the run and why, or "" if all are isolated."""
        for needed in required:
            message = f"files written outside {{data}}, such as in {needed}, remain after the run"
            for path, problem in problems.items():
                if needed.is_relative_to(path):
                    return f"{message}: {problem}"
            if not any(map(needed.is_relative_to, self._overlaid)):
                return f"{message}: another file system is mounted below that directory"

        if reason := problems.get(Path(OTHER_MOUNTS)):
            return f"files written to other mounts remain after the run: {reason}"
        return ""

    def protect(self, directory: str) -> bool:
        """Return whether writes to `directory` go to an overlay, and keep bytecode out of it."""
        self._protected.append(directory)
        contains = Path(directory).is_relative_to
        return any(map(contains, self._overlaid)) and not any(map(contains, self._failed_overlays))

    def to_guest_path(self, real_path: str) -> str:
        """Translate a real path to the path at which simulated programs see the same file.

        The run's directories are mounted at fixed paths, which are the same in every run. A path
        outside these directories is returned unchanged.
        """
        for real, stable in self._stable_paths.items():
            if f"{real_path}/".startswith(f"{real}/"):
                return stable + real_path.removeprefix(real)
        return real_path

    def to_real_path(self, guest_path: str) -> str:
        """Translate a path that a simulated program uses to the real path of the same file.

        This is the inverse of `to_guest_path`.
        """
        for real, stable in self._stable_paths.items():
            if f"{guest_path}/".startswith(f"{stable}/"):
                return real + guest_path.removeprefix(stable)
        return guest_path

    def make_preexec_fn(self, cwd: str) -> Callable[[], None] | None:
        """Return a `preexec_fn` for Popen that gives a child the simulation's file system.

        The function enters the simulation's Linux namespaces, and changes to the directory `cwd`.
        The result is None if the namespaces could not be created.
        """
        if not self._namespaces.is_symlink():
            return None
        paths = [f"{self._namespaces}/{name}" for name in ("user", "ipc", "mnt")]
        work_dir = os.path.abspath(cwd)
        setns = LIBC.setns

        def enter() -> None:
            for path in paths:
                fd = os.open(path, os.O_RDONLY)
                setns(fd, 0)  # This fails for the user namespace if the helper needed none.
                os.close(fd)
            os.chdir(work_dir)

        return enter

    def close(self) -> None:
        """Stop the process that keeps the mount namespace alive, and remove the mount point."""
        with self._helper:
            self._helper.kill()
        if self._has_real_mount_point:
            remove_unused_mount_point(STABLE_ROOT)

    def collect_writes(self, destination: Path) -> list[str]:
        """Move the files that simulated programs wrote to the overlay into `destination`.

        Compiled modules go to their real `__pycache__` directory instead. In a directory that was
        passed to `protect`, they are discarded unless they belong to installed packages.

        Returns:
            The sorted paths of all other written or removed files, as the programs saw them.
        """
        names = []
        for path, file in self._changed_files():
            is_compiled = path.parent.name == "__pycache__" and ".pyc" in path.suffixes
            if not is_compiled:
                names.append(str(path))
            elif "-packages/" in str(path):  # It belongs to an installed package.
                self.has_compiled = True
            elif any(map(path.is_relative_to, self._protected)):
                continue

            target = path if is_compiled else destination / path.relative_to("/")
            with suppress(OSError):
                if file.is_file() and not file.is_symlink():
                    target.parent.mkdir(parents=not is_compiled, exist_ok=True)
                    os.replace(shutil.move(file, f"{target}.{os.getpid()}"), target)
        return sorted(names)

    def _changed_files(self) -> Iterator[tuple[Path, Path]]:
        """Yield `(path seen by programs, real location)` for each file changed in the overlay."""
        for i, overlaid in enumerate(self._overlaid):
            upper = self._layers_dir / str(i)
            for directory, _, names in os.walk(upper):
                for file in (Path(directory, name) for name in names):
                    yield overlaid / file.relative_to(upper), file


def _directories_to_overlay() -> list[Path]:
    """Return the writable directories that need an overlay, outermost first.

    Parents of mount points are skipped, because an overlay would hide those mounts. The working
    directory gets a separate overlay, because an overlay does not let a user change files below a
    directory that another user owns.
    """
    mount_parents = {directory for path, _ in list_mounts() for directory in Path(path).parents}
    common = [".", os.path.expanduser("~"), tempfile.gettempdir(), "/var/tmp", "/dev/shm"]
    top_level = [f"/{name}" for name in os.listdir("/") if name not in KERNEL_DIRECTORIES]
    candidates = {Path(path).resolve() for path in (*common, *top_level)}
    candidates.update(map(Path, writable_mounts()))

    overlaid: list[Path] = []
    for directory in sorted(candidates - mount_parents):
        if os.path.isdir(directory) and os.access(directory, os.W_OK):
            if directory == Path.cwd() or not any(map(directory.is_relative_to, overlaid)):
                overlaid.append(directory)
    return overlaid
