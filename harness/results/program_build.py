"""The build of the system that a run tested: a commit, and a digest of the programs."""

from __future__ import annotations

import re
from collections.abc import Mapping

from msgspec import Struct

_SHORT_LENGTH = 9


class ProgramBuild(Struct, frozen=True, omit_defaults=True):
    """What a run tested. A field is empty if it is unknown, as in the results of release 0.1.0.

    Attributes:
        commit: The Git commit that was checked out in the working directory. The programs may have
            been built from another one, so only `digest` shows whether they have changed.
        digest: A SHA-256 of the programs' contents and the packages' versions. Names, paths and
            modification times do not affect it.
        programs: The SHA-256 of each program, by its path.
        name: What reports call the system, if that is the file name of its program.
    """

    commit: str = ""
    digest: str = ""
    programs: Mapping[str, str] = {}
    name: str = ""

    def __bool__(self) -> bool:
        return bool(self.commit or self.digest)

    def __str__(self) -> str:
        """Describe the build in a few words.

        >>> print(ProgramBuild("3f2a9c1d0e" * 4, "77b0c4e21a" * 6))
        commit 3f2a9c1d0 (program checksum 77b0c4e21)
        """
        commit = shorten_hash(self.commit)
        digest = shorten_hash(self.digest)
        if commit and digest:
            return f"commit {commit} (program checksum {digest})"
        if commit:
            return f"commit {commit}"
        return f"program checksum {digest}" if digest else ""

    def without_details(self) -> ProgramBuild:
        """Return only the commit and the digest."""
        return ProgramBuild(self.commit, self.digest)

    def has_same_programs(self, other: ProgramBuild) -> bool:
        """Return whether both builds have a digest, and it is the same."""
        return bool(self.digest) and self.digest == other.digest

    def has_other_programs(self, other: ProgramBuild) -> bool:
        """Return whether both builds have a digest, and it differs."""
        return bool(self.digest and other.digest) and self.digest != other.digest


def shorten_hash(text: str) -> str:
    """Abbreviate a commit or a digest. A saved one is untrusted, so anything else gives ""."""
    return text[:_SHORT_LENGTH] if re.fullmatch(r"[0-9a-f]+", text) else ""
