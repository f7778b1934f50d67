"""RabbitMQ's maintenance tasks, which use AMQP or the command-line tools next to the server."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from itertools import count
from random import Random
from typing import Any

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.features import BULK_LOAD, Task
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.rabbitmq.client import FILLER, RabbitMQBrokers, close_connection
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions

TOOLS = ("rabbitmqctl", "rabbitmq-queues", "rabbitmq-diagnostics", "rabbitmq-upgrade")
AMQP_TIMEOUT_S = 45
# A quorum queue takes a snapshot or a checkpoint after at most 8,192 entries, unless it has a long
# backlog (rabbit_fifo.hrl). A segment has 4,096 entries by default.
FILLER_BATCHES = 36
FILLER_BATCH_SIZE = 250
FILLER_BATCH_TIMEOUT_S = 8
BACKLOG_QUEUE = "backlog"
BACKLOG_ARGUMENTS = {"x-max-length-bytes": 16 << 20}  # The oldest messages are dropped.

# `{queue}` is one of the workload's queues, and `{node}` the target.
_COMMANDS = {
    "drain": ["rabbitmq-upgrade drain"],
    "rebalance": ["rabbitmq-queues rebalance all"],
    "close-connections": ["rabbitmqctl close_all_connections maintenance"],
    "force-gc": ["rabbitmqctl force_gc"],
    "list-queues": ["rabbitmqctl list_queues name messages consumers memory"],
    "reclaim-memory": ["rabbitmq-queues reclaim_quorum_memory {queue}"],
    "force-checkpoint": ["rabbitmq-queues force_checkpoint"],
    "policy": [
        """rabbitmqctl set_policy --apply-to queues limit ^q '{{"max-length": 10000000}}'""",
        "rabbitmqctl clear_policy limit",
    ],
    "operator-policy": [
        """rabbitmqctl set_operator_policy limit ^q '{{"max-length-bytes": 2000000000}}'""",
        "rabbitmqctl clear_operator_policy limit",
    ],
    "import-definitions": [
        "rabbitmqctl export_definitions exported-{node}.json",
        "rabbitmqctl import_definitions exported-{node}.json",
    ],
}
_TEMPORARY_QUEUE_TASKS = ("unrelated-queue", "replace-replica")


def list_tasks(options: RabbitMQOptions, node_count: int) -> list[Task]:
    """Return the tasks for a cluster with these options."""
    queue_type = options.queue
    quorum = "" if queue_type == "quorum" else "needs quorum queues"
    return [
        Task("drain", "Moves leaders and clients off the broker, and then revives it."),
        Task("rebalance", "Spreads the queues' leaders over all brokers."),
        Task("close-connections", "Closes the connections of the broker's clients."),
        Task("force-gc", "Collects the garbage of all Erlang processes."),
        Task("list-queues", "Asks every queue for its statistics."),
        Task("reclaim-memory", "Flushes the write-ahead log to segments.", conflict=quorum),
        Task(
            "force-checkpoint",
            "Makes every quorum queue take a checkpoint.",
            since="4.1.1",
            conflict=quorum,
        ),
        Task(
            "policy",
            "Sets and clears a policy with a length limit that is never reached.",
            conflict="would replace the policy that mirrors" if queue_type == "mirrored" else "",
        ),
        Task("operator-policy", "Sets and clears an operator policy with such a limit."),
        Task("import-definitions", "Exports the definitions, and imports them again."),
        Task("unrelated-bindings", "Binds the workload's queues to an exchange, and deletes it."),
        Task("unrelated-queue", "Declares, fills, purges and deletes another queue."),
        Task(
            "replace-replica",
            "Removes the broker's replica of another queue, and adds it again.",
            conflict=quorum or ("" if node_count > 2 else "needs three brokers"),
        ),
        Task(BULK_LOAD, "Passes 9,000 unchecked messages through one of the workload's queues."),
        Task("grow-backlog", "Adds 4 MB to another queue, which keeps the last 16 MB."),
        Task("purge-backlog", "Purges that queue."),
    ]


class RabbitMQTasks:
    """Runs the tasks of `list_tasks`.

    Args:
        run_tool: Called as `run_tool(cluster, node, tool, *arguments)`.
    """

    def __init__(self, brokers: RabbitMQBrokers, run_tool: Callable[..., Awaitable[str]]) -> None:
        self._brokers = brokers
        self._run_tool = run_tool
        self._turns = count()

    async def run(self, task: str, node: NodeId, cluster: ClusterContext) -> None:
        """Run a task on the broker `node`."""
        rng = Random(next(self._turns))
        if task in _COMMANDS:
            queue = self._choose_queue(rng) if task == "reclaim-memory" else ""
            commands = [command.format(queue=queue, node=node) for command in _COMMANDS[task]]
            await self.run_commands(commands, node, cluster)
            return
        async with self._open_channel(cluster.addresses[node]) as channel:
            if task == BULK_LOAD:
                await _pass_fillers(channel, self._choose_queue(rng), rng)
            elif task == "unrelated-bindings":
                await self._bind_and_delete(channel, f"unrelated-{node}")
            elif task in _TEMPORARY_QUEUE_TASKS:
                queue = await self._brokers.declare_queue(channel, f"{task}-{node}", {})
                await _publish(channel, queue.name, [rng.randbytes(1024) for _ in range(100)])
                if task == "unrelated-queue":
                    await queue.purge()
            else:
                queue = await self._brokers.declare_queue(channel, BACKLOG_QUEUE, BACKLOG_ARGUMENTS)
                if task == "purge-backlog":
                    await queue.purge()
                else:
                    await _publish(channel, queue.name, [rng.randbytes(16384) for _ in range(256)])
        if task == "replace-replica":
            member = (f"{task}-{node}", format_erlang_name(cluster.peers[node]))
            await self._run_tool(cluster, node, "rabbitmq-queues", "delete_member", *member)
            await self._run_tool(cluster, node, "rabbitmq-queues", "add_member", *member)

    async def finish(self, task: str, node: NodeId, cluster: ClusterContext) -> None:
        """Revive a drained broker, or delete a task's temporary queue."""
        if task == "drain":
            await self._run_tool(cluster, node, "rabbitmq-upgrade", "revive")
        elif task in _TEMPORARY_QUEUE_TASKS:
            async with self._open_channel(cluster.addresses[node]) as channel:
                await channel.queue_delete(f"{task}-{node}")

    async def run_commands(
        self, commands: Sequence[str], node: NodeId, cluster: ClusterContext
    ) -> None:
        """Run command lines in order, each of which starts with one of `TOOLS`."""
        for command in commands:
            await self._run_tool(cluster, node, *shlex.split(command))

    def _choose_queue(self, rng: Random) -> str:
        if not self._brokers.workload_queues:
            raise RuntimeError("no client has declared a queue yet")
        return rng.choice(sorted(self._brokers.workload_queues))

    async def _bind_and_delete(self, channel: Any, name: str) -> None:
        exchange = await channel.declare_exchange(name, "topic", durable=True)
        for queue_name in sorted(self._brokers.workload_queues):
            queue = await channel.get_queue(queue_name)
            await queue.bind(exchange, "kept.#")
            await queue.bind(exchange, "removed.#")
            await queue.unbind(exchange, "removed.#")
        await exchange.delete()

    @asynccontextmanager
    async def _open_channel(self, node: NodeAddress) -> AsyncIterator[Any]:
        connection = await self._brokers.connect(node)
        try:
            async with asyncio.timeout(AMQP_TIMEOUT_S):
                yield await connection.channel(publisher_confirms=False)
        finally:
            await close_connection(connection)


async def _pass_fillers(channel: Any, queue_name: str, rng: Random) -> None:
    """Publish fillers to one of the workload's queues, and consume them.

    Each quorum queue has its own Raft log, so another queue's traffic would cause no snapshot of
    this one. The workload's messages that arrive here return when the channel closes. Waiting for
    each batch limits the fillers that an interruption leaves for the clients to skip.
    """
    protocol = await channel.get_underlay_channel()
    has_arrived = asyncio.Event()

    async def on_message(message: Any) -> None:
        if message.header.properties.message_type == FILLER:
            has_arrived.set()
            await protocol.basic_ack(message.delivery.delivery_tag, wait=False)

    await protocol.basic_consume(queue_name, on_message, arguments={"x-priority": 10})
    for _ in range(FILLER_BATCHES):
        has_arrived.clear()
        bodies = [rng.randbytes(256) for _ in range(FILLER_BATCH_SIZE)]
        async with asyncio.timeout(FILLER_BATCH_TIMEOUT_S):
            await _publish(channel, queue_name, bodies)
            await has_arrived.wait()


async def _publish(channel: Any, queue_name: str, bodies: Sequence[bytes]) -> None:
    """Publish fillers without waiting for each, which aio-pika's own interface would."""
    from aiormq import spec

    protocol = await channel.get_underlay_channel()
    for body in bodies:
        properties = spec.Basic.Properties(delivery_mode=2, message_type=FILLER)
        await protocol.basic_publish(
            body, routing_key=queue_name, properties=properties, wait=False
        )
    await protocol.queue_declare(queue_name, passive=True)  # The broker has read all before it.


def format_erlang_name(node: NodeAddress) -> str:
    """Return the name of a broker's Erlang node."""
    return f"{node.name}@{node.address}"
