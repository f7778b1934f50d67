"""A node's log, its entries numbered from 1, and the configurations of members that it holds."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from operator import attrgetter
from typing import Any, Generic

from weaklink.harness.history.node_state import NodeId
from weaklink.systems.raft.message import C, Entry, Members


class Log(Generic[C]):
    """Entries 1 to `last`. The first `base` are left out, since a snapshot stands for them; the
    last of those is of term `base_term`."""

    def __init__(self, base: int = 0, base_term: int = 0) -> None:
        self.base = base
        self.base_term = base_term
        self.entries: list[Entry[C]] = []

    @property
    def last(self) -> int:
        """The index of the last entry; 0 for an empty log."""
        return self.base + len(self.entries)

    @property
    def last_term(self) -> int:
        """The term of the last entry; 0 for an empty log."""
        return self.entries[-1].term if self.entries else self.base_term

    def term(self, index: int) -> int:
        """The term of the entry at an index from `base` to `last`."""
        return self.base_term if index == self.base else self.entries[index - self.base - 1].term

    def entry(self, index: int) -> Entry[C]:
        """The entry at an index from `base` + 1 to `last`."""
        return self.entries[index - self.base - 1]

    def append(self, entry: Entry[C]) -> int:
        """Add an entry at the end; returns its index."""
        self.entries.append(entry)
        return self.base + len(self.entries)

    def put(self, first: int, entries: Iterable[Entry[C]]) -> None:
        """Replace the log from index `first` on by these entries."""
        assert self.base < first <= self.last + 1, f"a gap: {first} after {self.last}"
        self.entries[first - self.base - 1 :] = entries

    def compact(self, index: int) -> None:
        """Leave out everything up to an index from `base` to `last`."""
        term = self.term(index)
        del self.entries[: index - self.base]
        self.base, self.base_term = index, term

    def restart(self, base: int, base_term: int) -> None:
        """Drop all entries, and begin after a snapshot."""
        self.base, self.base_term, self.entries = base, base_term, []

    def after(self, index: int, limit: int) -> tuple[Entry[C], ...]:
        """At most `limit` entries that follow an index."""
        at = index - self.base
        return tuple(self.entries[at : at + limit])

    def has(self, index: int, term: int) -> bool:
        """Whether there is an entry of this term at this index (or the log begins there)."""
        return self.base <= index <= self.last and self.term(index) == term

    def run_start(self, index: int) -> int:
        """The first index of the term of the entry at `index`. Terms never fall along a log."""
        return self.base + 1 + bisect_left(self.entries, self.term(index), key=attrgetter("term"))


class Membership:
    """The configurations that a node's log (and the snapshot before it) holds, oldest first.

        outside --add--> learner --caught up--> voter --lost its disk--> learner
           ^--------------remove---------------------+

    A learner is sent the log and counts for nothing. Two configurations that follow one another
    differ by one voter, so any majority of the one meets any majority of the other (thesis, section
    4.1). One holds from the moment it is in the log, committed or not; one that is cut off there
    never was.
    """

    def __init__(self, first: Iterable[NodeId]) -> None:
        self._held = [Members(dict.fromkeys(first, 0))]

    @property
    def current(self) -> Members:
        """The configuration in force, which is the last in the log."""
        return self._held[-1]

    @property
    def held(self) -> tuple[Members, ...]:
        """All configurations in the log."""
        return tuple(self._held)

    def at(self, index: int) -> Members:
        """The configuration in force when the log ended at an index (not before the snapshot)."""
        return next(m for m in reversed(self._held) if m.index <= index or m is self._held[0])

    def before(self) -> Members:
        """The configuration before the last; the last where no earlier one is known."""
        return self._held[max(0, len(self._held) - 2)]

    def put(self, first: int, entries: Iterable[Entry[Any]]) -> None:
        """Take the configurations of these entries, which replace the log from index `first` on."""
        while self._held[-1].index >= first:
            self._held.pop()
        self._held += [e.members for e in entries if e.members is not None]

    def compact(self, index: int) -> None:
        """Nobody will ask for what held before an index."""
        self._held = [self.at(index), *(m for m in self._held if m.index > index)]

    def restart(self, members: Members) -> None:
        """Keep only a snapshot's configuration."""
        self._held = [members]


def with_learner(members: Members, node: NodeId, index: int) -> Members:
    """The members with this node as a learner since the entry at `index`; it no longer votes."""
    voters = {n: mark for n, mark in members.voters.items() if n != node}
    return Members(voters, (*members.learners, node), index)


def with_voter(members: Members, node: NodeId, mark: int, index: int) -> Members:
    """A learner is a voter now: the incarnation of it that has this mark."""
    learners = tuple(n for n in members.learners if n != node)
    return Members({**members.voters, node: mark}, learners, index)


def without(members: Members, node: NodeId, index: int) -> Members:
    """The members without this node."""
    voters = {n: mark for n, mark in members.voters.items() if n != node}
    return Members(voters, tuple(n for n in members.learners if n != node), index)
