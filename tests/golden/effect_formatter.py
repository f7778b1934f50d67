"""Format each effect of a state machine as one compact, readable line."""

from __future__ import annotations

from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import fields

from weaklink.harness.base.durations import MS
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    Persist,
    RecordObservation,
    ReportState,
    Send,
    SetTimer,
)
from weaklink.systems.craq.cluster_config import ClusterLayout
from weaklink.systems.craq.message import ChainEntry as CraqEntry
from weaklink.systems.raft.message import (
    INDEX_BITS,
    RaftConfiguration,
    RaftEntry,
    position_to_index,
)
from weaklink.systems.zookeeper.message import ZnodeStat

ZXID_FIELDS = frozenset(
    {"position", "zxid", "last_seen_zxid", "min_zxid", "czxid", "mzxid", "pzxid"}
)
RANDOM_FIELDS = frozenset({"disk_id", "token"})  # Random numbers, shown as #1, #2, ...


class EffectFormatter:
    """A formatter that assigns stable short aliases to random numbers."""

    def __init__(self) -> None:
        self._aliases: dict[int, str] = {}

    def format_effect(self, node: str, effect: Effect) -> str:
        if isinstance(effect, Send):
            return f"{node} -> {effect.to}  {self.format_value(effect.message)}"
        if isinstance(effect, SetTimer):
            return f"{node} sets timer {effect.name}: {effect.delay // MS} ms"
        if isinstance(effect, CancelTimer):
            return f"{node} cancels timer {effect.name}"
        if isinstance(effect, ReportState):
            return f"{node} notes {effect.kind}: {self._format_fields(effect.data)}"
        if isinstance(effect, (CompleteOp, RecordObservation)):
            return f"{node} {self._format_op(effect.op)}"
        verb = "writes" if isinstance(effect, Persist) else "replaces its disk by"
        return f"{node} {verb} {self.format_value(effect.record)}"

    def format_value(self, value: Any, field_name: str = "") -> str:
        """Format a value. `field_name` identifies zxids and random numbers."""
        if isinstance(value, RaftEntry):
            return self._format_raft_entry(value)
        if isinstance(value, CraqEntry):
            return self._format_chain_entry(value)
        if isinstance(value, ClusterLayout):
            return self._format_layout(value)
        if isinstance(value, RaftConfiguration):
            voters = " ".join(
                f"{node}{self._alias(disk_id) if disk_id else ''}"
                for node, disk_id in value.voters.items()
            )
            learners = "".join(f" +{node}" for node in value.learners)
            return f"{{{voters}{learners} at {value.index}}}"
        if isinstance(value, Struct):
            return self._format_struct(value)
        if isinstance(value, bytes):
            return f"<{len(value)} bytes>"
        if isinstance(value, dict):
            if field_name == "peer_disk_ids":
                disks = [f"{node}{self._alias(disk_id)}" for node, disk_id in value.items()]
                return "{" + " ".join(disks) + "}"
            is_stat = value.keys() >= {"czxid", "cversion"}
            return (
                f"Stat({self._format_fields(value)})"
                if is_stat
                else f"{{{self._format_fields(value)}}}"
            )
        if isinstance(value, (list, tuple)):
            return f"[{', '.join(self.format_value(element) for element in value)}]"
        if field_name in ZXID_FIELDS and value:
            return f"{value >> INDEX_BITS}.{position_to_index(value)}"
        if field_name in RANDOM_FIELDS and isinstance(value, int) and value > 0:
            return self._alias(value)
        return str(value)

    def _format_struct(self, value: Struct) -> str:
        """Format the struct's name and the fields that differ from their defaults."""
        values = {f.name: getattr(value, f.name) for f in fields(value)}
        defaults = {f.name: f.default for f in fields(value)}
        non_default = {k: v for k, v in values.items() if v != defaults[k] and v != ()}
        if isinstance(value, ZnodeStat):
            return f"Stat({self._format_fields(non_default)})"
        return f"{type(value).__name__}({self._format_fields(non_default)})"

    def _format_fields(self, data: dict[str, Any]) -> str:
        """Format `name=value` pairs, omitting the timestamps and zero fields of a Stat."""
        if "czxid" in data:
            data = {k: v for k, v in data.items() if v and k not in ("ctime", "mtime")}
        return " ".join(f"{k}={self.format_value(v, k)}" for k, v in data.items())

    def _format_raft_entry(self, entry: RaftEntry[Any]) -> str:
        if entry.config is not None:
            return f"t{entry.term} {self.format_value(entry.config)}"
        if entry.command is None:
            return f"t{entry.term} no-op"
        return f"t{entry.term} {entry.client}/{entry.seq} {self.format_value(entry.command)}"

    def _format_chain_entry(self, entry: CraqEntry) -> str:
        """Format a chain log entry's origin, transaction phase and writes."""
        stage = f" {entry.txn_phase.kind}" if entry.txn_phase else ""
        writes = "".join(f" {w.key}={self.format_value(w.value)}" for w in entry.writes)
        error = f" {entry.error}" if entry.error else ""
        origin = (
            self.format_value(entry.migration) if entry.migration else f"{entry.client}/{entry.id}"
        )
        return f"{entry.seq}: {origin}{stage}{writes}{error}"

    def _format_layout(self, layout: ClusterLayout) -> str:
        """Format each chain's members and epoch, the slot ranges, and any migration."""
        chains = " ".join(
            f"[{' '.join(c.nodes)}]e{c.epoch}{f' {c.joining} joins' if c.joining else ''}"
            for c in layout.chains
        )
        slots = " ".join(f"{first}-:{chain}" for first, chain in layout.slot_ranges)
        evicted = f" out {' '.join(layout.removed)}" if layout.removed else ""
        move = layout.migration
        migration = (
            f" {move.first_slot}-{move.end_slot - 1}: {move.source}->{move.target}" if move else ""
        )
        return f"v{layout.version} {chains} slots {slots}{evicted}{migration}"

    def _format_op(self, op: Op) -> str:
        """Format a completion, a watch event or a session event."""
        position = "" if op.position is UNSET else f" at {self.format_value(op.position, 'zxid')}"
        if isinstance(op.position, int) and not op.position >> INDEX_BITS:
            position = f" at {op.position}"  # a version
        served_by = "" if op.node is UNSET else f" by {op.node}"
        outcome = (
            self.format_value(op.value)
            if op.error is UNSET or op.error is None
            else self.format_value(op.error)
        )
        return f"{op.type}: {op.f} {outcome}{position}{served_by}"

    def _alias(self, number: int) -> str:
        return self._aliases.setdefault(number, f"#{len(self._aliases) + 1}")
