"""RabbitMQ's maintenance tasks, which use AMQP or the command-line tools next to the server."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from random import Random
from typing import Any, Protocol

from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.external_protocols import ClusterContext
from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.rabbitmq.client import FILLER, RabbitMQBrokers, close_connection
from weaklink.systems.databases.rabbitmq.options import RabbitMQOptions
from weaklink.systems.databases.rabbitmq.spellings import PERSISTENT, QUORUM_QUEUES
from weaklink.systems.databases.tasks import Task, TaskContext, TaskFunction

TOOLS = ("rabbitmqctl", "rabbitmq-queues", "rabbitmq-diagnostics", "rabbitmq-upgrade")
AMQP_TIMEOUT_S = 45
# A quorum queue takes a snapshot or a checkpoint after at most 8,192 entries, unless it has a long
# backlog (rabbit_fifo.hrl). A segment has 4,096 entries by default.
FILLER_BATCHES = 36
FILLER_BATCH_SIZE = 250
FILLER_BATCH_TIMEOUT_S = 8
UNRELATED_QUEUE = "unrelated-queue"  # The name of a temporary queue continues with the target.
REPLACED_QUEUE = "replace-replica"
BACKLOG_QUEUE = "backlog"
BACKLOG_ARGUMENTS = {"x-max-length-bytes": 16 << 20}  # The oldest messages are dropped.


class RabbitMQCluster(RabbitMQBrokers, Protocol):
    """What the tasks need from the system."""

    async def run_tool(self, cluster: ClusterContext, node: NodeId, tool: str, *args: str) -> str:
        """Run one of `TOOLS` for the broker `node`, and return its output."""


_Context = TaskContext[RabbitMQCluster]


async def run_commands(commands: Sequence[str], task: _Context) -> None:
    """Run command lines for the target in order, each of which starts with one of `TOOLS`."""
    for command in commands:
        await task.database.run_tool(task.cluster, task.node, *shlex.split(command))


def _commands(*commands: str) -> TaskFunction[RabbitMQCluster]:
    return partial(run_commands, commands)


@asynccontextmanager
async def _open_channel(task: _Context) -> AsyncIterator[Any]:
    connection = await task.database.connect(task.address)
    try:
        async with asyncio.timeout(AMQP_TIMEOUT_S):
            yield await connection.channel(publisher_confirms=False)
    finally:
        await close_connection(connection)


def _choose_queue(task: _Context) -> str:
    if not task.database.workload_queues:
        raise RuntimeError("no client has declared a queue yet")
    return task.rng.choice(sorted(task.database.workload_queues))


async def _reclaim_memory(task: _Context) -> None:
    await run_commands([f"rabbitmq-queues reclaim_quorum_memory {_choose_queue(task)}"], task)


async def _import_definitions(task: _Context) -> None:
    file = f"exported-{task.node}.json"
    commands = [f"rabbitmqctl export_definitions {file}", f"rabbitmqctl import_definitions {file}"]
    await run_commands(commands, task)


async def _bind_and_delete(task: _Context) -> None:
    async with _open_channel(task) as channel:
        exchange = await channel.declare_exchange(f"unrelated-{task.node}", "topic", durable=True)
        for queue_name in sorted(task.database.workload_queues):
            queue = await channel.get_queue(queue_name)
            await queue.bind(exchange, "kept.#")
            await queue.bind(exchange, "removed.#")
            await queue.unbind(exchange, "removed.#")
        await exchange.delete()


async def _fill_and_purge(task: _Context) -> None:
    async with _open_channel(task) as channel:
        queue = await _fill_temporary_queue(UNRELATED_QUEUE, task, channel)
        await queue.purge()


async def _replace_replica(task: _Context) -> None:
    async with _open_channel(task) as channel:
        queue = await _fill_temporary_queue(REPLACED_QUEUE, task, channel)
    member = f"{queue.name} {format_erlang_name(task.cluster.peers[task.node])}"
    commands = [f"rabbitmq-queues delete_member {member}", f"rabbitmq-queues add_member {member}"]
    await run_commands(commands, task)


async def _fill_temporary_queue(prefix: str, task: _Context, channel: Any) -> Any:
    queue = await task.database.declare_queue(channel, f"{prefix}-{task.node}", {})
    await _publish(channel, queue.name, [task.rng.randbytes(1024) for _ in range(100)])
    return queue


async def _delete_temporary_queue(prefix: str, task: _Context) -> None:
    async with _open_channel(task) as channel:
        await channel.queue_delete(f"{prefix}-{task.node}")


async def _grow_backlog(task: _Context) -> None:
    async with _open_channel(task) as channel:
        await task.database.declare_queue(channel, BACKLOG_QUEUE, BACKLOG_ARGUMENTS)
        await _publish(channel, BACKLOG_QUEUE, [task.rng.randbytes(16384) for _ in range(256)])


async def _purge_backlog(task: _Context) -> None:
    async with _open_channel(task) as channel:
        queue = await task.database.declare_queue(channel, BACKLOG_QUEUE, BACKLOG_ARGUMENTS)
        await queue.purge()


async def _load_bulk(task: _Context) -> None:
    async with _open_channel(task) as channel:
        await _pass_fillers(channel, _choose_queue(task), task.rng)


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
        properties = spec.Basic.Properties(delivery_mode=PERSISTENT, message_type=FILLER)
        await protocol.basic_publish(
            body, routing_key=queue_name, properties=properties, wait=False
        )
    await protocol.queue_declare(queue_name, passive=True)  # The broker has read all before it.


def format_erlang_name(node: NodeAddress) -> str:
    """Return the name of a broker's Erlang node."""
    return f"{node.name}@{node.address}"


_NO_MIRRORING = Requirement[RabbitMQOptions](
    "would replace the policy that mirrors",
    lambda deployment: deployment.options.queue != "mirrored",
)
_THREE_BROKERS = Requirement[RabbitMQOptions](
    "needs three brokers", lambda deployment: deployment.nodes > 2
)
TASKS: tuple[Task[RabbitMQCluster], ...] = (
    Task(
        "drain",
        "Moves leaders and clients off the broker, and then revives it.",
        _commands("rabbitmq-upgrade drain"),
        finish=_commands("rabbitmq-upgrade revive"),
    ),
    Task(
        "rebalance",
        "Spreads the queues' leaders over all brokers.",
        _commands("rabbitmq-queues rebalance all"),
    ),
    Task(
        "close-connections",
        "Closes the connections of the broker's clients.",
        _commands("rabbitmqctl close_all_connections maintenance"),
    ),
    Task(
        "force-gc",
        "Collects the garbage of all Erlang processes.",
        _commands("rabbitmqctl force_gc"),
    ),
    Task(
        "list-queues",
        "Asks every queue for its statistics.",
        _commands("rabbitmqctl list_queues name messages consumers memory"),
    ),
    Task(
        "reclaim-memory",
        "Flushes the write-ahead log to segments.",
        _reclaim_memory,
        needs=(QUORUM_QUEUES,),
    ),
    Task(
        "force-checkpoint",
        "Makes every quorum queue take a checkpoint.",
        _commands("rabbitmq-queues force_checkpoint"),
        since="4.1.1",
        needs=(QUORUM_QUEUES,),
    ),
    Task(
        "policy",
        "Sets and clears a policy with a length limit that is never reached.",
        _commands(
            """rabbitmqctl set_policy --apply-to queues limit ^q '{"max-length": 10000000}'""",
            "rabbitmqctl clear_policy limit",
        ),
        needs=(_NO_MIRRORING,),
    ),
    Task(
        "operator-policy",
        "Sets and clears an operator policy with such a limit.",
        _commands(
            """rabbitmqctl set_operator_policy limit ^q '{"max-length-bytes": 2000000000}'""",
            "rabbitmqctl clear_operator_policy limit",
        ),
    ),
    Task(
        "import-definitions",
        "Exports the definitions, and imports them again.",
        _import_definitions,
    ),
    Task(
        "unrelated-bindings",
        "Binds the workload's queues to an exchange, and deletes it.",
        _bind_and_delete,
    ),
    Task(
        "unrelated-queue",
        "Declares, fills, purges and deletes another queue.",
        _fill_and_purge,
        finish=partial(_delete_temporary_queue, UNRELATED_QUEUE),
    ),
    Task(
        "replace-replica",
        "Removes the broker's replica of another queue, and adds it again.",
        _replace_replica,
        finish=partial(_delete_temporary_queue, REPLACED_QUEUE),
        needs=(QUORUM_QUEUES, _THREE_BROKERS),
    ),
    Task(
        BULK_LOAD,
        "Passes 9,000 unchecked messages through one of the workload's queues.",
        _load_bulk,
    ),
    Task("grow-backlog", "Adds 4 MB to another queue, which keeps the last 16 MB.", _grow_backlog),
    Task("purge-backlog", "Purges that queue.", _purge_backlog),
)
