"""A node's log, its entries numbered from 1, and the configurations of members that it holds."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter
from typing import Any, Generic

from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import CommandT, RaftConfiguration, RaftEntry


class RaftLog(Generic[CommandT]):
    """Entries 1 to `last_index`. The first `snapshot_index` are left out, since a snapshot stands for them; the
    last of those is of term `snapshot_term`."""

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
        """The term of the entry at an index from `base` to `last`."""
        return (
            self.snapshot_term
            if index == self.snapshot_index
            else self.entries[index - self.snapshot_index - 1].term
        )

    def entry_at(self, index: int) -> RaftEntry[CommandT]:
        """The entry at an index from `base` + 1 to `last`."""
        return self.entries[index - self.snapshot_index - 1]

    def append(self, entry: RaftEntry[CommandT]) -> int:
        """Add an entry at the end; returns its index."""
        self.entries.append(entry)
        return self.snapshot_index + len(self.entries)

    def replace_suffix(self, first_index: int, entries: Iterable[RaftEntry[CommandT]]) -> None:
        """Replace the log from index `first_index` on by these entries."""
        assert self.snapshot_index < first_index <= self.last_index + 1, (
            f"a gap: {first_index} after {self.last_index}"
        )
        self.entries[first_index - self.snapshot_index - 1 :] = entries

    def compact(self, index: int) -> None:
        """Leave out everything up to an index from `base` to `last`."""
        term = self.term_at(index)
        del self.entries[: index - self.snapshot_index]
        self.snapshot_index, self.snapshot_term = index, term

    def reset(self, snapshot_index: int, snapshot_term: int) -> None:
        """Drop all entries, and begin after a snapshot."""
        self.snapshot_index, self.snapshot_term, self.entries = snapshot_index, snapshot_term, []

    def entries_after(self, index: int, limit: int) -> tuple[RaftEntry[CommandT], ...]:
        """At most `limit` entries that follow an index."""
        offset = index - self.snapshot_index
        return tuple(self.entries[offset : offset + limit])

    def has_entry(self, index: int, term: int) -> bool:
        """Whether there is an entry of this term at this index (or the log begins there)."""
        return self.snapshot_index <= index <= self.last_index and self.term_at(index) == term

    def first_index_of_term(self, index: int) -> int:
        """The first index of the term of the entry at `index`. Terms never fall along a log."""
        return (
            self.snapshot_index
            + 1
            + bisect_left(self.entries, self.term_at(index), key=attrgetter("term"))
        )


class ConfigurationLog:
    """The configurations that a node's log (and the snapshot before it) holds, oldest first.

        outside --add--> learner --caught up--> voter --lost its disk--> learner
           ^--------------remove---------------------+

    A learner is sent the log and counts for nothing. Two configurations that follow one another
    differ by one voter, so any majority of the one meets any majority of the other (thesis, section
    4.1). One holds from the moment it is in the log, committed or not; one that is cut off there
    never was.
    """

    def __init__(self, initial_voters: Iterable[NodeId]) -> None:
        self._configs = [RaftConfiguration(dict.fromkeys(initial_voters, 0))]

    @property
    def current(self) -> RaftConfiguration:
        """The configuration in force, which is the last in the log."""
        return self._configs[-1]

    @property
    def configs(self) -> tuple[RaftConfiguration, ...]:
        """All configurations in the log."""
        return tuple(self._configs)

    def config_at(self, index: int) -> RaftConfiguration:
        """The configuration in force when the log ended at an index (not before the snapshot)."""
        return next(
            config
            for config in reversed(self._configs)
            if config.index <= index or config is self._configs[0]
        )

    def previous_config(self) -> RaftConfiguration:
        """The configuration before the last; the last where no earlier one is known."""
        return self._configs[max(0, len(self._configs) - 2)]

    def replace_suffix(self, first_index: int, entries: Iterable[RaftEntry[Any]]) -> None:
        """Take the configurations of these entries, which replace the log from index `first_index` on."""
        while self._configs[-1].index >= first_index:
            self._configs.pop()
        self._configs += [entry.config for entry in entries if entry.config is not None]

    def compact(self, index: int) -> None:
        """Nobody will ask for what held before an index."""
        self._configs = [
            self.config_at(index),
            *(config for config in self._configs if config.index > index),
        ]

    def reset(self, config: RaftConfiguration) -> None:
        """Keep only a snapshot's configuration."""
        self._configs = [config]


def with_learner(config: RaftConfiguration, node: NodeId, index: int) -> RaftConfiguration:
    """The members with this node as a learner since the entry at `index`; it no longer votes."""
    voters = {voter: disk_id for voter, disk_id in config.voters.items() if voter != node}
    return RaftConfiguration(voters, (*config.learners, node), index)


def with_voter(
    config: RaftConfiguration, node: NodeId, disk_id: int, index: int
) -> RaftConfiguration:
    """A learner is a voter now: the incarnation of it that has this mark."""
    learners = tuple(learner for learner in config.learners if learner != node)
    return RaftConfiguration({**config.voters, node: disk_id}, learners, index)


def without_member(config: RaftConfiguration, node: NodeId, index: int) -> RaftConfiguration:
    """The members without this node."""
    voters = {member: disk_id for member, disk_id in config.voters.items() if member != node}
    return RaftConfiguration(
        voters, tuple(member for member in config.learners if member != node), index
    )
