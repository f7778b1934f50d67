"""What a history records about its episodes, and the episode that a moment belongs to."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from enum import StrEnum
from typing import TypeVar

from msgspec import Struct, ValidationError, convert

from weaklink.harness.base.durations import Nanos, format_duration
from weaklink.harness.base.text import pluralize
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.service_check import ServiceFailure
from weaklink.nemesis.targets import RANKS

# The `f` of the observations whose values are the structs below.
EPISODE_START_F = "episode"
EPISODE_END_F = "episode-end"

_RecordT = TypeVar("_RecordT", bound=Struct)


class EpisodeStart(Struct, frozen=True):
    """The beginning of an episode, on a healthy cluster.

    Attributes:
        name: The episode's name in the plan.
        target: The node, role or count that it visits, such as "leader".
        number: Its position in the run, from 1. It exceeds `total` if the episodes repeat.
            A visit that stands for the next ones, which would be alike, has the last position.
        total: How many episodes the plan has, counting each visit.
        visits_left: How many more visits this episode has, before the next one begins.
    """

    name: str
    target: str
    number: int
    total: int
    visits_left: int = 0

    @property
    def scenario(self) -> str:
        """The name without the number that `fuzz` gives to each episode that it draws."""
        return re.sub(r"-\d+$", "", self.name)

    @property
    def is_for_rank(self) -> bool:
        """Whether the target is a rank such as `busiest`, which tells a reader nothing."""
        return self.target.rpartition(".")[2] in RANKS

    @property
    def label(self) -> str:
        """The name with the target, such as "isolate leader", before a node has been chosen."""
        return _join_label(self.name, "" if self.is_for_rank else self.target)


class FailoverOutcome(StrEnum):
    """Whether the other nodes served updates while an episode's faults took some nodes out."""

    SERVED = "served"
    NOT_NEEDED = "not-needed"  # They served, but nothing shows that they had to take over.
    UNSERVED = "unserved"
    ABSENT = "absent"  # They did not serve, and the plan or the system says that they need not.
    NOT_EXPECTED = "not-expected"  # No node was out, too few were left, or there is no failover.


class ReplicaOutcome(StrEnum):
    """The result of comparing the replicas after an episode."""

    EQUAL = "equal"
    DIFFERENT = "different"
    BEHIND = "behind"  # One was still catching up when the wait ended.
    NOT_COMPARED = "not-compared"


class Load(Struct, frozen=True):
    """What the clients of a live test ask of a program.

    Attributes:
        clients: How many of them send requests.
        rate: Their requests per second, or None if that is unlimited.
        timeout: For how long each waits for an answer, in nanoseconds.
    """

    clients: int
    rate: float | None
    timeout: Nanos

    def __str__(self) -> str:
        clients = pluralize(self.clients, "client")
        rate = "no limit to the rate" if self.rate is None else f"{self.rate:g} requests a second"
        return f"{clients}, {rate}, timeout {format_duration(self.timeout)}"


class EpisodeEnd(Struct, frozen=True, kw_only=True):
    """How an episode went. Times are in nanoseconds.

    Attributes:
        nodes: The nodes that its first fault hit.
        skipped_faults: The packages that could not be applied.
        failover: What the other nodes did during the faults.
        healed_at: When its last fault had been healed.
        recovery_time: For how long after that the service check failed, or None if it never passed.
        replicas: Whether the replicas agreed afterward.
        failover_time: The longest wait until the other nodes served, if they ever did.
        missed_effects: What its faults were meant to bring about but did not, as phrases.
        expired_failure: What still failed when the time of the service check ran out, if it did.
        is_checked: Whether the workload's checks have found the history valid up to here.
        load: The load, if this visit has measured or changed it.
    """

    nodes: tuple[NodeId, ...]
    skipped_faults: tuple[str, ...]
    failover: FailoverOutcome
    healed_at: Nanos
    recovery_time: Nanos | None
    replicas: ReplicaOutcome
    failover_time: Nanos | None = None
    missed_effects: tuple[str, ...] = ()
    expired_failure: ServiceFailure | None = None
    is_checked: bool = False
    load: Load | None = None

    @property
    def leaves_damage(self) -> bool:
        """Whether the cluster does not serve, or its replicas differ."""
        is_settled = self.replicas not in (ReplicaOutcome.DIFFERENT, ReplicaOutcome.BEHIND)
        return self.recovery_time is None or not is_settled


class RecordedEpisode(Struct, frozen=True):
    """An episode of a history. It has no `outcome` if the run ended during it."""

    header: EpisodeStart
    outcome: EpisodeEnd | None
    start: Nanos
    end: Nanos

    @property
    def label(self) -> str:
        """The episode's name with its target, such as "isolate leader (n2)"."""
        return _join_label(self.header.name, self.place)

    @property
    def place(self) -> str:
        """The episode's target, and the node that it stood for, such as "leader (n2)"."""
        target = self.header.target
        is_rank = self.header.is_for_rank
        if self.outcome is None:
            return "" if is_rank else target
        if len(self.outcome.nodes) == 1 and self.outcome.nodes[0] != target:
            [node] = self.outcome.nodes
            return node if is_rank else f"{target} ({node})"
        return target

    @property
    def title(self) -> str:
        """The episode's name in a sentence, such as "the episode isolate n2"."""
        return f"the episode {self.label}"


class EpisodeTotals(Struct, frozen=True):
    """How far a run got with its episodes.

    Attributes:
        finished: How many visits ended.
        planned: How many the plan has, or 0 if none began.
        duration: The time from the start of the first to the end of the last.
    """

    finished: int = 0
    planned: int = 0
    duration: Nanos = 0

    @property
    def is_complete(self) -> bool:
        """Whether each visit of the plan has ended at least once."""
        return self.finished >= self.planned > 0


def count_episodes(episodes: Sequence[RecordedEpisode]) -> EpisodeTotals:
    """Return the totals of all episodes of a history."""
    if not episodes:
        return EpisodeTotals()
    finished = max((episode.header.number for episode in episodes if episode.outcome), default=0)
    return EpisodeTotals(finished, episodes[0].header.total, episodes[-1].end - episodes[0].start)


def find_episodes(history: History) -> list[RecordedEpisode]:
    """Return the episodes of a history in order."""
    ends = _read_records(history, EPISODE_END_F, EpisodeEnd)
    episodes = []
    for position, (start, header) in enumerate(
        _read_records(history, EPISODE_START_F, EpisodeStart)
    ):
        end, outcome = ends[position] if position < len(ends) else (history.end_time, None)
        episodes.append(RecordedEpisode(header, outcome, start, end))
    return episodes


def find_episode_at(episodes: Sequence[RecordedEpisode], time: Nanos) -> RecordedEpisode | None:
    """Return the episode that was in progress at `time`, if any.

    One that never ended also has all later times, because a node can fail after the last entry.
    """
    for episode in episodes:
        if episode.start <= time and (time <= episode.end or episode.outcome is None):
            return episode
    return None


def find_origin(
    episodes: Sequence[RecordedEpisode], time: Nanos, evidence: Iterable[Call]
) -> RecordedEpisode | None:
    """Return the episode of the last call in an anomaly's proof that ended before its `time`.

    A write may be lost long before a read shows that. The proof's earlier calls only show what that
    write had replaced.
    """
    times = [call.end_time for call in evidence if call.end_time < time]
    return find_episode_at(episodes, max(times)) if times else None


def describe_episode_at(history: History, time: Nanos, evidence: Iterable[Call] = ()) -> str:
    """Return a phrase such as "in the episode isolate n2", or "" before any episode.

    It also names the episode to which `evidence` goes back, if any; see `find_origin`.
    """
    episodes = find_episodes(history)
    if episode := find_episode_at(episodes, time):
        phrase = f"in {episode.title}"
    elif earlier := [episode for episode in episodes if episode.end < time]:
        episode = earlier[-1]
        phrase = f"after {episode.title}"
    else:
        return ""
    origin = find_origin(episodes, time, evidence)
    if origin and origin.start < episode.start:
        phrase += f"; the proof also uses an earlier operation, from {origin.title}"
    return phrase


def _join_label(name: str, place: str) -> str:
    return name if place in ("", "all", name) else f"{name} {place}"


def _read_records(history: History, f: str, struct: type[_RecordT]) -> list[tuple[Nanos, _RecordT]]:
    try:
        return [(event.time, convert(event.value, struct)) for event in history.observations(f)]
    except ValidationError:
        return []  # Another tool's history may use the same name.
