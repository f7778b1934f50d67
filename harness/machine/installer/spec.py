"""How plans and adapters name a package and its version."""

from __future__ import annotations

import re
from bisect import bisect
from collections.abc import Iterable
from enum import StrEnum
from typing import Annotated

from msgspec import Struct

from weaklink.harness.base.options import ScalarType

# Neither admits a URL, a path, a channel or an option of an installer.
_VERSION_PATTERN = r"[0-9][0-9a-z]*(?:\.[0-9a-z]+)*"
_PACKAGE_PATTERN = rf"(pypi:)?(\w[\w.-]*)(\[[\w,-]+\])?(?:==?({_VERSION_PATTERN}))?"
_EXPECTED_VERSION = 'a version such as "12.3"'
_EXPECTED_PACKAGE = "a package such as etcd=3.4.3 or pypi:pymongo=4.13"
_NEAREST_ON_EACH_SIDE = 3


class PackageSource(StrEnum):
    """The registry from which a package is installed."""

    CONDA = "conda-forge"
    PYPI = "PyPI"


class PackageSpec(Struct, frozen=True):
    """A request for a package.

    Attributes:
        name: The package's name in its registry.
        version: The leading components of the version. The newest match is installed.
        source: The registry.
        extras: The optional features of a PyPI package, such as "[raft]".
    """

    name: str
    version: str
    source: PackageSource
    extras: str = ""

    @classmethod
    def parse(cls, text: str) -> PackageSpec:
        """Parse `[pypi:]NAME[=VERSION]`, or raise ValueError.

        >>> print(PackageSpec.parse("pypi:patroni[raft]=4.0"))
        patroni 4.0 (PyPI)
        """
        match = re.fullmatch(_PACKAGE_PATTERN, text, re.ASCII)
        if match is None or (match[3] and not match[1]):
            raise ValueError(f"expected {_EXPECTED_PACKAGE}, got {text!r}")
        prefix, name, extras, version = match.groups("")
        source = PackageSource.PYPI if prefix else PackageSource.CONDA
        return cls(name.lower(), version, source, extras)

    def __str__(self) -> str:
        return " ".join(filter(None, (self.name, self.version, f"({self.source})")))


class InstalledPackage(Struct, frozen=True, omit_defaults=True):
    """The exact version of a package that a run used.

    Attributes:
        name: The package's name in its registry.
        version: Its complete version.
        source: The registry.
        build: The build string of a conda package.
        is_dependency: Whether it was installed only because another package needs it.
    """

    name: str
    version: str
    source: PackageSource
    build: str = ""
    is_dependency: bool = False


def format_packages(packages: Iterable[InstalledPackage]) -> str:
    """Return the names and versions of the packages that were asked for, on one line."""
    requested = (package for package in packages if not package.is_dependency)
    return ", ".join(f"{package.name} {package.version}" for package in requested)


def matches_version(version: str, wanted: str) -> bool:
    """Return whether `version` starts with all components of `wanted`.

    >>> matches_version("12.10", "12"), matches_version("12.10", "12.1")
    (True, False)
    """
    return not wanted or f"{version}.".startswith(f"{wanted}.")


def to_version_numbers(version: str) -> tuple[int, ...]:
    """Return the numbers in a version, by which releases can be compared."""
    return tuple(map(int, re.findall(r"\d+", version)))


def is_older_version(version: str | None, release: tuple[int, ...]) -> bool:
    """Return whether `version` selects a release before this one.

    A partial version selects its newest match, and None selects the newest release.

    >>> [is_older_version(version, (2, 10)) for version in ("2.9.1", "2.10", "2", None)]
    [True, False, False, False]
    """
    numbers = to_version_numbers(version or "")
    return numbers < release[: len(numbers)]


def explain_unknown_version(spec: PackageSpec, available: Iterable[str]) -> str | None:
    """Return why none of the `available` versions satisfies `spec`, or None if one does."""
    versions = sorted(set(available), key=to_version_numbers)
    if any(matches_version(version, spec.version) for version in versions):
        return None
    if not versions:
        return f"{spec.source} has no package {spec.name} for this machine"
    position = bisect(versions, to_version_numbers(spec.version), key=to_version_numbers)
    start = max(0, position - _NEAREST_ON_EACH_SIDE)
    nearest = ", ".join(versions[start : position + _NEAREST_ON_EACH_SIDE])
    return f"{spec.source} has no {spec.name} {spec.version}; the nearest versions are {nearest}"


def _parse_version(value: str | float) -> str:
    if isinstance(value, float):
        raise ValueError("put the version in quotes, because the numbers 12.1 and 12.10 are equal")
    if not re.fullmatch(_VERSION_PATTERN, str(value)):
        raise ValueError(f"expected {_EXPECTED_VERSION}, got {value!r}")
    return str(value)


def _check_package(text: str) -> str:
    PackageSpec.parse(text)
    return text


_VERSION_SCHEMA = {"type": ["string", "number"], "pattern": f"^{_VERSION_PATTERN}$"}
_PACKAGE_SCHEMA = {"type": "string", "pattern": f"^{_PACKAGE_PATTERN}$"}
VersionText = Annotated[str, ScalarType(_EXPECTED_VERSION, _VERSION_SCHEMA, _parse_version)]
PackageText = Annotated[str, ScalarType(_EXPECTED_PACKAGE, _PACKAGE_SCHEMA, _check_package)]
