"""The options of `redis` and `valkey`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Literal

from msgspec import Meta

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import MAX_COUNT, OptionCode, OptionError, PositiveDuration
from weaklink.harness.clients.declarations import OutcomeDeclarations
from weaklink.harness.clients.redis import RedisCommands, check_command_forms
from weaklink.systems.databases.options import NOT_EMPTY, DatabaseOptions, NonNegativeInt


class RedisOperationOptions(OutcomeDeclarations):
    """The plan's own commands for the operations of a workload.

    Attributes:
        redis: The command of each operation. `txn` has one each for `r`, `w`, `append` and `d`.
    """

    redis: Annotated[RedisCommands, NOT_EMPTY]

    def find_errors(self) -> Iterator[OptionError]:
        yield from check_command_forms(self.redis)
        yield from self.check_conditions()


class RedisOptions(DatabaseOptions):
    """Options of `redis` and `valkey`.

    Attributes:
        sentinels: The number of sentinels. The default is 3, or 0 for a single server.
        timeout: The time limit of an operation.
        down_after: How long the primary may be silent before a sentinel considers it down.
        failover_timeout: Sentinel's `failover-timeout`.
        fsync: Enables the append-only file, and says when it is synced (`appendfsync`).
        min_replicas: The number of replicas that writes need (`min-replicas-to-write`).
        lag: The lag in seconds up to which a replica counts (`min-replicas-max-lag`).
        wait: The number of replicas that must confirm a write before it succeeds (`WAIT`).
        client: Your own commands, which replace the built-in operations.
    """

    sentinels: Annotated[int, Meta(ge=0, le=MAX_COUNT)] | None = None
    timeout: PositiveDuration = SECOND
    down_after: PositiveDuration = SECOND
    failover_timeout: PositiveDuration = 5 * SECOND
    fsync: Literal["always", "everysec", "no"] | None = None
    min_replicas: NonNegativeInt = 0
    lag: NonNegativeInt = 10
    wait: NonNegativeInt = 0
    client: RedisOperationOptions | None = None

    def find_errors(self) -> Iterator[OptionError]:
        yield from super().find_errors()
        for name in ("spellings", "wait"):
            if self.client and getattr(self, name):
                message = "applies only to the built-in commands, which `client` replaces"
                yield OptionError((name,), message, OptionCode.CONFLICT)

    @property
    def syncs_each_write(self) -> bool:
        """Whether a write is on disk before it is acknowledged."""
        return self.settings.get("appendfsync", self.fsync) == "always"

    @property
    def can_fail_over(self) -> bool:
        """Whether a fault may last long enough for the sentinels to replace the primary."""
        return self.down_after <= 600 * SECOND


class RedisServiceOptions(RedisOptions):
    """Options of `redis` and `valkey` as a service, with Sentinel's own defaults."""

    down_after: PositiveDuration = 30 * SECOND
    failover_timeout: PositiveDuration = 180 * SECOND
