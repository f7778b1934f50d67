"""What managers and replicas do with the coordination service, a ZooKeeper-like ensemble.

    /manager    ephemeral of the manager that leads; it writes it again and again, to know that its
                session lives
    /config     the layout; changed only at the version that was read
    /nodes      the replicas' ephemerals: /nodes/n1 is there as long as n1's session lives; a
                restarted n1 takes the place of its earlier self

    standby --/manager is free--> elected --/config read--> leads --session lost--> standby

Why a deposed manager does no harm: its writes of /config are refused, as its session is over by the
time at which another is elected; and it grants no lease that outlives its own, which is counted
from when it sent the last write that the ensemble acknowledged, and ends before the session can.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import count
from typing import Any

from msgspec import convert, to_builtins

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.state_machine import (
    CancelTimer,
    Complete,
    Effect,
    Message,
    Observe,
    Send,
    SetTimer,
)
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.systems.craq.cluster_config import Layout, Times
from weaklink.systems.craq.manager import TICK, Manager
from weaklink.systems.craq.message import Administer, Administered
from weaklink.systems.craq.node import Node
from weaklink.systems.zookeeper.client import ZooKeeperClient
from weaklink.systems.zookeeper.message import Item, Pong, Turned, Welcome

LEADER, CONFIG, PLACE = "/manager", "/config", "/nodes"
STAND, REGISTER = "stand", "register"  # timers
STAND_AGAIN: Nanos = 100 * MS
REGISTER_AGAIN: Nanos = 200 * MS  # between two tries
PREFIX = "ensemble "  # of its timers' names
SERVER_MESSAGES = frozenset({Item, Welcome, Turned, Pong})

Then = Callable[[Op, Nanos], Iterable[Effect]]


class Coordination:
    """A client of the service inside a core that does something else: a manager, a replica.

    It is the client of systems.zookeeper as it is. Its effects pass through the core's own; what it
    completes goes to the function that asked, what it observes to `on_event`.

    `session` (ns) is the session's timeout, and the time an operation may take: one that takes
    longer has lost its session anyway.
    """

    def __init__(
        self, me: NodeId, servers: Sequence[NodeId], session: Nanos, on_event: Then
    ) -> None:
        self._me, self._servers, self._session = me, tuple(servers), session
        self._on_event = on_event
        self._numbers = count()
        self._then: dict[Any, Then] = {}

    def begin(self, now: Nanos) -> None:
        """Before all else: a client that is not taken for that of an earlier incarnation."""
        servers, session = self._servers, self._session
        home = servers[sum(self._me.encode()) % len(servers)]
        self._client = ZooKeeperClient(home, servers, session, session, syncs=False, tries=now)

    def do(self, f: str, value: Any, then: Then, now: Nanos) -> list[Effect]:
        """Begin an operation; `then` is given its completion, whatever its type."""
        process = next(self._numbers)
        self._then[process] = then
        return self._passed(self._client.invoke(invoke(f, value, process=process), now), now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> list[Effect]:
        """Take a message of one of the servers."""
        return self._passed(self._client.receive(source, message, now), now)

    def timer(self, name: str, now: Nanos) -> list[Effect]:
        """One of its timers (`is_timer`) has fired."""
        return self._passed(self._client.timer(name.removeprefix(PREFIX), now), now)

    @staticmethod
    def is_timer(name: str) -> bool:
        """Whether a timer is one of its own."""
        return name.startswith(PREFIX)

    def _passed(self, effects: Iterable[Effect], now: Nanos) -> list[Effect]:
        passed: list[Effect] = []
        for effect in effects:
            if isinstance(effect, SetTimer):
                passed.append(SetTimer(PREFIX + effect.name, effect.delay))
            elif isinstance(effect, CancelTimer):
                passed.append(CancelTimer(PREFIX + effect.name))
            elif isinstance(effect, Complete):
                passed += self._then.pop(effect.op.process)(effect.op, now)
            elif isinstance(effect, Observe):
                passed += self._on_event(effect.op, now)
            else:
                passed.append(effect)
        return passed


class Registered(Node):
    """A replica that says in the service that it is there, by an ephemeral of its own. It has a
    session at `servers`, whose timeout is `session` ns."""

    def __init__(
        self, *args: Any, servers: Sequence[NodeId], session: Nanos, **options: Any
    ) -> None:
        super().__init__(*args, **options)
        self._ensemble = Coordination(self.me, servers, session, self._event)
        self._path = f"{PLACE}/{self.me}"

    def start(self, stored: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Begin as ever, and register."""
        self._ensemble.begin(now)
        return [*super().start(stored, now), *self._register(now)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """A message of the chain, a client, a manager or the coordination service."""
        if type(message) in SERVER_MESSAGES:
            return self._ensemble.receive(source, message, now)
        return super().receive(source, message, now)

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """A timer of the node's, of its session's, or to register again."""
        if Coordination.is_timer(name):
            return self._ensemble.timer(name, now)
        return self._register(now) if name == REGISTER else super().timer(name, now)

    def _register(self, now: Nanos) -> list[Effect]:
        return self._ensemble.do("create", [self._path, None, "e"], self._registered, now)

    def _registered(self, op: Op, now: Nanos) -> list[Effect]:
        if op.type == OK:
            return []
        if op.error == "no-node":
            return self._ensemble.do("create", [PLACE, None], self._retry, now)
        if op.error == "node-exists":  # an earlier incarnation's
            parts = [["delete", self._path, -1], ["create", self._path, None, "e"]]
            return self._ensemble.do("multi", parts, self._replaced, now)
        return [SetTimer(REGISTER, REGISTER_AGAIN)]

    def _replaced(self, op: Op, now: Nanos) -> list[Effect]:
        return [] if op.type == OK else self._retry(op, now)

    def _retry(self, op: Op, now: Nanos) -> list[Effect]:
        return [SetTimer(REGISTER, REGISTER_AGAIN)]

    def _event(self, line: Op, now: Nanos) -> list[Effect]:
        """A session that has ended took the ephemeral with it."""
        ended = line.f == "session" and line.value in ("expired", "closed")
        return [SetTimer(REGISTER, REGISTER_AGAIN)] if ended else []


class ElectedManager(Manager):
    """The core of one manager of several: the one that is elected leads. `session` (ns) is its
    session's timeout."""

    def __init__(
        self,
        me: NodeId,
        nodes: Sequence[NodeId],
        first: Layout,
        times: Times,
        servers: Sequence[NodeId],
        session: Nanos,
    ) -> None:
        super().__init__(me, nodes, first, times)
        self.leads = False
        self.lease_until: Nanos = 0  # this manager's own
        self.gone: frozenset[NodeId] = frozenset()  # replicas whose ephemeral is there no more
        self._session = session
        self._ensemble = Coordination(me, servers, session, self._event)
        self._present: frozenset[NodeId] = frozenset()
        self._version = 0  # of /config
        self._writing = False
        self._renewed: Nanos = 0  # when the last renewal was sent
        self._renewing = False

    # -- the core's contract --

    def start(self, stored: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """A manager keeps nothing itself."""
        self.ticked = now
        self._ensemble.begin(now)
        return [*self._news("standby"), SetTimer("tick", TICK), *self._stand(now)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """The ensemble, or the ping of a replica."""
        if type(message) in SERVER_MESSAGES:
            return self._ensemble.receive(source, message, now)
        if self.leads:
            return super().receive(source, message, now)
        if isinstance(message, Administer):
            return [Send(source, Administered(message.id, False))]
        return ()

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """A timer of the session's; or time to stand again, or to look at the chain."""
        if Coordination.is_timer(name):
            return self._ensemble.timer(name, now)
        if name == STAND:
            return () if self.leads else self._stand(now)
        if not self.leads:
            self.ticked = now
            return [SetTimer("tick", TICK)]
        return [*super().timer(name, now), *self._renew(now)]

    # -- the election --

    def _stand(self, now: Nanos) -> list[Effect]:
        def stood(op: Op, then: Nanos) -> list[Effect]:
            return self._stood(op, now, then)

        return self._ensemble.do("create", [LEADER, self.me, "e"], stood, now)

    def _stood(self, op: Op, sent: Nanos, now: Nanos) -> list[Effect]:
        if op.type == OK:
            self._renewed_at(sent)
            return self._ensemble.do("getData", CONFIG, self._read, now)
        if op.error == "node-exists":
            return self._ensemble.do("exists", [LEADER, True], self._waits, now)
        return [SetTimer(STAND, STAND_AGAIN)]

    def _waits(self, op: Op, now: Nanos) -> list[Effect]:
        """Somebody leads: wait for the event of the watch, unless it has gone already. It may be
        this manager, which stopped when it was not answered in time, and could not say so."""
        if op.type != OK or op.value is None:
            return [SetTimer(STAND, STAND_AGAIN)]
        if op.value["ephemeralOwner"] == op.session:
            return self._ensemble.do("getData", CONFIG, self._read, now)
        return []

    def _read(self, op: Op, now: Nanos) -> list[Effect]:
        if op.type == OK:
            data, stat = op.value
            return self._lead(convert(data, Layout), stat["version"], now, now)
        if op.error == "no-node":

            def created(done: Op, then: Nanos) -> list[Effect]:
                if done.type != OK:
                    return self._step_down(then)
                return self._lead(self.first, 0, then + self.boot, then)

            return self._ensemble.do("create", [CONFIG, to_builtins(self.first)], created, now)
        return self._step_down(now)

    def _lead(self, layout: Layout, version: int, well: Nanos, now: Nanos) -> list[Effect]:
        """Go on with the layout as it is; what was granted under it is not known. All nodes
        are taken for well at the time `well`."""
        self.leads, self._writing = True, False
        self.leaving, self.pings = frozenset(), {}
        self.granted = dict.fromkeys(self.nodes, now)
        self.well = dict.fromkeys(self.nodes, well)
        self.layout, self._version = layout, version
        return [*self._news(), *self._look(now)]

    def _step_down(self, now: Nanos) -> list[Effect]:
        """Close the session, so that somebody else can be elected at once."""

        def closed(op: Op, then: Nanos) -> list[Effect]:
            return [SetTimer(STAND, STAND_AGAIN)]

        return [*self._stop(), *self._ensemble.do("close", None, closed, now)]

    def _stop(self) -> list[Effect]:
        self.leads, self.lease_until = False, 0
        return self._news("standby")

    def _event(self, line: Op, now: Nanos) -> list[Effect]:
        """A watch has fired, or the session is over."""
        if line.f == "session":
            ended = line.value in ("expired", "closed")
            return [*self._stop(), SetTimer(STAND, STAND_AGAIN)] if ended else []
        _, path = line.value
        if path == PLACE:
            return self._look(now) if self.leads else []
        return [] if self.leads or path != LEADER else self._stand(now)

    # -- its own lease --

    def _renew(self, now: Nanos) -> list[Effect]:
        """Show the ensemble that this manager lives, and learn from its answer that it knows."""
        if self._renewing or now - self._renewed < self.times.lease // 3:
            return []
        self._renewed, self._renewing = now, True

        def renewed(op: Op, then: Nanos) -> list[Effect]:
            self._renewing = False
            if op.type != OK:
                return self._step_down(then) if self.leads else []
            self._renewed_at(now)
            return []

        return self._ensemble.do("setData", [LEADER, self.me, -1], renewed, now)

    def _renewed_at(self, sent: Nanos) -> None:
        self.lease_until = sent + round(self._session / (1 + self.times.drift))

    def lease_for(self, node: NodeId, now: Nanos) -> Nanos:
        """None longer than what remains of this manager's own."""
        return max(0, min(super().lease_for(node, now), self.lease_until - now))

    # -- the replicas' ephemerals --

    def _look(self, now: Nanos) -> list[Effect]:
        return self._ensemble.do("getChildren", [PLACE, True], self._looked, now)

    def _looked(self, op: Op, now: Nanos) -> list[Effect]:
        if op.type != OK:
            if op.error == "no-node":
                return self._ensemble.do("create", [PLACE, None], self._created, now)
            return []
        present = frozenset(op.value[0])
        self.gone = (self.gone | self._present) - present
        self._present = present
        return []

    def _created(self, op: Op, now: Nanos) -> list[Effect]:
        return self._look(now) if self.leads else []

    def _is_well(self, node: NodeId, now: Nanos) -> bool:
        return node not in self.gone and super()._is_well(node, now)

    # -- layouts --

    def _review(self, now: Nanos) -> list[Effect]:
        """Not while a layout is being written: who is left out by it stays without a
        lease."""
        return [] if self._writing else super()._review(now)

    def change(self, layout: Layout, now: Nanos) -> list[Effect]:
        """Write it at the version that was read; it begins when that is acknowledged."""
        if self._writing:
            return []
        self._writing = True

        def written(op: Op, then: Nanos) -> list[Effect]:
            self._writing = False
            if op.type != OK:
                return self._step_down(then) if self.leads else []
            if not self.leads:
                return []
            self._version = op.value["version"]
            self._begin(layout)
            return self._news()

        value = [CONFIG, to_builtins(layout), self._version]
        return self._ensemble.do("setData", value, written, now)
