"""Temporary directories that are removed even if their owner is killed with SIGKILL."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

CLEANUP_HOOK = "_cleanup.sh"
# Waits for the end of its input, which comes when the owner dies. The owner's other processes are
# being killed at that time and may still write, so it pauses first and retries.
_CLEANUP_SCRIPT = """
trap '' HUP INT TERM
read -r _
[ -z "$1" ] || { sleep 1; /bin/sh "$1"; }
for _ in 1 2 3 4 5 6 7 8 9 10; do
  sleep 1
  chmod -R u+rwx "$0"
  rm -rf "$0" && break
done
"""


class ScratchDirectory:
    """A new temporary directory. Call `close`, or use it as a context manager."""

    def __init__(
        self, prefix: str = "weaklink-", parent: str | None = None, *, has_hook: bool = False
    ) -> None:
        """Create the directory, and start a process that removes it if this process dies.

        Args:
            prefix: The start of its name.
            parent: The directory that contains it, or None for that of temporary files.
            has_hook: Whether a shell script named CLEANUP_HOOK in it runs before the removal.
        """
        self.path = Path(tempfile.mkdtemp(prefix=prefix, dir=parent)).absolute()
        self._hook = str(self.path / CLEANUP_HOOK) if has_hook else ""
        try:
            self._cleaner = subprocess.Popen(
                ["/bin/sh", "-c", _CLEANUP_SCRIPT, self.path, self._hook],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd="/",
                env={"PATH": os.pathsep.join([os.defpath, *os.get_exec_path()])},
                start_new_session=True,
            )
        except OSError:
            self.path.rmdir()
            raise

    def __enter__(self) -> Path:
        return self.path

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Remove the directory and its contents."""
        if os.path.exists(self._hook):
            subprocess.run(["/bin/sh", self._hook], capture_output=True, start_new_session=True)
        remove_tree(self.path)
        with self._cleaner:
            self._cleaner.kill()


def remove_tree(directory: Path) -> None:
    """Remove a directory, including subdirectories whose permissions lock out their owner."""
    for parent, names, _ in os.walk(directory):
        for path in (Path(parent, name) for name in names):
            if not (path.is_symlink() or os.access(path, os.R_OK | os.W_OK | os.X_OK)):
                with suppress(OSError):
                    path.chmod(0o700)
    shutil.rmtree(directory, ignore_errors=True)
