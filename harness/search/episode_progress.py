"""Follow the episodes of a campaign's live runs, while they are in progress."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct, ValidationError, convert
from msgspec.structs import replace

from weaklink.harness.base.text import pluralize
from weaklink.harness.executors.process_pool import send_progress
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import DriverStatus
from weaklink.nemesis.recorded.episodes import EPISODE_START_F, EpisodeStart


class EpisodeRate(Struct, frozen=True):
    """How many episodes the live runs of a campaign have finished, and in how many seconds."""

    count: int
    elapsed_s: float

    def describe(self) -> str:
        """Return the count and the rate.

        >>> EpisodeRate(1204, 600).describe()
        '1,204 episodes were run, 120 a minute'
        """
        per_minute = 60 * self.count / self.elapsed_s
        verb = "was" if self.count == 1 else "were"
        return f"{pluralize(self.count, 'episode')} {verb} run, {per_minute:,.0f} a minute"


class EpisodeReporter:
    """Tells the campaign from a worker which episode its run has reached.

    Args:
        earlier_count: How many episodes the earlier clusters of the same test have finished.
    """

    def __init__(self, earlier_count: int = 0) -> None:
        self._earlier_count = earlier_count
        self._next_index = 0

    def update(self, status: DriverStatus, ops: Sequence[Op]) -> None:
        """Send the latest episode that has begun since the previous call, if any."""
        new_ops = ops[self._next_index :]
        self._next_index += len(new_ops)
        starts = [op for op in new_ops if op.f == EPISODE_START_F and not op.is_client]
        if starts:
            with suppress(ValidationError):  # A guest's history is untrusted.
                start = convert(starts[-1].value, EpisodeStart)
                send_progress(replace(start, number=self._earlier_count + start.number))


class EpisodeTally:
    """Counts the episodes of a campaign. Its runs are identified by their commands."""

    def __init__(self) -> None:
        self._finished = 0
        self._current: dict[str, tuple[str, EpisodeStart]] = {}

    def begin_episode(self, command: str, plan_name: str, episode: EpisodeStart) -> None:
        """Record the episode that a run has reached."""
        self._current[command] = (plan_name, episode)

    def finish_run(self, command: str, episode_count: int) -> None:
        """Record that a run has ended, after finishing this many episodes."""
        self._current.pop(command, None)
        self._finished += episode_count

    def measure_rate(self, elapsed_s: float) -> EpisodeRate | None:
        """Return the rate so far, or None if no episode has been finished."""
        count = self._finished + sum(episode.number - 1 for _, episode in self._current.values())
        return EpisodeRate(count, elapsed_s) if count else None

    def describe_current(self) -> str:
        """Return the plan and the episode of the oldest run in progress, or ""."""
        for plan_name, episode in self._current.values():
            kind = "episode" if episode.name == episode.scenario else "random episode"
            return f"{plan_name}, {kind} {episode.name}"
        return ""
