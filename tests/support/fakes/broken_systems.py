"""Systems with one bug each and no invariant checks, so only the history reveals the bug.

Most use seeded bugs from bench/bugs/. The others disable persistence or request deduplication.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from bench.bugs.craq import VARIANTS as CRAQ
from bench.bugs.raft import VARIANTS as RAFT
from bench.bugs.zookeeper import VARIANTS as ZOOKEEPER
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, NodeStateMachine, Persist
from weaklink.harness.interfaces.system import plugin
from weaklink.systems.craq.message import AppendRecord
from weaklink.systems.craq.node import CraqNode
from weaklink.systems.craq.system import Craq
from weaklink.systems.raft.kv_state_machine import AppliedRequest, DeduplicationTable
from weaklink.systems.raft.kv_store import KvReplica, RaftStore
from weaklink.systems.raft.message import LogSuffix
from weaklink.systems.raft.replicated_service import ReplicatedService
from weaklink.systems.zookeeper.system import BundledZooKeeper

SystemFactory = Callable[..., Any]


class NoInvariants:
    """An invariant checker that accepts every state."""

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None: ...


def without_invariants(system_type: type[Any], patch: Callable[[Any], Any]) -> SystemFactory:
    """Return a factory for the patched system, with its invariant checks disabled."""

    @plugin
    def make(nodes: int = 3, **options: Any) -> Any:
        system = patch(system_type(nodes, convert_options(options_type(system_type), options)))
        system.invariants = NoInvariants
        return system

    return make


def with_node_mixin(mixin: type[Any]) -> Callable[[Any], Any]:
    """Return a patch that adds `mixin` to a system's node class."""

    def patch(system: Any) -> Any:
        system.node_type = type("Broken", (mixin, system.node_type), {})
        return system

    return patch


def drop_persists(effects: Iterable[Effect], record_type: type) -> list[Effect]:
    """Filter out the effects that persist a record of `record_type`."""
    return [
        e for e in effects if not (isinstance(e, Persist) and isinstance(e.record, record_type))
    ]


class NonDurableCraqNode(CraqNode):
    """A node that never persists log entries."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().receive(source, message, now), AppendRecord)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().on_timer(name, now), AppendRecord)


class NonDurableRaftService(ReplicatedService):
    """A service that never persists log entries."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().receive(source, message, now), LogSuffix)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().on_timer(name, now), LogSuffix)


class NoDeduplication(DeduplicationTable):
    """A table that never recognizes a duplicate request."""

    def find(self, client: str, seq: int) -> AppliedRequest | None:
        return None


class DuplicatingReplica(KvReplica):
    """A replica that applies a request again each time it is retried."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.machine.dedup = NoDeduplication()


forgetful_craq = without_invariants(Craq, with_node_mixin(NonDurableCraqNode))
twice_in_the_log = without_invariants(RaftStore, with_node_mixin(DuplicatingReplica))
forgetful_zookeeper = without_invariants(BundledZooKeeper, with_node_mixin(NonDurableRaftService))

head_read = without_invariants(Craq, CRAQ["head-read"].apply)
mid_read = without_invariants(Craq, CRAQ["mid-read"].apply)
ack_early = without_invariants(Craq, CRAQ["ack-early"].apply)
no_resend = without_invariants(Craq, CRAQ["no-resend"].apply)
no_dedup = without_invariants(Craq, CRAQ["no-dedup"].apply)
no_lease = without_invariants(Craq, CRAQ["no-lease"].apply)
lease_from_receipt = without_invariants(Craq, CRAQ["lease-from-receipt"].apply)
oldtail_not_stopped = without_invariants(Craq, CRAQ["oldtail-not-stopped"].apply)
ack_skips = without_invariants(Craq, CRAQ["ack-skips"].apply)
dirty_newest = without_invariants(Craq, CRAQ["dirty-newest"].apply)
clean_without_query = without_invariants(Craq, CRAQ["clean-without-query"].apply)
ack_marks_all = without_invariants(Craq, CRAQ["ack-marks-all"].apply)
cas_on_dirty = without_invariants(Craq, CRAQ["cas-on-dirty"].apply)
promote_keeps_dirty = without_invariants(Craq, CRAQ["promote-keeps-dirty"].apply)

reads_without_round = without_invariants(RaftStore, RAFT["reads-without-round"].apply)
leader_serves_early = without_invariants(RaftStore, RAFT["leader-serves-early"].apply)
sync_local = without_invariants(BundledZooKeeper, ZOOKEEPER["sync-local"].apply)
read_passes_own_write = without_invariants(
    BundledZooKeeper, ZOOKEEPER["read-passes-own-write"].apply
)
watch_after_reply = without_invariants(BundledZooKeeper, ZOOKEEPER["watch-after-reply"].apply)
ephemeral_leak = without_invariants(BundledZooKeeper, ZOOKEEPER["ephemeral-leak"].apply)
partial_multi = without_invariants(BundledZooKeeper, ZOOKEEPER["partial-multi"].apply)
