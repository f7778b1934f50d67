"""The entry `fault: none`, with which an episode only runs the clients."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any

from msgspec import UNSET, Meta, UnsetType

from weaklink.harness import generator as gen
from weaklink.harness.base.options import Duration, Options, convert_options
from weaklink.nemesis.runtime.triggers import FailoverMultiple
from weaklink.nemesis.schedule.composite import CompositeNemesis
from weaklink.nemesis.schedule.package import DEFAULT_EPISODE_DURATION, NemesisPackage


class NoFaultOptions(Options):
    """Run the clients without a fault, as a part of an episode.

    Attributes:
        episode: The name of the episode.
        duration: For how long the clients run.
        concurrency: How many requests may be pending at a time. Without it, the clients send
            volleys of simultaneous requests.
        heals: The labels of earlier faults of the episode, which end in this order. `duration`
            then counts from when the nodes serve, and with 0s the clients rest meanwhile.
        failovers: Replaces `duration` with this multiple of the time that a failover has taken.
    """

    episode: Annotated[str, Meta(pattern=r"^[\w-]+$")]
    duration: Duration = DEFAULT_EPISODE_DURATION
    concurrency: Annotated[int, Meta(ge=1)] | UnsetType = UNSET
    heals: tuple[str, ...] = ()
    failovers: FailoverMultiple | UnsetType = UNSET


def build_empty_package(entry: Mapping[str, Any], name: str) -> NemesisPackage:
    """Validate the entry, and return a package that has no operations."""
    convert_options(NoFaultOptions, entry)
    nothing = gen.to_generator(None)
    return NemesisPackage(name, CompositeNemesis({}, {}), nothing, nothing)
