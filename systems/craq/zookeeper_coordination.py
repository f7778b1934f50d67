"""Manager election, layout storage and replica registration in ZooKeeper.

    /manager    the leader's ephemeral znode, which it rewrites to confirm that its session is live
    /config     the layout; each write is conditional on the version that was last read
    /nodes      one ephemeral znode per replica; a restarted replica replaces its old znode

    standby --creates /manager--> elected --reads /config--> leader --loses session--> standby

A deposed manager is harmless for two reasons. Its writes to /config fail, because its session has
ended before another manager is elected. And it never grants a lease that outlasts its own. Its own
lease counts from when it sent the last write that ZooKeeper acknowledged, and expires before the
session can.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import count
from typing import Any

from msgspec import convert, to_builtins

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import OK, Op, invoke
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    Message,
    RecordObservation,
    Send,
    SetTimer,
)
from weaklink.systems.craq.cluster_config import ClusterLayout, CraqTimeouts
from weaklink.systems.craq.manager import TICK_INTERVAL, ChainManager
from weaklink.systems.craq.message import CraqAdminReply, CraqAdminRequest
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.zookeeper.client import ZkSessionClient
from weaklink.systems.zookeeper.message import (
    ConnectResponse,
    SessionPong,
    SessionRejected,
    StreamItem,
)

LEADER_PATH = "/manager"
CONFIG_PATH = "/config"
NODES_PATH = "/nodes"
CAMPAIGN_TIMER = "stand"
REGISTER_TIMER = "register"
WATCH_TIMER = "watch"
CAMPAIGN_RETRY_DELAY: Nanos = 100 * MS
REGISTER_RETRY_DELAY: Nanos = 200 * MS
ZK_TIMER_PREFIX = "ensemble "  # Marks the embedded client's timers.
ZK_SERVER_MESSAGES = frozenset({StreamItem, ConnectResponse, SessionRejected, SessionPong})

OpCallback = Callable[[Op, Nanos], Iterable[Effect]]


class EmbeddedZkClient:
    """A ZooKeeper client that runs inside the state machine of a manager or a replica.

    It wraps `ZkSessionClient`, whose effects the owner returns with its own. Completions go to the
    callback of each operation, and watch and session events go to `on_event`.

    `session_timeout` (in nanoseconds) is also the timeout of each operation, because a slower
    operation has lost its session anyway.

    Call `start` before using it.
    """

    def __init__(
        self,
        node_id: NodeId,
        servers: Sequence[NodeId],
        session_timeout: Nanos,
        on_event: OpCallback,
    ) -> None:
        self._node_id = node_id
        self._servers = tuple(servers)
        self._session_timeout = session_timeout
        self._on_event = on_event
        self._process_ids = count()
        self._callbacks: dict[Any, OpCallback] = {}
        self._client_time: Nanos = 0
        self._clock_offset: Nanos = 0

    def _advance_clock(self, now: Nanos) -> Nanos:
        """Return the time for the client, whose timeouts need a clock that never goes back."""
        self._clock_offset = max(self._clock_offset, self._client_time - now)
        self._client_time = now + self._clock_offset
        return self._client_time

    def start(self, now: Nanos) -> None:
        """Create the ZooKeeper client. Call this before any other method.

        Connection IDs are numbered from `now`, so that they differ from the IDs used before the
        node restarted.
        """
        servers = self._servers
        session_timeout = self._session_timeout
        home = servers[sum(self._node_id.encode()) % len(servers)]
        self._client = ZkSessionClient(
            home,
            servers,
            session_timeout,
            session_timeout,
            sync_before_read=False,
            last_connection_id=now,
        )

    def submit(self, f: str, value: Any, callback: OpCallback, now: Nanos) -> list[Effect]:
        """Start the ZooKeeper operation `f` with the arguments `value`, and return its effects.

        `callback` later receives the completion, whether ok, fail or info.
        """
        process = next(self._process_ids)
        self._callbacks[process] = callback
        return self._translate_effects(
            self._client.invoke(invoke(f, value, process=process), self._advance_clock(now)), now
        )

    def receive(self, source: NodeId, message: Message, now: Nanos) -> list[Effect]:
        """Handle a message from a ZooKeeper server."""
        return self._translate_effects(
            self._client.receive(source, message, self._advance_clock(now)), now
        )

    def on_timer(self, name: str, now: Nanos) -> list[Effect]:
        """Pass a timer event to the ZooKeeper client. `owns_timer(name)` must be true."""
        return self._translate_effects(
            self._client.on_timer(name.removeprefix(ZK_TIMER_PREFIX), self._advance_clock(now)), now
        )

    @staticmethod
    def owns_timer(name: str) -> bool:
        """Return whether the timer `name` belongs to the embedded client."""
        return name.startswith(ZK_TIMER_PREFIX)

    def _translate_effects(self, effects: Iterable[Effect], now: Nanos) -> list[Effect]:
        """Convert the ZooKeeper client's effects to effects of the node that embeds it.

        Timer names get a prefix. Completed operations and watch or session events run their
        callbacks, whose effects replace them.
        """
        translated: list[Effect] = []
        for effect in effects:
            if isinstance(effect, SetTimer):
                translated.append(SetTimer(ZK_TIMER_PREFIX + effect.name, effect.delay))
            elif isinstance(effect, CancelTimer):
                translated.append(CancelTimer(ZK_TIMER_PREFIX + effect.name))
            elif isinstance(effect, CompleteOp):
                translated += self._callbacks.pop(effect.op.process)(effect.op, now)
            elif isinstance(effect, RecordObservation):
                translated += self._on_event(effect.op, now)
            else:
                translated.append(effect)
        return translated


class RegisteredCraqNode(CraqNode):
    """A CRAQ replica that registers itself in ZooKeeper with an ephemeral znode.

    `servers` are the ZooKeeper servers, and `session_timeout` is in nanoseconds.
    """

    def __init__(
        self, *args: Any, servers: Sequence[NodeId], session_timeout: Nanos, **options: Any
    ) -> None:
        super().__init__(*args, **options)
        self._zookeeper = EmbeddedZkClient(
            self.node_id, servers, session_timeout, self._on_zookeeper_event
        )
        self._path = f"{NODES_PATH}/{self.node_id}"

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Recover the replica's state, and register in ZooKeeper."""
        self._zookeeper.start(now)
        return [*super().start(records, now), *self._register(now)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Route a message to the ZooKeeper client or to the replica."""
        if type(message) in ZK_SERVER_MESSAGES:
            return self._zookeeper.receive(source, message, now)
        return super().receive(source, message, now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Route a timer to the ZooKeeper client or the replica, or retry the registration."""
        if EmbeddedZkClient.owns_timer(name):
            return self._zookeeper.on_timer(name, now)
        return self._register(now) if name == REGISTER_TIMER else super().on_timer(name, now)

    def _register(self, now: Nanos) -> list[Effect]:
        """Start creating the ephemeral znode that shows that this replica is alive."""
        return self._zookeeper.submit(
            "create", [self._path, None, "e"], self._on_register_result, now
        )

    def _on_register_result(self, op: Op, now: Nanos) -> list[Effect]:
        """Handle the result of creating this replica's ephemeral znode.

        Create the parent if it is missing, replace a znode left from before a restart, or retry
        later.
        """
        if op.type == OK:
            return []
        if op.error == "no-node":
            return self._zookeeper.submit("create", [NODES_PATH, None], self._schedule_retry, now)
        if op.error == "node-exists":  # Left by an earlier incarnation.
            ops = [["delete", self._path, -1], ["create", self._path, None, "e"]]
            return self._zookeeper.submit("multi", ops, self._on_replace_result, now)
        return [SetTimer(REGISTER_TIMER, REGISTER_RETRY_DELAY)]

    def _on_replace_result(self, op: Op, now: Nanos) -> list[Effect]:
        return [] if op.type == OK else self._schedule_retry(op, now)

    def _schedule_retry(self, op: Op, now: Nanos) -> list[Effect]:
        return [SetTimer(REGISTER_TIMER, REGISTER_RETRY_DELAY)]

    def _on_zookeeper_event(self, event: Op, now: Nanos) -> list[Effect]:
        """Register again if the session has ended, because that deletes the ephemeral znode."""
        has_ended = event.f == "session" and event.value in ("expired", "closed")
        return [SetTimer(REGISTER_TIMER, REGISTER_RETRY_DELAY)] if has_ended else []


class ElectedManager(ChainManager):
    """The state machine of one of several managers, which elect a leader through ZooKeeper.

    `nodes` lists all replicas. `initial_layout` is used if ZooKeeper has no layout yet.
    `session_timeout` is the timeout of this manager's ZooKeeper session.
    """

    def __init__(
        self,
        node_id: NodeId,
        nodes: Sequence[NodeId],
        initial_layout: ClusterLayout,
        timeouts: CraqTimeouts,
        servers: Sequence[NodeId],
        session_timeout: Nanos,
    ) -> None:
        super().__init__(node_id, nodes, initial_layout, timeouts)
        self.is_leader = False
        self.lease_expiry: Nanos = 0  # Of this manager's leadership.
        # Replicas whose ephemeral znode has disappeared.
        self.deregistered: frozenset[NodeId] = frozenset()
        self._session_timeout = session_timeout
        self._zookeeper = EmbeddedZkClient(
            node_id, servers, session_timeout, self._on_zookeeper_event
        )
        self._registered: frozenset[NodeId] = frozenset()
        self._config_znode_version = 0  # of /config
        self._is_writing = False
        self._last_renewal_at: Nanos = 0  # When the last renewal was sent.
        self._is_renewing = False

    # -- the NodeStateMachine interface --

    def start(self, records: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """Start as a standby and run for election. All durable state is in ZooKeeper."""
        self.last_tick_at = now
        self._zookeeper.start(now)
        return [*self._announce("standby"), SetTimer("tick", TICK_INTERVAL), *self._campaign(now)]

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """Handle a ZooKeeper message or, as the leader, a lease or admin request."""
        if type(message) in ZK_SERVER_MESSAGES:
            return self._zookeeper.receive(source, message, now)
        if self.is_leader:
            return super().receive(source, message, now)
        if isinstance(message, CraqAdminRequest):
            return [Send(source, CraqAdminReply(message.id, False))]
        return ()

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Handle a ZooKeeper timer, an election retry, or the periodic tick."""
        if EmbeddedZkClient.owns_timer(name):
            return self._zookeeper.on_timer(name, now)
        if name == CAMPAIGN_TIMER:
            return () if self.is_leader else self._campaign(now)
        if name == WATCH_TIMER:
            return self._watch_nodes(now) if self.is_leader else ()
        if not self.is_leader:
            self.last_tick_at = now
            return [SetTimer("tick", TICK_INTERVAL)]
        return [*super().on_timer(name, now), *self._renew_lease(now)]

    def describe_state(self, keys: Sequence[Any]) -> Mapping[str, object]:
        """Summarize the layout, and the replicas whose ephemeral znodes have disappeared."""
        deregistered = " ".join(sorted(self.deregistered)) or "none"
        return {**super().describe_state(keys), "deregistered": deregistered}

    # -- the election --

    def _campaign(self, now: Nanos) -> list[Effect]:
        """Try to become the leading manager by creating the ephemeral leader znode."""

        def on_result(op: Op, completed_at: Nanos) -> list[Effect]:
            return self._on_campaign_result(op, now, completed_at)

        return self._zookeeper.submit("create", [LEADER_PATH, self.node_id, "e"], on_result, now)

    def _on_campaign_result(self, op: Op, sent_at: Nanos, now: Nanos) -> list[Effect]:
        """Handle the result of creating the leader znode, which was requested at `sent_at`.

        On success, read the layout in order to lead. If another manager leads, watch its znode.
        Otherwise retry later.
        """
        if op.type == OK:
            self._extend_lease(sent_at)
            return self._zookeeper.submit("getData", CONFIG_PATH, self._on_config_read, now)
        if op.error == "node-exists":
            return self._zookeeper.submit(
                "exists", [LEADER_PATH, True], self._on_leader_exists, now
            )
        return [SetTimer(CAMPAIGN_TIMER, CAMPAIGN_RETRY_DELAY)]

    def _on_leader_exists(self, op: Op, now: Nanos) -> list[Effect]:
        """Handle ZooKeeper's answer to whether the leader znode exists.

        The query also set a watch on the znode. There are three cases:

        - The znode is missing, or the query failed: retry the election later.
        - Another manager owns the znode: wait for the watch to fire.
        - This manager owns the znode: resume leadership. This happens if an earlier request timed
        out and this manager could not close its session.
        """
        if op.type != OK or op.value is None:
            return [SetTimer(CAMPAIGN_TIMER, CAMPAIGN_RETRY_DELAY)]
        if op.value["ephemeralOwner"] == op.session:
            return self._zookeeper.submit("getData", CONFIG_PATH, self._on_config_read, now)
        return []

    def _on_config_read(self, op: Op, now: Nanos) -> list[Effect]:
        """Start leading with the layout read from ZooKeeper, or store the initial one first.

        Step down if the read or the write fails.
        """
        if op.type == OK:
            data, stat = op.value
            return self._become_leader(convert(data, ClusterLayout), stat["version"], now, now)
        if op.error == "no-node":

            def on_created(completion: Op, completed_at: Nanos) -> list[Effect]:
                if completion.type != OK:
                    return self._step_down(completed_at)
                return self._become_leader(
                    self.initial_layout, 0, completed_at + self.startup_grace_period, completed_at
                )

            return self._zookeeper.submit(
                "create", [CONFIG_PATH, to_builtins(self.initial_layout)], on_created, now
            )
        return self._step_down(now)

    def _become_leader(
        self, layout: ClusterLayout, znode_version: int, healthy_at: Nanos, now: Nanos
    ) -> list[Effect]:
        """Become the leading manager, with `layout` as the current cluster layout.

        `znode_version` is the version of the znode that stores the layout. All replicas count as
        healthy at time `healthy_at`. The previous leader's grants are unknown, so every lease is
        assumed to start now.
        """
        self.is_leader = True
        self._is_writing = False
        self.evicting = frozenset()
        self.lease_requests = {}
        self._proposals = {}  # A disk that answered a probe in an earlier term may be lost by now.
        self.last_granted_at = dict.fromkeys(self.nodes, now)
        self.last_healthy_at = dict.fromkeys(self.nodes, healthy_at)
        self.layout = layout
        self._config_znode_version = znode_version
        return [*self._announce(), *self._watch_nodes(now)]

    def _step_down(self, now: Nanos) -> list[Effect]:
        """Stop leading, and close the ZooKeeper session so that another manager can be elected."""

        def on_closed(op: Op, completed_at: Nanos) -> list[Effect]:
            return [SetTimer(CAMPAIGN_TIMER, CAMPAIGN_RETRY_DELAY)]

        return [*self._become_standby(), *self._zookeeper.submit("close", None, on_closed, now)]

    def _become_standby(self) -> list[Effect]:
        """Give up leadership and its lease, and report the role "standby"."""
        self.is_leader = False
        self.lease_expiry = 0
        return self._announce("standby")

    def _on_zookeeper_event(self, event: Op, now: Nanos) -> list[Effect]:
        """React to a ZooKeeper event about the leader znode, the replicas or this session.

        Run for election if the leader znode changed, list the replicas again if they changed, or
        become a standby if the session ended.
        """
        if event.f == "session":
            has_ended = event.value in ("expired", "closed")
            if has_ended:
                return [*self._become_standby(), SetTimer(CAMPAIGN_TIMER, CAMPAIGN_RETRY_DELAY)]
            return []
        _, path = event.value
        if path == NODES_PATH:
            return self._watch_nodes(now) if self.is_leader else []
        if path == LEADER_PATH and not self.is_leader:
            return self._campaign(now)
        return []

    # -- the manager's own lease --

    def _renew_lease(self, now: Nanos) -> list[Effect]:
        """Rewrite the leader's znode when due, and extend this manager's lease on success."""
        self._last_renewal_at = min(self._last_renewal_at, now)  # The clock may have gone back.
        if self._is_renewing or now - self._last_renewal_at < self.timeouts.lease // 3:
            return []
        self._last_renewal_at = now
        self._is_renewing = True

        def on_renewed(op: Op, completed_at: Nanos) -> list[Effect]:
            self._is_renewing = False
            if op.type != OK:
                return self._step_down(completed_at) if self.is_leader else []
            self._extend_lease(now)
            return []

        return self._zookeeper.submit("setData", [LEADER_PATH, self.node_id, -1], on_renewed, now)

    def _extend_lease(self, sent_at: Nanos) -> None:
        """Extend this manager's leadership after ZooKeeper accepted a write sent at `sent_at`.

        The lease ends before the ZooKeeper session can expire, allowing for clock drift.
        """
        self.lease_expiry = sent_at + round(self._session_timeout / (1 + self.timeouts.drift))

    def lease_duration_for(self, node: NodeId, now: Nanos) -> Nanos:
        """Return the duration of the lease to grant to `node`.

        The lease never outlasts this manager's own lease on leadership.
        """
        return max(0, min(super().lease_duration_for(node, now), self.lease_expiry - now))

    # -- replica registration --

    def _watch_nodes(self, now: Nanos) -> list[Effect]:
        return self._zookeeper.submit("getChildren", [NODES_PATH, True], self._on_nodes_listed, now)

    def _on_nodes_listed(self, op: Op, now: Nanos) -> list[Effect]:
        """Record which replicas are registered in ZooKeeper, and whose znodes have vanished.

        If the parent znode is missing, create it.
        """
        if op.type != OK:
            if op.error == "no-node":
                return self._zookeeper.submit(
                    "create", [NODES_PATH, None], self._on_nodes_path_created, now
                )
            # Without the watch, a deregistered replica would never count as healthy again.
            return [SetTimer(WATCH_TIMER, REGISTER_RETRY_DELAY)]
        registered = frozenset(op.value[0])
        self.deregistered = (self.deregistered | self._registered) - registered
        self._registered = registered
        return []

    def _on_nodes_path_created(self, op: Op, now: Nanos) -> list[Effect]:
        return self._watch_nodes(now) if self.is_leader else []

    def _is_healthy(self, node: NodeId, now: Nanos) -> bool:
        return node not in self.deregistered and super()._is_healthy(node, now)

    def _explain_eviction(self, node: NodeId, survivors: Sequence[NodeId], now: Nanos) -> str:
        if node in self.deregistered and node not in self.layout.removed:
            return "whose ZooKeeper session had ended"
        return super()._explain_eviction(node, survivors, now)

    # -- layouts --

    def _reconfigure(self, now: Nanos) -> list[Effect]:
        """Remove failed nodes from their chain, or add a spare node to a chain.

        Nothing is done while a previous change is still being written to ZooKeeper. Waiting ensures
        that the nodes which that change removes get no new lease.
        """
        return [] if self._is_writing else super()._reconfigure(now)

    def publish_layout(self, layout: ClusterLayout, now: Nanos) -> list[Effect]:
        """Write `layout` to ZooKeeper conditionally, and adopt it once the write succeeds."""
        if self._is_writing:
            return []
        self._is_writing = True

        def on_written(op: Op, completed_at: Nanos) -> list[Effect]:
            self._is_writing = False
            if op.type != OK:
                return self._step_down(completed_at) if self.is_leader else []
            if not self.is_leader:
                return []
            self._config_znode_version = op.value["version"]
            self._adopt_layout(layout)
            return self._announce()

        value = [CONFIG_PATH, to_builtins(layout), self._config_znode_version]
        return self._zookeeper.submit("setData", value, on_written, now)
