"""Systems with one thing wrong each, and no invariants: only the history can give them away.

Where a bug is one of the planted variants (bench/bugs/) it is that variant, looked at from
outside; the others are bugs of the registers' own requests, and of forgetting everything.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from bench.bugs.craq import VARIANTS as CRAQ
from bench.bugs.raft import VARIANTS as RAFT
from bench.bugs.zookeeper import VARIANTS as ZOOKEEPER
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import convert_options, options_type
from weaklink.harness.contracts.state_machine import Effect, NodeStateMachine, Persist
from weaklink.harness.contracts.system import plugin
from weaklink.harness.history.node_state import NodeId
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
    """Invariants that see nothing."""

    def check(self, state_machines: Mapping[NodeId, NodeStateMachine]) -> None:
        """All is well."""


def without_invariants(system_type: type[Any], patch: Callable[[Any], Any]) -> SystemFactory:
    """The system with this change, and nobody who looks inside."""

    @plugin
    def make(nodes: int = 3, **options: Any) -> Any:
        system = patch(system_type(nodes, convert_options(options_type(system_type), options)))
        system.invariants = NoInvariants
        return system

    return make


def with_node_mixin(mixin: type[Any]) -> Callable[[Any], Any]:
    """A system's change: its nodes are also such."""

    def patch(system: Any) -> Any:
        system.node_type = type("Broken", (mixin, system.node_type), {})
        return system

    return patch


def drop_persists(effects: Iterable[Effect], record_type: type) -> list[Effect]:
    """The effects without what would be written down of this kind."""
    return [
        e for e in effects if not (isinstance(e, Persist) and isinstance(e.record, record_type))
    ]


class NonDurableCraqNode(CraqNode):
    """Writes no entry down."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().receive(source, message, now), AppendRecord)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().on_timer(name, now), AppendRecord)


class NonDurableRaftService(ReplicatedService):
    """Writes no entry of the log down."""

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().receive(source, message, now), LogSuffix)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        return drop_persists(super().on_timer(name, now), LogSuffix)


class NoDeduplication(DeduplicationTable):
    """Knows of no request that it was done before."""

    def find(self, client: str, seq: int) -> AppliedRequest | None:
        return None


class DuplicatingReplica(KvReplica):
    """Applies a request as often as it comes."""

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
