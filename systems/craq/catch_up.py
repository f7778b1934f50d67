"""How a replica comes to have the log of its chain.

    spare       copies what is committed from the tail, until it lacks so little that it may join
    joining     at the tail, in the middle: its predecessor sends it what it lacks, up to the
                `target`, where the predecessor's log ended when they compared theirs
                at the head: it copies all from its successor, clean and dirty (back-propagation,
                section 2.6)
    member      lacks nothing that was committed

Neighbours compare their logs (Hello, Sync) at the start of every epoch, and after a restart: so a
member, too, gets from its predecessor what was lost on the way.
"""

from __future__ import annotations

from collections.abc import Sequence

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import Effect, Persist, Send
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain import Replica
from weaklink.systems.craq.message import Copied, Copy, Entry, Hello, Sync, Truncated
from weaklink.systems.craq.read_path import Reading

CHUNK = 256  # entries a joining node copies at a time
NEAR = 64  # a spare that lacks no more entries than this is ready to join


class Joining:
    """What a node does to get the log it lacks, and to give its neighbours what they lack."""

    def __init__(self, node: Replica, reading: Reading) -> None:
        self.node = node
        self.reading = reading
        self.target = 0  # while not synced: the seq from which it is
        self.early: Hello | None = None  # the successor's, while not synced
        self.ticket = node.life  # of the copy that is asked for
        self.near_epoch = 0  # a spare: the epoch whose tail it has caught up with

    @property
    def is_ready(self) -> bool:
        """Whether a spare may join, or a node that joins lacks nothing any more."""
        node = self.node
        return node.synced if node.place.inside else self.near_epoch == node.epoch > 0

    def ask(self) -> list[Effect]:
        """Ask for what is still missing: where the logs part, or the next stretch."""
        node = self.node
        if node.place.pred and not node.greeted:
            return [Send(node.place.pred, Hello(node.epoch, node.life, node.store.stretches()))]
        return [self._copy_request()] if self._copies else []

    def finish(self, now: Nanos) -> list[Effect]:
        """A node that joins lacks nothing once it has all up to the target."""
        node = self.node
        if node.synced or not node.greeted or node.store.last < self.target:
            return []
        return self._become_synced(now)

    # -- neighbours agree on where their logs part --

    def hello(self, source: NodeId, hello: Hello, now: Nanos) -> list[Effect]:
        """The successor starts: it gets what it lacks before anything new. A node that joins may
        still have less than its successor, and answers it later."""
        node = self.node
        if source != node.place.succ:
            return []
        if not node.synced:
            self.early = hello
            return []
        assert node.link is not None
        store = node.store
        base = store.common(hello.stretches)
        node.link.open(base, now)
        have = _length(hello.stretches)
        sync = Sync(node.epoch, hello.life, have, base, store.last)
        return [Send(source, sync), *node.link.pump(store.log)]

    def sync(self, source: NodeId, sync: Sync, now: Nanos) -> list[Effect]:
        """The predecessor's answer. Only a node that joins may have to drop entries; a member's
        are a prefix of its predecessor's."""
        node = self.node
        if node.greeted or sync.life != node.life or sync.have != node.store.last:
            return []
        node.greeted, self.target = True, sync.last
        return [*self._cut_back(sync.base), *self.finish(now)]

    def _cut_back(self, base: int) -> list[Effect]:
        node, store = self.node, self.node.store
        if base >= store.last:
            return []
        lost = f"{node.me} would lose entries {base + 1} to {store.last}"
        assert not node.synced and base >= store.committed, lost
        store.truncate(base)
        self.reading.begin(base)
        return [Persist(Truncated(base))]

    def _become_synced(self, now: Nanos) -> list[Effect]:
        """A joining node has all that its predecessor had when that stopped sending to another, or
        committing; a joining head all that its successor had. Some of that may have been committed,
        and answered by this very node, before it lost its log: so nothing is fresh enough before
        it knows all of it to be committed."""
        node = self.node
        node.synced = True
        self.reading.begin(node.store.last)
        effects = [*node.ping(now), *node.commit_all(now)]
        early, self.early = self.early, None
        return effects + self.hello(node.place.succ, early, now) if early else effects

    # -- a spare copies from the tail; a joining head from its successor --

    @property
    def _copies(self) -> bool:
        """Whether this node gets its log by copying: outside, or at the head while it joins."""
        node = self.node
        return bool(node.epoch and not node.place.pred and not node.synced)

    def _copy_request(self) -> Effect:
        node, place = self.node, self.node.place
        source = place.succ if place.inside else place.tail
        return Send(source, Copy(node.epoch, self.ticket, node.store.stretches()))

    def copy(self, source: NodeId, copy: Copy, now: Nanos) -> list[Effect]:
        """Send the next stretch: at the tail, of what is committed; at the successor of a head that
        joins, of everything. Its log grows no more before that head orders something."""
        node, store, place = self.node, self.node.store, self.node.place
        is_head = source == place.pred == place.config.joining and source == place.head
        if is_head and node.synced:
            end = store.last
        elif place.is_tail and node.is_serving(now):
            end = store.committed
        else:
            return []
        base = store.common(copy.stretches)
        entries = self._carried(store.log[base : min(base + CHUNK, end)])
        return [Send(source, Copied(node.epoch, copy.ticket, base, entries, end, store.committed))]

    def _carried(self, entries: Sequence[Entry]) -> tuple[Entry, ...]:
        """What a copy carries: the latest clean versions, and all dirty ones."""
        return tuple(entries)

    def copied(self, source: NodeId, copied: Copied, now: Nanos) -> list[Effect]:
        """Take what comes; a second answer about the log as it was before counts for nothing."""
        node, store = self.node, self.node.store
        if not self._copies or copied.ticket != self.ticket:
            return []
        effects = self._cut_back(copied.base)
        store.extend(copied.entries)
        store.commit(min(copied.committed, store.last))
        if copied.entries:
            effects += node.persist(copied.entries, now)
        if effects:
            self.ticket += 1
        if node.place.inside:
            is_all = store.last >= copied.last
            return effects + (self._become_synced(now) if is_all else [self._copy_request()])
        if copied.last - store.last > NEAR:
            return [*effects, self._copy_request()]
        if self.near_epoch != node.epoch:
            self.near_epoch = node.epoch
            effects += node.ping(now)
        return effects


def _length(stretches: Sequence[tuple[int, int]]) -> int:
    """The length of the log that these describe."""
    return stretches[-1][1] if stretches else 0
