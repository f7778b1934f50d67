"""What programs write outside their run's folder is kept apart, so that each run begins with the
same files. They see the machine's own, and all their changes, as if they had it to themselves.

That takes a mount namespace with overlays (overlay_main.py). Each process of the world enters it by
the link `ns` in the world's folder (guest/weaklink_guest/files.py)."""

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
    """The files of one run, which has this `folder`, in a world that has its `own`. `limitation` says
    what is not kept apart, and why. Whoever makes one must `close` it."""

    def __init__(self, workspace: Path, run_dir: Path) -> None:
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
        self.limitation, self.has_compiled = "", False  # modules of installed packages
        for needed in required:
            reasons = [text for path, text in problems.items() if needed.is_relative_to(path)]
            if reasons or not any(map(needed.is_relative_to, self._overlaid)):
                message = (
                    f"what programs write outside {{data}}, as in {needed}, stays after the run"
                )
                self.limitation = f"{message}: {[*reasons, 'something is mounted below it'][0]}"
                break
        else:
            if reason := problems.get(Path(OTHER_MOUNTS)):
                self.limitation = (
                    f"what programs write to other mounts stays after the run: {reason}"
                )

    def close(self) -> None:
        """The view is gone with the last process that has it."""
        with self._helper:
            self._helper.kill()

    def collect_writes(self, destination: Path) -> list[str]:
        """Move the files that were written to this folder; the paths that programs know them by,
        also of those that they removed. Modules that Python has compiled go where they belong."""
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
        for i, overlaid in enumerate(self._overlaid):
            upper = self._layers_dir / str(i)
            for directory, _, names in os.walk(upper):
                for file in (Path(directory, name) for name in names):
                    yield overlaid / file.relative_to(upper), file


def _directories_to_overlay() -> list[Path]:
    """The folders in which this user's programs may write, the outer ones first. An overlay would
    hide what is mounted below it. The project has one of its own, since an overlay lets a user
    change nothing behind a folder of somebody else's."""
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
