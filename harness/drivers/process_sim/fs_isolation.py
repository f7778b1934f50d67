"""Isolate what programs write outside the run directory, so each run starts with the same files.

Programs see the machine's files together with their own changes. This uses a mount namespace with
overlays (overlay_main.py). Each simulated process enters it through the link `ns` in the workspace
(guest/weaklink_guest/files.py).
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from weaklink.harness.drivers.process_sim.overlay_main import (
    KERNEL_DIRECTORIES,
    OTHER_MOUNTS,
    list_mounts,
    writable_mounts,
)

OVERLAY_SCRIPT = Path(__file__).with_name("overlay_main.py")


class FsOverlay:
    """The private file system view of one run. The creator must call `close`.

    Attributes:
        limitation: Which writes are not isolated, and why. Empty if all are.
        has_compiled: Whether `collect_writes` found new bytecode of installed packages.
    """

    def __init__(self, workspace: Path, run_dir: Path) -> None:
        """Start the helper process that mounts the overlays, and wait for its report."""
        self._layers_dir, self._overlaid = workspace / "apart", _directories_to_overlay()
        self._layers_dir.mkdir()
        required = Path.cwd(), Path(tempfile.gettempdir()).resolve()
        args: list[str | Path] = [self._layers_dir, workspace, run_dir.resolve()]
        args += ["--", *required, "--", *self._overlaid]
        self._helper = subprocess.Popen(
            [sys.executable, "-I", "-S", OVERLAY_SCRIPT, *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._helper.stdout
        lines = os.fsdecode(self._helper.stdout.read()).splitlines()
        problems = {Path(path): text for path, _, text in (line.partition("\0") for line in lines)}
        if Path("/") not in problems:
            (workspace / "ns").symlink_to(f"/proc/{self._helper.pid}/ns")
        self.limitation, self.has_compiled = "", False
        for needed in required:
            reasons = [text for path, text in problems.items() if needed.is_relative_to(path)]
            if reasons or not any(map(needed.is_relative_to, self._overlaid)):
                message = (
                    f"files written outside {{data}}, such as in {needed}, remain after the run"
                )
                cause = [*reasons, "another file system is mounted below that directory"][0]
                self.limitation = f"{message}: {cause}"
                break
        else:
            if reason := problems.get(Path(OTHER_MOUNTS)):
                self.limitation = f"files written to other mounts remain after the run: {reason}"

    def close(self) -> None:
        """Stop the process that keeps the overlay's mount namespace alive."""
        with self._helper:
            self._helper.kill()

    def collect_writes(self, destination: Path) -> list[str]:
        """Move the files that simulated programs wrote to the overlay into `destination`.

        Compiled modules go to their real `__pycache__` directory instead.

        Returns:
            The sorted paths of all other written or removed files, as the programs saw them.
        """
        names = []
        for path, file in self._changed_files():
            is_compiled = path.parent.name == "__pycache__" and ".pyc" in path.suffixes
            names += [] if is_compiled else [str(path)]
            self.has_compiled |= is_compiled and "-packages/" in str(path)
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
    mounts = map(Path, writable_mounts())
    overlaid: list[Path] = []
    for directory in sorted(
        {Path(path).resolve() for path in (*common, *top_level)}.union(mounts) - mount_parents
    ):
        if os.path.isdir(directory) and os.access(directory, os.W_OK):
            if directory == Path.cwd() or not any(map(directory.is_relative_to, overlaid)):
                overlaid.append(directory)
    return overlaid
