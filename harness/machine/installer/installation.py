"""A directory in the user's cache that holds a set of packages.

Packages embed their location, so they cannot be installed elsewhere and then renamed. An
installation is instead complete once its manifest exists, and is never changed afterwards. Whoever
holds its lock deletes a directory without a manifest, and starts again. A complete installation
that is damaged later is an error. It is not replaced, because other runs may be using it.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.base.install_hints import require_libraries
from weaklink.harness.base.log import log_warning, redact
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.machine.installer.inventory import (
    InstalledFile,
    find_damaged_files,
    list_installed_files,
)
from weaklink.harness.machine.installer.spec import InstalledPackage, PackageSource, PackageSpec

CHANNEL_VARIABLE = "WEAKLINK_CONDA_CHANNEL"  # The URL of a mirror of conda-forge.
_INSTALLER_MODULE = "weaklink.harness.machine.installer.installer_main"
_INSTALLER_LIBRARIES = {
    PackageSource.CONDA: ("rattler", "py-rattler"),
    PackageSource.PYPI: ("pip", "pip"),
}
_LAYOUT_VERSION = 2  # Part of a directory's name. Version 1 had no inventory.
_OTHER_CACHE_HINT = "set XDG_CACHE_HOME to another directory"
_FULL_DISK_ERRORS = (errno.ENOSPC, errno.EDQUOT)
# Installers do not always pass on why a write failed. With less space, the disk is to blame.
_MIN_FREE_BYTES = 1 << 20


class InstallerReport(msgspec.Struct, frozen=True):
    """What the installer's process prints: the packages, or why it could not install them."""

    packages: tuple[InstalledPackage, ...] = ()
    error: str = ""
    is_unknown_package: bool = False


def get_cache_directory() -> Path:
    """Return the directory that holds all installations."""
    cache = os.environ.get("XDG_CACHE_HOME", "")
    if not os.path.isabs(cache):  # The XDG specification says to ignore a relative path.
        cache = os.path.expanduser("~/.cache")
    return Path(cache, "weaklink", "packages")


class Installation:
    """One or more packages that are installed together. Constructing this installs nothing.

    Args:
        packages: Each is `[pypi:]NAME[=VERSION]`.

    Raises:
        UserError: If a package does not have that form.
    """

    def __init__(self, packages: Iterable[str]) -> None:
        self._packages = tuple(packages)
        try:
            self.specs = tuple(map(PackageSpec.parse, self._packages))
        except ValueError as error:
            raise UserError(f"packages: {error}") from None
        self.channel = os.environ.get(CHANNEL_VARIABLE) or "conda-forge"
        self.directory = get_cache_directory() / self._make_name()
        self.conda_prefix = self.directory / "conda"
        self.virtual_environment = self.directory / "venv"
        self._manifest = self.directory / "manifest.json"
        self._inventory = self.directory / "inventory.json"

    def select_specs(self, source: PackageSource) -> list[PackageSpec]:
        """Return the packages that come from one registry."""
        return [spec for spec in self.specs if spec.source is source]

    @property
    def search_path(self) -> str:
        """The directories of the installed programs, in the format of PATH."""
        directories = []
        if self.select_specs(PackageSource.PYPI):
            directories.append(self.virtual_environment / "bin")
        if self.select_specs(PackageSource.CONDA):
            directories += [self.conda_prefix / "bin", self.conda_prefix / "sbin"]
        return os.pathsep.join(map(str, directories))

    @property
    def site_packages(self) -> str:
        """The directory of the Python modules from PyPI."""
        return sysconfig.get_path("purelib", "venv", {"base": str(self.virtual_environment)})

    def find_program(self, name: str) -> str | None:
        """Return the path of a program that the packages contain, or None."""
        return None if "/" in name else shutil.which(name, path=self.search_path)

    def read_manifest(self) -> tuple[InstalledPackage, ...]:
        """Return the installed packages, or () if the installation is not complete."""
        try:
            data = self._manifest.read_bytes()
            return msgspec.json.decode(data, type=tuple[InstalledPackage, ...])
        except (OSError, msgspec.DecodeError):
            return ()

    def install(self) -> None:
        """Install the packages, or verify their files if the cache has them.

        Raises:
            UserError: If a registry does not have a package or its version.
            InfrastructureError: If the installation fails for another reason, or is damaged.
        """
        if self.read_manifest():
            self._verify_files()
            return
        self.require_installers()
        try:
            self.directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            with open(f"{self.directory}.lock", "a") as lock:
                self._acquire(lock.fileno())
                if not self.read_manifest():
                    self._install_from_scratch(lock.fileno())
        except OSError as error:
            raise self._make_error(f"{error}; {_OTHER_CACHE_HINT}") from None

    def require_installers(self) -> None:
        """Raise InfrastructureError if a library that installs these packages is missing."""
        installers = dict(_INSTALLER_LIBRARIES[spec.source] for spec in self.specs)
        require_libraries(f"installing {self}", installers, extra="versions")

    def __str__(self) -> str:
        return ", ".join(map(str, self.specs))

    def _verify_files(self) -> None:
        """Raise if a file has changed. The machine's own program or library could run instead."""
        try:
            files = msgspec.json.decode(self._inventory.read_bytes(), type=list[InstalledFile])
        except (OSError, msgspec.DecodeError):
            damaged = [self._inventory.name]
        else:
            damaged = find_damaged_files(self.directory, files)
        if damaged:
            raise InfrastructureError(
                f"the installation of {self} is damaged: {min(damaged)} is missing or has changed. "
                f"Delete {self.directory} to install it again",
                code=ErrorCode.INSTALL_FAILED,
            )

    def _make_name(self) -> str:
        """Return a directory name that differs whenever the installed files must."""
        identity = [
            _LAYOUT_VERSION,
            self.specs,
            self.channel,
            os.uname().machine,
            str(get_cache_directory()),
        ]
        if self.select_specs(PackageSource.PYPI):
            identity += [os.path.realpath(sys.executable), sysconfig.get_python_version()]
        digest = hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:10]
        return "-".join(filter(None, (self.specs[0].name, self.specs[0].version, digest)))

    def _acquire(self, lock: int) -> None:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            log_warning(f"Waiting for another process that is installing {self}")
            fcntl.flock(lock, fcntl.LOCK_EX)

    def _install_from_scratch(self, lock: int) -> None:
        log_warning(f"Installing {self} into {self.directory}")
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir()
        try:
            report = self._run_installer(lock)
            if report.is_unknown_package:
                raise UserError(report.error)
            if report.error:
                raise self._make_error(report.error)
            self._inventory.write_bytes(msgspec.json.encode(list_installed_files(self.directory)))
            self._manifest.write_bytes(msgspec.json.encode(report.packages))
        except BaseException:
            shutil.rmtree(self.directory, ignore_errors=True)
            raise

    def _run_installer(self, lock: int) -> InstallerReport:
        """Run the installer in a separate process.

        Its threads could not be interrupted, and would keep this process from entering a user
        namespace. It inherits the lock, which thus stays held if this process is killed.
        """
        with subprocess.Popen(
            [sys.executable, "-P", "-m", _INSTALLER_MODULE, *self._packages],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env={**os.environ, **make_import_variables()},
            pass_fds=[lock],
            start_new_session=True,
        ) as process:
            try:
                output, errors = process.communicate()
            except BaseException:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)
                process.wait()
                raise
        try:
            return msgspec.json.decode(output, type=InstallerReport)
        except msgspec.DecodeError:
            last_lines = errors.decode(errors="replace").strip().splitlines()[-1:]
            status = f"the installer exited with status {process.returncode}"
            return InstallerReport(error=": ".join([status, *last_lines]))

    def _make_error(self, reason: str) -> InfrastructureError:
        code = ErrorCode.INSTALL_FAILED
        if self._is_disk_full(reason):
            code = ErrorCode.DISK_FULL
            cache = self.directory.parent
            reason = f"the disk of {cache} is full; free some space, or {_OTHER_CACHE_HINT}"
        return InfrastructureError(f"cannot install {self}: {redact(reason)}", code=code)

    def _is_disk_full(self, output: str) -> bool:
        if any(os.strerror(number) in output for number in _FULL_DISK_ERRORS):
            return True
        try:
            return shutil.disk_usage(self.directory).free < _MIN_FREE_BYTES
        except OSError:
            return False
