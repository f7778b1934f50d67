"""Write and read a bundle: one ZIP file with everything that the replay of a guest needs.

    weaklink-bundle.txt   What the file is, and where to get the kernel's source
    run/                  The run's directory, without the nodes' data
    files/DIGEST          Each file that the guest read. Only the recording has its path
    kernel/linux          The kernel
    kernel/source/        The changes to Linux and its configuration, as the GPL requires

A bundle may be untrusted. Reading one executes nothing, and extracts only `run/`.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
import tempfile
import zipfile
import zlib
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.file_names import DISK_DIRECTORIES
from weaklink.harness.base.sizes import format_size
from weaklink.harness.drivers.vm.kernel_cache import CHANGES_DIRECTORY
from weaklink.harness.drivers.vm.linux_source import LINUX_VERSION, UPSTREAM_URL
from weaklink.harness.drivers.vm.recording import RECORDING_FILE, GuestRecording, decode_recording
from weaklink.harness.results.atomic_files import open_atomic
from weaklink.harness.results.campaign_stats import SESSION_ID_FILE
from weaklink.harness.results.file_ownership import check_replaceable
from weaklink.harness.results.run_directory import (
    BUNDLE_FILE,
    DEFAULT_MAX_BYTES,
    HISTORY_FILE,
    PLAN_FILE,
    RESULTS_FILE,
)

NOTICE_MEMBER = "weaklink-bundle.txt"
KERNEL_MEMBER = "kernel/linux"
RUN_PREFIX = "run/"
FILES_PREFIX = "files/"
SOURCE_PREFIX = "kernel/source/"

NOTICE = f"""\
This is a run of Weaklink's driver `vm`.

    weaklink pack FILE      lists what it contains, and executes nothing.
    weaklink replay FILE    executes its kernel and its programs.

kernel/linux is Linux, which is licensed under the GNU General Public License, version 2:
https://www.gnu.org/licenses/old-licenses/gpl-2.0.txt
Its source is Linux {LINUX_VERSION}, with the changes and the configuration in kernel/source/:
{UPSTREAM_URL}

The programs and libraries in files/ keep their own licenses.
"""

# Programs shrink to a third and histories to a twentieth. Deflate can reach a thousandth.
MAX_EXPANSION = 50
MAX_MEMBERS = 200_000
_CHUNK_BYTES = 1 << 20
_COMPRESSION_LEVEL = 3  # The default takes twice as long, and saves a twentieth.
_ENCRYPTED_FLAG = 1
_SIGNATURE = re.compile(rb"\APK\x03\x04.{26}" + re.escape(NOTICE_MEMBER.encode()), re.DOTALL)
_PLAIN_PATH = re.compile(r"(\w[\w.,+=@-]{0,199}/){0,3}\w[\w.,+=@-]{0,199}")
# zipfile raises all of these for damaged archives.
_ARCHIVE_ERRORS = (zipfile.BadZipFile, zlib.error, EOFError, ValueError, NotImplementedError)


def is_bundle_file(path: Path) -> bool:
    """Return whether a path is meant to be a bundle, which may still be damaged."""
    try:
        if not path.is_file():
            return False
        with path.open("rb") as file:
            return path.suffix == ".zip" or bool(_SIGNATURE.match(file.read(100)))
    except OSError:
        return path.suffix == ".zip"


def is_portable_run_file(name: str) -> bool:
    """Return whether a bundle may put a file at this relative path in a run's directory.

    The nodes' data is too large, and a replay creates it again. A Python file could be executed,
    because pytest searches the results directory of a project too.
    """
    if not _PLAIN_PATH.fullmatch(name) or name.endswith(".py"):
        return False
    first, *rest = name.split("/")
    is_node_data = len(rest) > 1 and rest[0].startswith(DISK_DIRECTORIES)
    return not is_node_data and first not in (BUNDLE_FILE, SESSION_ID_FILE)


def write_bundle(path: Path, run_dir: Path, recording: GuestRecording, kernel: bytes) -> None:
    """Write a bundle atomically, with this machine's copy of each file that the guest read.

    Raises:
        UserError: If a file cannot be read or written, or `path` exists and is not a bundle.
    """
    sources = {}
    for prefix, directory in ((RUN_PREFIX, run_dir), (SOURCE_PREFIX, CHANGES_DIRECTORY)):
        for name in _list_regular_files(directory):
            if _is_allowed_member(prefix + name):
                sources[prefix + name] = directory / name
    for name, file in recording.read_files.items():
        sources[FILES_PREFIX + file.digest] = Path(name)

    with (
        creating_bundle(path) as output,
        zipfile.ZipFile(
            output,
            "w",
            zipfile.ZIP_DEFLATED,
            compresslevel=_COMPRESSION_LEVEL,
            strict_timestamps=False,
        ) as archive,
    ):
        archive.writestr(NOTICE_MEMBER, NOTICE)
        archive.writestr(KERNEL_MEMBER, kernel)
        for member, source in sources.items():
            archive.write(source, member)


@contextmanager
def creating_bundle(path: Path) -> Iterator[BinaryIO]:
    """Open a file that replaces nothing but a bundle, and turn an OSError into a UserError."""
    check_replaceable(path, _SIGNATURE)
    try:
        with open_atomic(path) as output:
            yield output
    except OSError as error:
        raise UserError(
            f"{path}: cannot write the bundle: {error.strerror or error}",
            code=ErrorCode.RESULTS_UNWRITABLE,
        ) from None


def _list_regular_files(directory: Path) -> Iterator[str]:
    """Yield the relative path of each file below a directory, without following links."""
    for parent, subdirectories, names in os.walk(directory):
        subdirectories.sort()
        for path in (Path(parent, name) for name in sorted(names)):
            if path.is_file() and not path.is_symlink():
                yield str(path.relative_to(directory))


class Bundle:
    """An open bundle, whose names, sizes and checksums have all been verified.

    Attributes:
        path: The file.
        sizes: The uncompressed size of each member in bytes, by name.
        recording: The recording of its run.

    Raises:
        UserError: If the file is not a complete bundle. Every method raises it too.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        with self._reporting_errors():
            self._archive = zipfile.ZipFile(path)
            members = self._archive.infolist()
            self.sizes = {member.filename: member.file_size for member in members}
            self._check_members(members, path.stat().st_size)
        member = RUN_PREFIX + RECORDING_FILE
        self.recording = decode_recording(self._read(member), f"{path}: {member}")
        if self.recording.has_secrets or self.recording.secret_names:
            raise self._make_error("it asks for secrets from your environment")
        self._check_contents()

    def read_kernel(self) -> bytes:
        """Return the kernel's executable."""
        return self._read(KERNEL_MEMBER)

    def open_contents(self, path: str, digest: str) -> BinaryIO:
        """Return a nameless copy of a file that the guest read, in which seeking is fast."""
        with self._reporting_errors():
            file = tempfile.TemporaryFile()
            file.writelines(self._iter_chunks(FILES_PREFIX + digest))
            file.seek(0)
        return file

    def extract_run(self, directory: Path) -> None:
        """Write the files of the run's directory into an empty directory."""
        with self._reporting_errors():
            for member in self.sizes:
                if member.startswith(RUN_PREFIX):
                    target = directory / member.removeprefix(RUN_PREFIX)
                    target.parent.mkdir(parents=True, exist_ok=True)
                    with target.open("xb") as file:
                        file.writelines(self._iter_chunks(member))

    def _check_members(self, members: list[zipfile.ZipInfo], archive_size: int) -> None:
        """Check what the archive's index says, before anything is decompressed."""
        if NOTICE_MEMBER not in self.sizes:
            raise self._make_error("`weaklink pack` did not write it")
        if len(members) > MAX_MEMBERS:
            raise self._make_error(f"it has more than {MAX_MEMBERS:,} files")
        # zipfile returns no more of a member than its declared size.
        total = sum(member.file_size for member in members)
        if total > max(DEFAULT_MAX_BYTES, MAX_EXPANSION * archive_size):
            raise self._make_error(
                f"its {format_size(archive_size)} would expand to {format_size(total)}"
            )
        counts = Counter(member.filename for member in members)
        for member in members:
            name = member.filename
            if not _is_allowed_member(name):
                raise self._make_error(f"a bundle cannot have a file named {name[:200]!r}")
            if counts[name] > 1:
                raise self._make_error(f"it has several files named {name}")
            if stat.S_IFMT(member.external_attr >> 16) not in (0, stat.S_IFREG):
                raise self._make_error(f"{name} is not a regular file")
            is_deflated = member.compress_type in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED)
            if not is_deflated or member.flag_bits & _ENCRYPTED_FLAG:
                raise self._make_error(f"{name} is encrypted, or compressed with another method")
        for name in (PLAN_FILE, HISTORY_FILE, RESULTS_FILE, RECORDING_FILE):
            if RUN_PREFIX + name not in self.sizes:
                raise self._make_error(f"{RUN_PREFIX}{name} is missing")

    def _check_contents(self) -> None:
        """Check that the members are those that the recording names, and that none is damaged."""
        expected = {KERNEL_MEMBER: ("the kernel", self.recording.kernel_digest)}
        for path, file in self.recording.read_files.items():
            expected[FILES_PREFIX + file.digest] = (path, file.digest)
        for member, (subject, _) in expected.items():
            if member not in self.sizes:
                raise self._make_error(f"{subject} is missing")
        for member in self.sizes:
            digest = hashlib.sha256()
            for chunk in self._iter_chunks(member):  # This also checks the CRC.
                digest.update(chunk)
            if member in expected:
                subject, recorded_digest = expected[member]
                if digest.hexdigest() != recorded_digest:
                    raise self._make_error(f"{subject} is not the one that was recorded")
            elif member.startswith(FILES_PREFIX):
                raise self._make_error(f"the recording does not mention {member}")

    def _read(self, member: str) -> bytes:
        if self.sizes[member] > DEFAULT_MAX_BYTES:
            raise self._make_error(f"{member} is larger than {format_size(DEFAULT_MAX_BYTES)}")
        return b"".join(self._iter_chunks(member))

    def _iter_chunks(self, member: str) -> Iterator[bytes]:
        with self._reporting_errors(), self._archive.open(member) as file:
            while chunk := file.read(_CHUNK_BYTES):
                yield chunk

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise self._make_error(error.strerror or str(error)) from None
        except _ARCHIVE_ERRORS as error:
            raise self._make_error(f"it is damaged or incomplete ({error})") from None

    def _make_error(self, problem: str) -> UserError:
        return make_bundle_error(self.path, problem)


def make_bundle_error(path: Path, problem: str) -> UserError:
    """Return the error for a bundle that cannot be used."""
    return UserError(f"{path}: cannot use this bundle: {problem}", code=ErrorCode.INVALID_BUNDLE)


def _is_allowed_member(name: str) -> bool:
    if name.startswith(RUN_PREFIX):
        return is_portable_run_file(name.removeprefix(RUN_PREFIX))
    if name.startswith(FILES_PREFIX):
        return bool(re.fullmatch("[0-9a-f]{64}", name.removeprefix(FILES_PREFIX)))
    if name.startswith(SOURCE_PREFIX):
        return bool(_PLAIN_PATH.fullmatch(name.removeprefix(SOURCE_PREFIX)))
    return name in (NOTICE_MEMBER, KERNEL_MEMBER)
