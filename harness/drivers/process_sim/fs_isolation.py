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

COVER = Path(__file__).with_name("overlay_main.py")


class Apart:
    """The files of one run, which has this `folder`, in a world that has its `own`. `lacks` says
    what is not kept apart, and why. Whoever makes one must `close` it."""

    def __init__(self, own: Path, folder: Path) -> None:
        self._store, self._covered = own / "apart", _to_cover()
        self._store.mkdir()
        required = Path.cwd(), Path(tempfile.gettempdir()).resolve()
        words: list[str | Path] = [self._store, own, folder.resolve()]
        words += ["--", *required, "--", *self._covered]
        self._holder = subprocess.Popen(
            [sys.executable, "-I", "-S", COVER, *words],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert self._holder.stdout
        said = os.fsdecode(self._holder.stdout.read()).splitlines()
        why = {Path(path): text for path, _, text in (line.partition("\0") for line in said)}
        if Path("/") not in why:
            (own / "ns").symlink_to(f"/proc/{self._holder.pid}/ns")
        self.lacks, self.has_compiled = "", False  # modules of installed packages
        for needed in required:
            reasons = [text for path, text in why.items() if needed.is_relative_to(path)]
            if reasons or not any(map(needed.is_relative_to, self._covered)):
                what = f"what programs write outside {{data}}, as in {needed}, stays after the run"
                self.lacks = f"{what}: {[*reasons, 'something is mounted below it'][0]}"
                break
        else:
            if reason := why.get(Path(OTHER_MOUNTS)):
                self.lacks = f"what programs write to other mounts stays after the run: {reason}"

    def close(self) -> None:
        """The view is gone with the last process that has it."""
        with self._holder:
            self._holder.kill()

    def collect(self, into: Path) -> list[str]:
        """Move the files that were written to this folder; the paths that programs know them by,
        also of those that they removed. Modules that Python has compiled go where they belong."""
        names = []
        for path, file in self._changes():
            is_compiled = path.parent.name == "__pycache__" and ".pyc" in path.suffixes
            names += [] if is_compiled else [str(path)]
            self.has_compiled |= is_compiled and "-packages/" in str(path)
            to = path if is_compiled else into / path.relative_to("/")
            with suppress(OSError):
                if file.is_file() and not file.is_symlink():
                    to.parent.mkdir(parents=not is_compiled, exist_ok=True)
                    os.replace(shutil.move(file, f"{to}.{os.getpid()}"), to)
        return sorted(names)

    def _changes(self) -> Iterator[tuple[Path, Path]]:
        for number, covered in enumerate(self._covered):
            upper = self._store / str(number)
            for folder, _, names in os.walk(upper):
                for file in (Path(folder, name) for name in names):
                    yield covered / file.relative_to(upper), file


def _to_cover() -> list[Path]:
    """The folders in which this user's programs may write, the outer ones first. An overlay would
    hide what is mounted below it. The project has one of its own, since an overlay lets a user
    change nothing behind a folder of somebody else's."""
    above = {folder for path, _ in list_mounts() for folder in Path(path).parents}
    usual = [".", os.path.expanduser("~"), tempfile.gettempdir(), "/var/tmp", "/dev/shm"]
    tops = [f"/{name}" for name in os.listdir("/") if name not in KERNEL_DIRECTORIES]
    mounts = map(Path, writable_mounts())
    covered: list[Path] = []
    for folder in sorted({Path(path).resolve() for path in (*usual, *tops)}.union(mounts) - above):
        if os.path.isdir(folder) and os.access(folder, os.W_OK):
            if folder == Path.cwd() or not any(map(folder.is_relative_to, covered)):
                covered.append(folder)
    return covered
