"""What chains promise, checked while they run in the simulator.

`ChainInvariants` looks at every node's log, `Custody` at who has which slots.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import InvariantViolated
from weaklink.harness.contracts.state_machine import Core
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.craq.chain import Replica
from weaklink.systems.craq.cluster_config import NOWHERE, SLOTS, Layout, first_owner, slot_of
from weaklink.systems.craq.manager import Manager
from weaklink.systems.craq.message import Entry, Handover, Takeover


class ChainInvariants:
    """- a version has one layout, and an epoch one chain; nobody is in two chains of a layout, and
      no chain is longer than it is to be, those that are to leave it not counted;
    - what is committed anywhere in a chain is committed everywhere, at the same place in the log;
    - every member that lacks nothing holds all that its chain ever committed, in every later epoch
      too;
    - a slot is had by one chain at a time, and nothing is lost or made anew when it moves
      (`Custody`);
    - the log of a later node of the chain is a prefix of an earlier one's: Hist_i = Hist_j + Sent_i
      (Chain Replication, section 3: the Update Propagation Invariant);
    - a transaction over several chains ends in all of them alike.

    Looks only at what is new since the last check.
    """

    def __init__(self) -> None:
        self.layouts: dict[int, Layout] = {}
        self.epochs: dict[int, tuple[int, tuple[NodeId, ...]]] = {}  # of which chain, and who
        self.committed: dict[int, list[Entry]] = {}  # the longest committed log seen so far
        self.ends: dict[tuple[str, int], str] = {}  # of transactions over several chains
        self.custody: Custody | None = None  # where there are several chains
        # A core, its chain, and how far it was compared.
        self._seen: dict[NodeId, tuple[Replica, int, int]] = {}
        self._compared: dict[tuple[NodeId, NodeId], tuple[Replica, Replica, int]] = {}

    def check(self, cores: Mapping[NodeId, Core]) -> None:
        """Compare what is new with all that was seen before. Raises InvariantViolated."""
        nodes = [core for core in cores.values() if isinstance(core, Replica)]
        self._layouts(cores.values())
        for node in nodes:
            if node.log_of != NOWHERE:
                self._same_commits(node)
        self._handed_over(nodes)
        for node in nodes:
            if self._is_current(node):
                self._has_all(node)
        self._prefixes({node.me: node for node in nodes})

    def _layouts(self, cores: Iterable[Core]) -> None:
        for core in cores:
            if isinstance(core, Manager | Replica):
                known = self.layouts.get(core.layout.version)
                if known is None:
                    self._is_sound(core.layout)
                elif known is not core.layout and known != core.layout:
                    what = f"two layouts have version {known.version}"
                    raise InvariantViolated(
                        f"{what}; they are {known} and {core.layout}", code="craq-layout-conflict"
                    )

    def _is_sound(self, layout: Layout) -> None:
        """Check a layout that is seen for the first time."""
        self.layouts[layout.version] = layout
        if self.custody is None and len(layout.chains) > 1:
            self.custody = Custody(len(layout.chains))
        members = [node for config in layout.chains for node in config.chain]
        if len(set(members)) < len(members):
            raise InvariantViolated(
                f"somebody is in two chains: {layout}", code="craq-chains-overlap"
            )
        for number, config in enumerate(layout.chains):
            staying = set(config.chain) - set(layout.out)
            if not config.chain or len(staying) > layout.wanted[number]:
                raise InvariantViolated(
                    f"chain {number} is empty, or too long: {layout}", code="craq-chain-length"
                )
            known = self.epochs.setdefault(config.epoch, (number, config.chain))
            if known != (number, config.chain):
                raise InvariantViolated(
                    f"epoch {config.epoch} has two chains: {known[1]}, {config.chain}",
                    code="craq-epoch-conflict",
                )

    def _handed_over(self, nodes: Iterable[Replica]) -> None:
        """What a chain has taken over the other has handed over before: whoever of that lacks
        nothing knows."""
        for number in self.custody.unexplained if self.custody else ():
            moves = [layout.move for layout in self.layouts.values()]
            move = next((m for m in moves if m and m.number == number), None)
            for node in nodes:
                is_source = move is not None and node.place.number == move.source
                if is_source and self._is_current(node) and number not in node.store.handed:
                    raise InvariantViolated(
                        f"{node.me} has not handed over what was taken: {move}",
                        code="craq-takeover-without-handover",
                        node=node.me,
                    )

    def _is_current(self, node: Replica) -> bool:
        """Whether a node lacks nothing, in the newest epoch of its chain that anybody has seen."""
        if not node.place.inside or not node.synced:
            return False
        return node.epoch == self.layouts[max(self.layouts)].chains[node.place.number].epoch

    def _same_commits(self, node: Replica) -> None:
        core, chain, start = self._seen.get(node.me, (node, node.log_of, 0))
        store = node.store
        committed = self.committed.setdefault(node.log_of, [])
        if core is not node or chain != node.log_of or start > store.committed:
            start = _same(store.log, committed, min(store.committed, len(committed)))
        for i in range(start, store.committed):
            if i == len(committed):
                if self.custody:
                    self.custody.saw(node.log_of, store.log[i], committed)
                committed.append(store.log[i])
                self._same_end(store.log[i])
            elif store.log[i] != committed[i]:
                ours, known = both(store.log[i], committed[i])
                raise _differ(i, f"{node.me} has committed {ours} where {known} was")
        self._seen[node.me] = (node, node.log_of, store.committed)

    def _same_end(self, entry: Entry) -> None:
        """Check that a transaction ends here as it did in other chains."""
        stage = entry.stage
        if stage is None or stage.is_open:
            return
        known = self.ends.setdefault((entry.client, entry.id), stage.what)
        if known != stage.what:
            one, other = sorted((known, stage.what))  # one failure, whichever was seen first
            raise InvariantViolated(
                f"transaction {entry.id} of {entry.client} ended in one chain with {one}, in "
                f"another with {other}",
                code="craq-transaction-atomicity",
            )

    def _has_all(self, node: Replica) -> None:
        committed = self.committed[node.place.number]
        log, done = node.store.log, len(committed)
        if len(log) < done:
            raise InvariantViolated(
                f"{node.me}, {node.place.role} of epoch {node.epoch}, has lost committed entries "
                f"{len(log) + 1} to {done}",
                code="craq-committed-entry-lost",
                node=node.me,
            )
        if done and log[done - 1] != committed[-1]:
            ours, known = both(log[done - 1], committed[-1])
            raise _differ(done - 1, f"{node.me} holds {ours} where {known} was committed")

    def _prefixes(self, nodes: Mapping[NodeId, Replica]) -> None:
        """Neighbours of one epoch: the later one's log is a prefix of the earlier one's."""
        for later in nodes.values():
            earlier = nodes.get(later.place.pred)
            if earlier and earlier.epoch == later.epoch and later.synced and earlier.synced:
                self._prefix(earlier, later)

    def _prefix(self, earlier: Replica, later: Replica) -> None:
        pair = (earlier.me, later.me)
        a, b, start = self._compared.get(pair, (earlier, later, 0))
        ours, theirs = earlier.store.log, later.store.log
        if a is not earlier or b is not later or start > len(theirs):
            start = 0
        if len(theirs) > len(ours):
            raise InvariantViolated(
                f"{later.me} has {len(theirs)} entries, its predecessor {earlier.me} {len(ours)}",
                code="craq-ahead-of-predecessor",
                node=later.me,
            )
        start = start or _same(ours, theirs, len(theirs))
        for i in range(start, len(theirs)):
            if ours[i] != theirs[i]:
                has, before = both(theirs[i], ours[i])
                raise _differ(i, f"{later.me} has {has} where its predecessor has {before}")
        self._compared[pair] = (earlier, later, len(theirs))


def _differ(place: int, how: str) -> InvariantViolated:
    """Logs that differ are one failure, whichever check sees them first."""
    return InvariantViolated(
        f"the logs of a chain differ at entry {place + 1}; {how}", code="craq-log-divergence"
    )


def _same(a: Sequence[Entry], b: Sequence[Entry], length: int) -> int:
    """`length` if both begin with the same so many entries, else 0: then one has to look closer.
    Quick where they are the same objects."""
    return length if a[:length] == b[:length] else 0


# --- slots


class Held(Struct, frozen=True):
    """What goes with some slots: version and value of each key, and each client's last request
    that is over."""

    keys: dict[Any, tuple[int, Any]]
    done: dict[str, int]


class Custody:
    """Who has which slots, by what the chains have committed, each entry seen once, in its log's
    order:

    - a chain commits updates only of keys whose slots it has;
    - it hands over only what it has, and what another takes is what was handed over: all keys as
      they were, and all requests that were done.

    A Takeover may be seen before the Handover that it follows from, where nobody of the source is
    up: then it waits.
    """

    def __init__(self, chains: int) -> None:
        self._has = [
            {slot for slot in range(SLOTS) if first_owner(slot, chains) == chain}
            for chain in range(chains)
        ]
        self._handed: dict[int, Held] = {}  # by the number of the move
        self._taken: dict[int, list[Entry]] = {}  # all parts of a move, the last one too

    @property
    def unexplained(self) -> Sequence[int]:
        """Moves that were taken over, and not seen to be handed over."""
        return [number for number in self._taken if number not in self._handed]

    def saw(self, chain: int, entry: Entry, before: Sequence[Entry]) -> None:
        """A chain has committed this entry, after those before it. Raises InvariantViolated."""
        move = entry.move
        if isinstance(move, Takeover):
            self._saw_part(chain, move, entry)
            return
        has = self._has[chain]
        for write in entry.writes:
            if slot_of(write.key) not in has:
                raise InvariantViolated(
                    f"chain {chain} has committed {brief(entry)}: not its slot",
                    code="craq-write-to-foreign-slot",
                )
        if isinstance(move, Handover):
            slots = set(range(move.first, move.end))
            if not slots <= has:
                raise InvariantViolated(
                    f"chain {chain} hands over what it has not: {move}",
                    code="craq-handover-of-foreign-slot",
                )
            has -= slots
            self._handed[move.number] = held(before, move)
            self._compare(move.number)

    def _saw_part(self, chain: int, move: Takeover, entry: Entry) -> None:
        parts = self._taken.setdefault(move.number, [])
        if move.part != len(parts) + 1:
            raise InvariantViolated(
                f"chain {chain} takes part {move.part} after {len(parts)}",
                code="craq-takeover-out-of-order",
            )
        parts.append(entry)
        if move.last:
            self._has[chain] |= set(range(move.first, move.end))
            self._compare(move.number)

    def _compare(self, number: int) -> None:
        """What was taken is what was handed over, where both are known."""
        handed, parts = self._handed.get(number), self._taken.get(number, ())
        moves = [entry.move for entry in parts]
        if handed is None or not any(isinstance(m, Takeover) and m.last for m in moves):
            return
        keys = {w.key: (w.version, w.value) for entry in parts for w in entry.writes}
        done = {d.client: d.id for m in moves if isinstance(m, Takeover) for d in m.done}
        for what, were, are in (("keys", handed.keys, keys), ("requests", handed.done, done)):
            if were != are:
                raise InvariantViolated(
                    f"move {number}: {_difference(what, were, are)}", code="craq-migration-mismatch"
                )


def _difference(what: str, were: Mapping[Any, Any], are: Mapping[Any, Any]) -> str:
    lost = {key: value for key, value in were.items() if are.get(key) != value}
    new = {key: value for key, value in are.items() if were.get(key) != value}
    return f"{what} handed over and not taken as they were: {lost}; taken: {new}"


def held(log: Sequence[Entry], move: Handover) -> Held:
    """What a move takes along: the slots' keys and the requests done, after this log."""
    keys: dict[Any, tuple[int, Any]] = {}
    done: dict[str, tuple[int, bool]] = {}  # the last request, and whether it is still open
    for entry in log:
        is_open = entry.stage is not None and entry.stage.is_open
        if entry.client and entry.id >= done.get(entry.client, (0, False))[0]:
            done[entry.client] = (entry.id, is_open)
        for write in () if is_open else entry.writes:
            keys[write.key] = (write.version, write.value)
        if isinstance(entry.move, Takeover):
            for request in entry.move.done:
                known = done.get(request.client, (-1, False))
                if request.id > known[0] or (request.id == known[0] and request.is_told):
                    done[request.client] = (request.id, False)
        elif isinstance(entry.move, Handover):
            gone = range(entry.move.first, entry.move.end)
            keys = {key: value for key, value in keys.items() if slot_of(key) not in gone}
    moving = range(move.first, move.end)
    over = {client: id - is_open for client, (id, is_open) in done.items()}
    return Held({key: value for key, value in keys.items() if slot_of(key) in moving}, over)


# --- entries in words


def brief(entry: Entry) -> str:
    """An entry in a few words.

    >>> from weaklink.systems.craq.message import Write
    >>> brief(Entry(282, 5, "c5", 35, (Write(3, 7, [1, 2]),)))
    'entry 282 (epoch 5; request 35 of c5; writes 3=[1, 2] as version 7)'
    >>> brief(Entry(282, 5, "", 0, (), error="left out"))
    "entry 282 (epoch 5; error 'left out'; writes nothing)"
    """
    parts = [f"epoch {entry.epoch}"]
    if entry.client:
        parts.append(f"request {entry.id} of {entry.client}")
    if entry.stage:
        parts.append(f"{entry.stage.what} of a transaction")
    if isinstance(entry.move, Handover):
        parts.append(f"hands over slots {entry.move.first} to {entry.move.end - 1}")
    elif isinstance(entry.move, Takeover):
        move = entry.move
        parts.append(f"takes part {move.part} of slots {move.first} to {move.end - 1}")
    if entry.error:
        parts.append(f"error {entry.error!r}")
    writes = ", ".join(f"{w.key}={w.value!r} as version {w.version}" for w in entry.writes)
    parts.append(f"writes {writes or 'nothing'}")
    return f"entry {entry.seq} ({'; '.join(parts)})"


def both(one: Entry, other: Entry) -> tuple[str, str]:
    """Two entries that differ, so that it is seen in what: whole where in brief they are alike."""
    texts = brief(one), brief(other)
    return texts if texts[0] != texts[1] else (str(one), str(other))
