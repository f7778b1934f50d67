"""The features of a database that a test can add to a workload without changing its history.

A *spelling* is one of several equivalent requests for an operation, such as a write by UPDATE or by
MERGE. A *task* is work that runs alongside the workload and must change nothing that clients see,
such as rebuilding an index. This module has what validation, searches and reports know about them.
`systems.databases` has their requests. The checkers know neither.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from weaklink.harness.machine.installer.spec import is_older_version, to_version_numbers

# The task that writes many keys which no workload reads. A search also runs it while a node is
# away, so that the node has to catch up from a snapshot.
BULK_LOAD = "bulk-load"
ALL_SPELLINGS = "all"  # In the option `spellings`, it stands for all that the server has.


class Feature(Struct, frozen=True):
    """A spelling or a task.

    Attributes:
        name: Its name in plans and reports, which is unique among the features of a database.
        description: One sentence for the reference.
        step: What a spelling is an alternative for, such as "write" or "lookup". A task has none.
        since: The first version of the server that has it, if not all versions do.
        removed_in: The first version that no longer has it.
        conflict: Why the system's options rule it out, if they do, such as "needs two shards".
            In a system's capabilities, this includes its `version`.
    """

    name: str
    description: str
    step: str = ""
    since: str = ""
    removed_in: str = ""
    conflict: str = ""

    @property
    def is_spelling(self) -> bool:
        """Whether it is a spelling, and not a task."""
        return bool(self.step)

    def explain_missing(self, version: str | None) -> str:
        """Return why a server lacks this feature, or "" if it has it.

        Args:
            version: The leading components of the server's version, which stand for the newest
                match. None stands for the newest release.

        >>> merge = Feature("merge", "", since="15.2")
        >>> [merge.explain_missing(version) for version in ("15.1", "15", None)]
        ['needs version 15.2', '', '']
        """
        if self.since and is_older_version(version, to_version_numbers(self.since)):
            return f"needs version {self.since}"
        if self.removed_in and not is_older_version(version, to_version_numbers(self.removed_in)):
            return f"was removed in version {self.removed_in}"
        return self.conflict


def group_by_step(features: Iterable[Feature]) -> dict[str, list[Feature]]:
    """Return the spellings among `features` by their step. The first of each is its default."""
    groups: dict[str, list[Feature]] = {}
    for feature in features:
        if feature.is_spelling:
            groups.setdefault(feature.step, []).append(feature)
    return groups
