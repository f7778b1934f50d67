"""The options of `rabbitmq`."""

from __future__ import annotations

from typing import Literal

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import PositiveDuration
from weaklink.systems.databases.options import DatabaseOptions, PositiveInt


class RabbitMQOptions(DatabaseOptions):
    """Options of `rabbitmq`.

    Attributes:
        queue: The type of the queues. `mirrored` needs a version before 4.0.
        partitions: How brokers handle a network partition (`cluster_partition_handling`).
        timeout: The time limit of an operation.
        tick: The seconds after which a silent broker is considered down (`net_ticktime`).
    """

    queue: Literal["quorum", "classic", "mirrored"] = "quorum"
    partitions: Literal["ignore", "autoheal", "pause_minority"] = "ignore"
    timeout: PositiveDuration = 3 * SECOND
    tick: PositiveInt = 5


class RabbitMQServiceOptions(RabbitMQOptions):
    """Options of `rabbitmq` as a service, with RabbitMQ's own defaults."""

    tick: PositiveInt = 60
