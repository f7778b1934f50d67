"""Run the faults of an episode on their own schedules, with times from the start of the visit."""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness import generator as gen
from weaklink.harness.generator.gated import GatedWorkload, WorkloadGate
from weaklink.harness.generator.recovery import AfterFirstResponse
from weaklink.nemesis.schedule.package import (
    EpisodeSchedule,
    NemesisPackage,
    Schedule,
    combine_schedules,
    schedule_final_heals,
)


def schedule_visit(packages: Sequence[NemesisPackage]) -> gen.Generator:
    """Return the nemesis operations of one visit of an episode whose faults have schedules.

    The visit lasts until the schedules that have an end are over. The others continue in the
    background until then, and their faults are healed last.
    """
    foreground: list[Schedule] = []
    # A fault in the background may follow one in the foreground, so the background must not end.
    background: list[Schedule] = [gen.until(gen.FOREVER)]
    unhealed = []
    for package in packages:
        part = package.episode_part
        assert isinstance(part, EpisodeSchedule)
        if part.has_end:
            foreground.append(part.create())
        else:
            background.append(part.create())
            unhealed.append(package)
    faults = GatedWorkload(
        combine_schedules(foreground, packages),
        combine_schedules(background, packages),
        WorkloadGate(is_open=True, is_listening=True),
    )
    return gen.concat(AfterFirstResponse(faults, timeout=0), schedule_final_heals(unhealed))
