"""The process that installs packages: from conda-forge with py-rattler, and from PyPI with pip.

Its arguments are the packages. It prints an `InstallerReport`.
"""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import sys
import tempfile
import venv
from collections.abc import Sequence
from pathlib import Path

import msgspec

from weaklink.harness.base.errors import UserError
from weaklink.harness.machine.installer.installation import (
    CHANNEL_VARIABLE,
    Installation,
    InstallerReport,
)
from weaklink.harness.machine.installer.spec import (
    InstalledPackage,
    PackageSource,
    PackageSpec,
    explain_unknown_version,
)

_DOWNLOAD_TIMEOUT_S = 900
_PIP_NO_MATCH = re.compile(r"satisfies the requirement ([\w.-]+).*\(from versions: (.*)\)")
_PIP_UNREACHABLE = re.compile(r"Could not fetch URL \S+ (?!404)(.*?)( - skipping)?$", re.MULTILINE)


def main() -> None:
    installation = Installation(sys.argv[1:])
    try:
        report = InstallerReport(_install(installation))
    except UserError as error:
        report = InstallerReport(error=str(error), is_unknown_package=True)
    except Exception as error:  # The exceptions of py-rattler have no common base class.
        report = InstallerReport(error=" ".join(str(error).split()) or repr(error))
    sys.stdout.buffer.write(msgspec.json.encode(report))
    sys.stdout.flush()


def _install(installation: Installation) -> tuple[InstalledPackage, ...]:
    # Downloads are not shared, so an interrupted one cannot spoil another installation.
    packages = []
    with tempfile.TemporaryDirectory(
        dir=installation.directory, ignore_cleanup_errors=True
    ) as downloads:
        os.environ["TMPDIR"] = downloads
        if specs := installation.select_specs(PackageSource.CONDA):
            packages += asyncio.run(_install_from_conda(installation, specs, Path(downloads)))
        if specs := installation.select_specs(PackageSource.PYPI):
            packages += _install_from_pypi(installation, specs, Path(downloads))
    return tuple(sorted(packages, key=lambda package: (package.is_dependency, package.name)))


async def _install_from_conda(
    installation: Installation, specs: Sequence[PackageSpec], downloads: Path
) -> list[InstalledPackage]:
    import rattler
    from rattler.exceptions import GatewayError
    from rattler.networking import RetryMiddleware

    client = rattler.Client([RetryMiddleware(2)], timeout=_DOWNLOAD_TIMEOUT_S)
    gateway = rattler.Gateway(cache_dir=installation.directory.parent / "index", client=client)
    channels = [installation.channel]
    platforms = [rattler.Subdir.current(), rattler.Subdir("noarch")]
    names = [spec.name for spec in specs]
    try:
        found = await gateway.query(channels, platforms, names, recursive=False)
    except GatewayError as error:
        cause = str(error).strip().splitlines()[-1].rpartition(": ")[2]
        raise ConnectionError(
            f"{installation.channel} cannot be reached ({cause}); "
            f"check the network, or set {CHANNEL_VARIABLE} to a mirror"
        ) from None

    available = [record for records in found for record in records]
    for spec in specs:
        versions = (record.version for record in available if record.name.normalized == spec.name)
        if problem := explain_unknown_version(spec, map(str, versions)):
            raise UserError(problem)

    records = await rattler.solve(
        channels,
        [f"{spec.name} {spec.version}.*" if spec.version else spec.name for spec in specs],
        gateway=gateway,
        platforms=platforms,
        virtual_packages=rattler.VirtualPackage.detect(),
    )
    await rattler.install(
        records,
        installation.conda_prefix,
        cache_dir=downloads,
        client=client,
        execute_link_scripts=False,
        show_progress=False,
    )
    return [
        InstalledPackage(
            record.name.normalized,
            str(record.version),
            PackageSource.CONDA,
            str(record.build),
            is_dependency=record.name.normalized not in names,
        )
        for record in records
    ]


def _install_from_pypi(
    installation: Installation, specs: Sequence[PackageSpec], downloads: Path
) -> list[InstalledPackage]:
    venv.create(installation.virtual_environment, symlinks=True)
    report = downloads / "report.json"
    log = downloads / "pip.log"
    command = [
        *(sys.executable, "-P", "-m", "pip", f"--python={installation.virtual_environment}"),
        *("install", "--ignore-installed", "--prefer-binary", "--no-compile", "--no-user"),
        *("--no-input", "--no-cache-dir", "--disable-pip-version-check", "--retries=2"),
        *(f"--report={report}", f"--log={log}"),
        *map(_format_pip_requirement, specs),
    ]
    # pip inherits the lock. In an empty directory, it cannot take a name for a local file.
    result = subprocess.run(command, capture_output=True, text=True, cwd=downloads, close_fds=False)
    if result.returncode:
        details = log.read_text(errors="replace") if log.exists() else ""
        raise _explain_pip_failure(specs, result.stderr, details)
    if not os.listdir(installation.site_packages):  # The machine's versions would run instead.
        raise RuntimeError(
            "pip installed nothing into the cache; "
            "remove `target`, `prefix` and `root` from its configuration"
        )
    return [
        InstalledPackage(
            entry["metadata"]["name"].lower(),
            entry["metadata"]["version"],
            PackageSource.PYPI,
            is_dependency=not entry["requested"],
        )
        for entry in msgspec.json.decode(report.read_bytes())["install"]
    ]


def _format_pip_requirement(spec: PackageSpec) -> str:
    if not spec.version:
        return spec.name + spec.extras
    is_release = spec.version.replace(".", "").isdigit()  # pip has no wildcard after "1.0rc1".
    return f"{spec.name}{spec.extras}=={spec.version}{'.*' if is_release else ''}"


def _explain_pip_failure(specs: Sequence[PackageSpec], errors: str, log: str) -> Exception:
    """Return the error to report. Only pip's log tells an unreachable index from an empty one."""
    if no_match := _PIP_NO_MATCH.search(errors):
        if unreachable := _PIP_UNREACHABLE.search(log):
            cause = unreachable[1].rpartition(": ")[2].rstrip("'\")")
            return ConnectionError(
                f"PyPI cannot be reached ({cause}); "
                "check the network, or set PIP_INDEX_URL to a mirror"
            )
        versions = [] if no_match[2] == "none" else no_match[2].split(", ")
        for spec in specs:
            if spec.name == no_match[1] and (problem := explain_unknown_version(spec, versions)):
                return UserError(problem)
    lines = errors.strip().splitlines()
    summary = [line for line in lines if line.lower().startswith("error")] or lines[-1:]
    return RuntimeError(f"pip failed: {' '.join(summary)}")


if __name__ == "__main__":
    main()
