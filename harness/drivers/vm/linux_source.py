"""Obtain and verify the source of Linux from which the guest's kernel is built.

Only the files that the build needs are extracted, and the checksum covers their names and
contents. So one checksum verifies the tarball of kernel.org, that of Debian, which lacks a few
other files, and an unpacked tree. Nothing else is taken from a source: no link, owner or mode.
"""

from __future__ import annotations

import hashlib
import http.client
import os
import re
import shutil
import subprocess
import tarfile
import time
import urllib.error
import urllib.request
from collections.abc import Generator, Iterator
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import IO

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.base.log import log_warning, redact

SOURCE_VARIABLE = "WEAKLINK_VM_KERNEL_SOURCE"  # The URL or path of a tarball, or a directory.
LINUX_VERSION = "7.3.11"
# This changes with the version and with `_NEEDED_FILES`. The error of a mismatch has the new value.
SOURCE_CHECKSUM = "d5fee513083afeb472c39e2847d2de215897b1f56c23d714744e3e4eed614d37"
UPSTREAM_URL = f"https://cdn.kernel.org/pub/linux/kernel/v7.x/linux-{LINUX_VERSION}.tar.xz"
DEBIAN_PATH = f"pool/main/l/linux/linux_{LINUX_VERSION}.orig.tar.xz"

_NEEDED_FILES = re.compile(
    r"""
    (block|certs|crypto|fs|include|init|io_uring|ipc|kernel|lib|mm|net|scripts|security|usr|virt)/.+
    | arch/(um|x86)/.+
    | drivers/(base|block|char|input|tty)/.+
    | drivers/net/[^/]+
    # The build reads these even in directories of which it compiles nothing.
    | (?!tools/|drivers/video/fbdev/(nvidia|riva)/) (.+/)? (Kconfig|Kbuild|Makefile)[^/]*
    """,
    re.VERBOSE,
)
_MAX_EXTRACTED_BYTES = 512 << 20
_EXPECTED_MEMBERS = 100_000  # For the progress messages only.
_MEMBERS_PER_MESSAGE = _EXPECTED_MEMBERS // 4
_NETWORK_TIMEOUT_S = 30
_RETRY_DELAYS_S = (5, 30)  # Few, because each attempt may download the whole tarball.
_URL_SCHEMES = ("http://", "https://")
_TEMPORARY_CLIENT_ERRORS = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
_READ_ERRORS = (
    OSError,
    EOFError,
    ValueError,  # A malformed URL.
    http.client.HTTPException,
    tarfile.TarError,
)


class _UnusableSourceError(Exception):
    """A source cannot be read, or has the wrong contents. Another source may work."""


def fetch_source(tree: Path) -> None:
    """Create the directory `tree`, with the verified files of the first source that has them.

    If none has, the downloads that may have failed by chance are tried again.

    Raises:
        InfrastructureError: If no source has them.
        OSError: If they cannot be written.
    """
    problems: dict[str, _UnusableSourceError] = {}
    sources = list_sources()
    for delay_s in (0, *_RETRY_DELAYS_S):
        time.sleep(delay_s)
        for source in sources:
            log_warning(f"Reading the source of Linux from {source}")
            try:
                _extract(source, tree)
            except _UnusableSourceError as error:
                log_warning(f"Reading the source of Linux failed: {error}")
                problems[source] = error
                shutil.rmtree(tree, ignore_errors=True)
            else:
                return
        sources = [source for source in sources if _may_work_later(source, problems[source])]
        if not sources:
            break
    lines = [
        f"cannot get the source of Linux {LINUX_VERSION}:",
        *(redact(f"  {source}: {error}") for source, error in problems.items()),
        f"Set {SOURCE_VARIABLE} to the URL or the path of an unmodified "
        f"linux-{LINUX_VERSION}.tar.xz",
    ]
    raise InfrastructureError("\n".join(lines), code=ErrorCode.INSTALL_FAILED)


def _may_work_later(source: str, error: _UnusableSourceError) -> bool:
    """Return whether to try a source again. A broken download can also show as a wrong checksum."""
    cause = error.__cause__
    if isinstance(cause, urllib.error.HTTPError):
        return (
            cause.code >= HTTPStatus.INTERNAL_SERVER_ERROR or cause.code in _TEMPORARY_CLIENT_ERRORS
        )
    return source.startswith(_URL_SCHEMES) and not isinstance(cause, ValueError)


def list_sources() -> list[str]:
    """Return the URLs or paths to try, in order."""
    if source := os.environ.get(SOURCE_VARIABLE):
        return [source]
    archives = dict.fromkeys(_list_debian_mirrors())
    return [UPSTREAM_URL, *(archive + DEBIAN_PATH for archive in archives)]


def _list_debian_mirrors() -> list[str]:
    """Return the URLs of the Debian archives from which this machine installs its packages."""
    command = ["apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)"]
    try:
        output = subprocess.run(command, capture_output=True, text=True, check=False).stdout
    except OSError:
        return []
    return re.findall(r"^https?://\S+/debian/$", output, re.MULTILINE)


def _extract(source: str, tree: Path) -> None:
    digests = {}
    with closing(_read_needed_files(source)) as files:
        for name, contents in files:
            digests[name] = hashlib.sha256(contents).hexdigest()
            path = tree / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(contents)
            if contents.startswith(b"#!"):
                path.chmod(0o755)
    listing = "".join(f"{digests[name]}  {name}\n" for name in sorted(digests))
    checksum = hashlib.sha256(os.fsencode(listing)).hexdigest()
    if checksum != SOURCE_CHECKSUM:
        raise _UnusableSourceError(
            f"the checksum of its files is {checksum}, but should be {SOURCE_CHECKSUM}"
        )


def _read_needed_files(source: str) -> Generator[tuple[str, bytes]]:
    """Yield the name and the contents of each needed file, or raise _UnusableSourceError."""
    remaining_bytes = _MAX_EXTRACTED_BYTES
    try:
        files = _open_tree(Path(source)) if os.path.isdir(source) else _open_tarball(source)
        for name, file in files:
            contents = file.read(remaining_bytes)
            remaining_bytes -= len(contents)
            if not remaining_bytes:
                raise _UnusableSourceError("it is too large")
            yield name, contents
    except _READ_ERRORS as error:
        raise _UnusableSourceError(str(error)) from error


def _open_tree(root: Path) -> Iterator[tuple[str, IO[bytes]]]:
    for path in root.rglob("*"):
        name = str(path.relative_to(root))
        if _is_needed(name) and path.is_file() and not path.is_symlink():
            with path.open("rb") as file:
                yield name, file


def _open_tarball(source: str) -> Iterator[tuple[str, IO[bytes]]]:
    """Yield the needed files while the tarball arrives, so that it takes no space on the disk."""
    with _open_stream(source) as stream, tarfile.open(fileobj=stream, mode="r|*") as tarball:
        for count, member in enumerate(tarball, start=1):
            if count % _MEMBERS_PER_MESSAGE == 0 and count < _EXPECTED_MEMBERS:
                log_warning(f"Reading the source of Linux: {count / _EXPECTED_MEMBERS:.0%}")
            _, _, name = member.name.partition("/")
            if member.isfile() and _is_needed(name) and (file := tarball.extractfile(member)):
                yield name, file


def _open_stream(source: str) -> IO[bytes]:
    if source.startswith(_URL_SCHEMES):
        try:
            response: IO[bytes] = urllib.request.urlopen(source, timeout=_NETWORK_TIMEOUT_S)
        except urllib.error.HTTPError as error:
            error.close()  # It holds the connection.
            raise
        return response
    return open(source, "rb")


def _is_needed(name: str) -> bool:
    """Return whether the build needs a file. A name that could leave the tree is never needed."""
    if any(not part or part.startswith(".") for part in name.split("/")):
        return False
    return _NEEDED_FILES.fullmatch(name) is not None
