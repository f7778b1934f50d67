"""Copy the files that a plan names to the remote hosts whose nodes need them.

A local path P becomes `upload_directory + P` on a host, so relative paths between files stay valid.
The copies are in the run's directory on the host, and are removed with it.
"""

from __future__ import annotations

import asyncio
import os
import tarfile
import tempfile
from collections.abc import Collection, Mapping
from pathlib import Path

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import is_quiet, log_warning
from weaklink.harness.drivers.live.platforms.host import RemoteHost
from weaklink.harness.drivers.live.processes.child_env import child_environment
from weaklink.harness.drivers.live.programs.working_directories import (
    MAX_COPY_BYTES,
    holds_results,
    is_virtual_environment,
)

MANIFEST_FILE = "uploads.txt"


class UploadSelection:
    """The files to upload for the absolute paths that a plan names.

    A named path is followed if it is a symbolic link. No link inside a directory is followed.

    Attributes:
        sources: The local file, directory or link to store at each path.
        omitted: Why each of the other entries in the named directories is left out.
        size: The total size in bytes.

    Raises:
        OSError: If a path is unreadable or in a virtual environment, or the files are too large.
    """

    def __init__(self, named: Collection[str], run_dir: Path) -> None:
        self._named = sorted(map(Path, named))
        self._run_dir = run_dir.resolve()
        self.sources: dict[Path, Path] = {}
        self.omitted: dict[Path, str] = {}
        self.size = 0
        for path in self._named:
            if path.parent.name == "bin" and is_virtual_environment(path.parent.parent):
                raise OSError(
                    f"{os.path.relpath(path)} is in a virtual environment, which works only on "
                    "this machine; install the program on the hosts, and use its name or its "
                    "absolute path there"
                )
            if path not in self.sources:
                self.omitted.pop(path, None)
                self._add(path, path.resolve())

    def describe(self) -> str:
        """Return the named paths and the total size, as in "kvd.py (1 file, 5.2 kB)"."""
        names = [
            f"the directory {path}" if path.is_dir() else os.path.relpath(path)
            for path in self._named
            if not any(parent in self._named for parent in path.parents)
        ]
        count = len(self._list_files())
        noun = "file" if count == 1 else "files"
        return f"{', '.join(names)} ({count:,} {noun}, {self.size / 1000:,.1f} kB)"

    def format_manifest(self) -> str:
        """Return one line for each uploaded file, and for each entry that is left out."""
        lines = [f"  uploaded  {path}\n" for path in self._list_files()]
        lines += [f"  left out  {path} ({reason})\n" for path, reason in self.omitted.items()]
        return "".join(lines)

    def write_archive(self, destination: Path) -> None:
        """Write the files to a compressed tar archive. Raises OSError."""
        with tarfile.open(destination, "w:gz", compresslevel=1) as archive:
            for path, source in self.sources.items():
                if source.is_symlink():
                    link = tarfile.TarInfo(str(path).lstrip("/"))
                    link.type = tarfile.SYMTYPE
                    link.linkname = os.path.relpath(os.path.realpath(source), path.parent)
                    archive.addfile(link)
                else:
                    archive.add(source, str(path), recursive=False, filter=_reset_owner)

    def _list_files(self) -> list[Path]:
        return [path for path in self.sources if not path.is_dir()]

    def _add(self, path: Path, source: Path) -> None:
        self.sources[path] = source
        if source.is_symlink():
            return
        if source.is_file():
            self.size += source.stat().st_size
            if self.size > MAX_COPY_BYTES:
                raise OSError(f"they exceed {MAX_COPY_BYTES / 1e9:g} GB; name a smaller directory")
            return
        for entry in sorted(path.iterdir()):
            if reason := self._explain_omission(entry):
                self.omitted[entry] = reason
            else:
                self._add(entry, entry)

    def _explain_omission(self, entry: Path) -> str:
        """Return why an entry of a named directory is not uploaded, or ""."""
        # Hidden files hold credentials, as .env and .git do. Node.js needs node_modules/.bin.
        if entry.name.startswith(".") and "node_modules" not in entry.parts:
            return "hidden"
        if entry.is_symlink():
            target = Path(os.path.realpath(entry))
            is_inside = any(map(target.is_relative_to, self._named))
            return "" if is_inside else "a link to a path that the plan does not name"
        if not entry.is_dir():
            return "" if entry.is_file() else "not a regular file"
        if is_virtual_environment(entry):
            return "a virtual environment"
        if entry.name == "__pycache__" or holds_results(entry, self._run_dir):
            return "generated"
        return ""


async def upload_programs(paths: Mapping[RemoteHost, Collection[str]], run_dir: Path) -> None:
    """Upload files, after announcing them on the terminal and listing them in MANIFEST_FILE.

    Args:
        paths: The absolute local paths that each host needs.
        run_dir: The run's local directory.

    Raises:
        InfrastructureError: If the files cannot be read or stored.
    """
    hosts_by_paths: dict[frozenset[str], list[RemoteHost]] = {}
    for host, named in paths.items():
        if named:
            hosts_by_paths.setdefault(frozenset(named), []).append(host)
    for named, hosts in hosts_by_paths.items():
        # The run's temporary directory is removed even if the controller is killed.
        with tempfile.TemporaryDirectory(dir=child_environment()["TMPDIR"]) as directory:
            archive = Path(directory, "upload.tar.gz")
            try:
                selection = await asyncio.to_thread(UploadSelection, named, run_dir)
                await asyncio.to_thread(selection.write_archive, archive)
                _announce(selection, ", ".join(host.name for host in hosts), run_dir)
            except OSError as error:
                raise InfrastructureError(
                    f"cannot upload the plan's files: {error}", code=ErrorCode.UPLOAD_FAILED
                ) from None
            await asyncio.gather(*(host.upload(archive) for host in hosts))


def _announce(selection: UploadSelection, hosts: str, run_dir: Path) -> None:
    run_dir.mkdir(parents=True, exist_ok=True)
    with (run_dir / MANIFEST_FILE).open("a", errors="backslashreplace") as manifest:
        manifest.write(f"{hosts}:\n{selection.format_manifest()}")
    message = f"uploading {selection.describe()} to {hosts}"
    if selection.omitted:
        message += f"; the run's {MANIFEST_FILE} lists what is left out"
    if not any(path.is_dir() for path in selection.sources):
        message += "; if the program needs more files, set its `cwd`"
    if not is_quiet():
        log_warning(message)


def _reset_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Make an entry belong to the user who unpacks it, and let that user delete it."""
    entry.uid = 0
    entry.gid = 0
    entry.uname = ""
    entry.gname = ""
    entry.mode &= 0o777
    if entry.isdir():
        entry.mode |= 0o700
    return entry
