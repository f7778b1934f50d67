"""The options of `zookeeper-server`."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.options import PositiveDuration
from weaklink.systems.databases.options import DatabaseOptions


class ZooKeeperServerOptions(DatabaseOptions):
    """Options of `zookeeper-server`.

    Attributes:
        read_mode: How registers are read: `plain` (or `local`), after a `sync`, or after a write
            that needs a `quorum`. Only the last is linearizable under all faults.
        timeout: The time limit of an operation.
        session_timeout: The session timeout. The server clamps it to between 2 and 20 ticks.
        tick: The server's `tickTime`.
        snapshot_every: The number of transactions between snapshots (`snapCount`).
        reconfig: Enable dynamic reconfiguration, which membership faults need, and disable ACLs.
    """

    read_mode: Literal["plain", "local", "sync", "quorum"] = "plain"
    timeout: PositiveDuration = 2 * SECOND
    session_timeout: PositiveDuration = 6 * SECOND
    tick: PositiveDuration = 500 * MS
    snapshot_every: Annotated[int, Meta(ge=2)] = 100_000
    reconfig: bool = False

    @property
    def has_fresh_reads(self) -> bool:
        """Whether a server catches up with the leader before it answers a read of a register."""
        return self.read_mode in ("sync", "quorum")


class ZooKeeperServiceOptions(ZooKeeperServerOptions):
    """Options of `zookeeper-server` as a service, with the defaults of zoo_sample.cfg."""

    tick: PositiveDuration = 2 * SECOND
