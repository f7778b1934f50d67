"""A Raft node's log, and the cluster configurations that it contains."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter
from typing import Any, Generic

from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import CommandT, RaftConfiguration, RaftEntry


class RaftLog(Generic[CommandT]):
    """A log of entries with indexes from 1 to `last_index`.

    A snapshot replaces the entries up to `snapshot_index`, whose term is `snapshot_term`.
    """

    def __init__(self, snapshot_index: int = 0, snapshot_term: int = 0) -> None:
        self.snapshot_index = snapshot_index
        self.snapshot_term = snapshot_term
        self.entries: list[RaftEntry[CommandT]] = []

    @property
    def last_index(self) -> int:
        """The index of the last entry; 0 for an empty log."""
        return self.snapshot_index + len(self.entries)

    @property
    def last_term(self) -> int:
        """The term of the last entry; 0 for an empty log."""
        return self.entries[-1].term if self.entries else self.snapshot_term

    def term_at(self, index: int) -> int:
        """Return the term at `index`, which must be from `snapshot_index` to `last_index`."""
        if index == self.snapshot_index:
            return self.snapshot_term
        return self.entries[index - self.snapshot_index - 1].term

    def entry_at(self, index: int) -> RaftEntry[CommandT]:
        """Return the entry at `index`, which must be in the log and after the snapshot."""
        return self.entries[index - self.snapshot_index - 1]

    def append(self, entry: RaftEntry[CommandT]) -> int:
        """Append an entry, and return its index."""
        self.entries.append(entry)
        return self.snapshot_index + len(self.entries)

    def replace_suffix(self, first_index: int, entries: Iterable[RaftEntry[CommandT]]) -> None:
        """Replace all entries from `first_index` onward with `entries`."""
        assert self.snapshot_index < first_index <= self.last_index + 1, (
            f"cannot append at index {first_index} to a log that ends at index {self.last_index}"
        )
        self.entries[first_index - self.snapshot_index - 1 :] = entries

    def compact(self, index: int) -> None:
        """Discard the entries up to and including `index`, which a snapshot now covers."""
        term = self.term_at(index)
        del self.entries[: index - self.snapshot_index]
        self.snapshot_index = index
        self.snapshot_term = term

    def reset(self, snapshot_index: int, snapshot_term: int) -> None:
        """Discard all entries, and continue the log after the given snapshot."""
        self.snapshot_index = snapshot_index
        self.snapshot_term = snapshot_term
        self.entries = []

    def entries_after(self, index: int, limit: int) -> tuple[RaftEntry[CommandT], ...]:
        """Return up to `limit` entries that follow `index`."""
        offset = index - self.snapshot_index
        return tuple(self.entries[offset : offset + limit])

    def has_entry(self, index: int, term: int) -> bool:
        """Return whether the entry at `index` has `term`. The snapshot's last entry counts."""
        return self.snapshot_index <= index <= self.last_index and self.term_at(index) == term

    def first_index_of_term(self, index: int) -> int:
        """Return the first uncompacted index that has the same term as the entry at `index`."""
        return (
            self.snapshot_index
            + 1
            + bisect_left(self.entries, self.term_at(index), key=attrgetter("term"))
        )


class ConfigurationLog:
    """The cluster configurations in a node's snapshot and log, oldest first.

        non-member --add--> learner --caught up--> voter --lost its disk--> learner
           ^-----------------remove------------------+

    A learner receives the log but does not count toward majorities. Consecutive configurations
    differ by at most one voter, so their majorities overlap (Raft dissertation, 4.1). A
    configuration takes effect as soon as it is in the log, even if uncommitted, and is reverted if
    its entry is overwritten.
    """

    def __init__(self, initial_voters: Iterable[NodeId]) -> None:
        self._configs = [RaftConfiguration(dict.fromkeys(initial_voters, 0))]

    @property
    def current(self) -> RaftConfiguration:
        """The active configuration, which is the last one in the log."""
        return self._configs[-1]

    @property
    def configs(self) -> tuple[RaftConfiguration, ...]:
        """All configurations in the log."""
        return tuple(self._configs)

    def config_at(self, index: int) -> RaftConfiguration:
        """Return the configuration that was active at `index`, or else the oldest one known."""
        for config in reversed(self._configs):
            if config.index <= index:
                return config
        return self._configs[0]

    def previous_config(self) -> RaftConfiguration:
        """Return the configuration before the current one, or the current one if it is first."""
        return self._configs[max(0, len(self._configs) - 2)]

    def replace_suffix(self, first_index: int, entries: Iterable[RaftEntry[Any]]) -> None:
        """Update the known configurations after the end of the Raft log was overwritten.

        The configurations at `first_index` and later are discarded. Any configurations in the new
        log `entries` are appended.
        """
        while self._configs[-1].index >= first_index:
            self._configs.pop()
        self._configs += [entry.config for entry in entries if entry.config is not None]

    def compact(self, index: int) -> None:
        """Discard the configurations that were superseded at or before `index`."""
        self._configs = [
            self.config_at(index),
            *(config for config in self._configs if config.index > index),
        ]

    def reset(self, config: RaftConfiguration) -> None:
        """Replace all configurations with that of a snapshot."""
        self._configs = [config]


def with_learner(config: RaftConfiguration, node: NodeId, index: int) -> RaftConfiguration:
    """Return `config` with `node` as a non-voting learner, to be logged at `index`."""
    voters = {voter: disk_id for voter, disk_id in config.voters.items() if voter != node}
    return RaftConfiguration(voters, (*config.learners, node), index)


def with_voter(
    config: RaftConfiguration, node: NodeId, disk_id: int, index: int
) -> RaftConfiguration:
    """Return `config` with `node` as a voter, to be logged at `index`.

    The node's votes count only while it has the disk that `disk_id` identifies.
    """
    learners = tuple(learner for learner in config.learners if learner != node)
    return RaftConfiguration({**config.voters, node: disk_id}, learners, index)


def without_member(config: RaftConfiguration, node: NodeId, index: int) -> RaftConfiguration:
    """Return `config` without `node`, to be logged at `index`."""
    voters = {member: disk_id for member, disk_id in config.voters.items() if member != node}
    return RaftConfiguration(
        voters, tuple(member for member in config.learners if member != node), index
    )
