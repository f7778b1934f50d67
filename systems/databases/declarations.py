"""What the declarations of tasks and spellings share: a name, and when they are available."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.interfaces.features import Feature

OptionsT = TypeVar("OptionsT")
# The first version of the server that has a feature, or "" for all. Where systems that share a
# declaration differ, it is a mapping from their names, in which None means that no version has it.
Since = str | Mapping[str, str | None]


class Deployment(Struct, Generic[OptionsT], frozen=True, kw_only=True):
    """The parts of a plan that decide which tasks and spellings are available.

    Attributes:
        options: The options of the database, or of the client.
        system: The name of the built-in database, if it is one.
        version: The server's version, if the plan names one.
        nodes: The number of nodes that clients connect to.
        workload: The name of the workload, once it is known.
    """

    options: OptionsT
    system: str = ""
    version: str | None = None
    nodes: int = 1
    workload: str = ""


class Requirement(Struct, Generic[OptionsT], frozen=True):
    """A condition without which a task or a spelling would fail, or would change the history.

    Attributes:
        conflict: What users read after the feature's name if it is not met, such as "needs shards".
        is_met: Tests the condition.
    """

    conflict: str
    is_met: Callable[[Deployment[OptionsT]], bool]


class _Availability(Struct, frozen=True, kw_only=True):
    since: Since = ""
    removed_in: str = ""
    needs: tuple[Requirement[Any], ...] = ()


class FeatureDeclaration(_Availability, frozen=True):
    """The base class of `Task` and `Spelling`.

    Attributes:
        name: Its name in plans and reports, which is unique among the features of a database.
        description: One sentence for the reference.
        since: The first version of the server that has it, if not all versions do.
        removed_in: The first version that no longer has it.
        needs: What it requires of the plan.
    """

    name: str
    description: str

    def describe(self, deployment: Deployment[Any], step: str = "") -> Feature | None:
        """Return it as the harness sees it, or None if no version of this system has it."""
        since = self.since if isinstance(self.since, str) else self.since.get(deployment.system, "")
        if since is None:
            return None
        conflict = next((need.conflict for need in self.needs if not need.is_met(deployment)), "")
        feature = Feature(self.name, self.description, step, since, self.removed_in, conflict)
        return replace(feature, conflict=feature.explain_missing(deployment.version))
