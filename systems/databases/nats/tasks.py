"""The maintenance tasks of NATS JetStream, and the statements of a plan's own tasks.

In the workload's stream, tasks change only the messages under "bulk.", which no workload reads. A
temporary stream has a fixed name for each task and node, so interrupted tasks leave few behind. A
temporary consumer expires. A server forwards each request to the responsible leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import Any, Protocol
from uuid import uuid4

from weaklink.harness.base.durations import SECOND
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.features import BULK_LOAD
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.nats.api import (
    ADMIN_CONNECTION,
    ADMIN_TIMEOUT_S,
    NO_MESSAGE_FOUND,
    OTHER_STREAM_NAME,
    STREAM_NAME,
    STREAM_NOT_FOUND,
    NatsApiError,
    decode_reply,
    fetch_endpoint,
    fetch_report,
    ignore_error,
    make_payload,
    open_admin_connection,
    request,
    request_once,
)
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.nats.requests import get_status, pull_message
from weaklink.systems.databases.nats.stream import StreamType, get_stream_type
from weaklink.systems.databases.tasks import Task, TaskContext

ELECTION_POLL_INTERVAL_S = 0.5
COPY_TIME_S = 0.7  # How long a mirror exists.
# A stream's Raft log is compacted at 8 MiB, and its blocks have at most 8 MB. Neither is a setting.
BULK_MESSAGES = 320
BULK_MESSAGE_SIZE = 32 * 1024
BULK_MESSAGES_IN_FLIGHT = 32
BULK_MESSAGES_KEPT = 1000
BULK_TIMEOUT_S = 10.0
MARKER_SUBJECT = "bulk.marker"
PURGED_SUBJECTS = "bulk.*.>"  # All bulk data except the markers.
OTHER_STREAM_BYTES = 16_000_000  # Also the limit of each temporary stream.
FEW_MESSAGES = 12
CONSUMER_EXPIRY = 5 * SECOND
CONSUMER_PAUSE = timedelta(milliseconds=300)
# Limits that no run reaches, and fields that affect no message.
STREAM_UPDATES: tuple[dict[str, Any], ...] = (
    {"description": "updated"},
    {"metadata": {"owner": "weaklink"}},
    {"max_msgs": 10**9},
    {"max_age": 10 * 365 * 86_400 * SECOND},
    {"max_msg_size": 2**24},
    {"compression": "s2"},
    {"allow_direct": True},
)
TEMPORARY_STREAMS: tuple[dict[str, Any], ...] = (
    {},
    {"storage": "memory"},
    {"retention": "workqueue"},
    {"retention": "interest"},
    {"max_msgs_per_subject": 1},
    {"max_msgs": 3},
    {"max_age": SECOND // 10},
    {"compression": "s2"},
)
SYSTEM_SUBJECTS = ("$SYS.", "$JS.API.META.")


class NatsCluster(Protocol):
    """What the tasks need from the system."""

    options: NatsOptions
    password: str
    queue_consumers: set[str]

    @property
    def stream_config(self) -> Mapping[str, Any]:
        """The configuration with which the workload's stream was created."""

    def get_server_name(self, node: NodeId) -> str:
        """Return the name under which the other servers know `node`."""


_Context = TaskContext[NatsCluster]


async def send_statement(statement: str, node: NodeAddress, password: str) -> None:
    """Send "SUBJECT BODY" as a request, and raise an error if that is the reply, or if none comes.

    The system account sends the requests that only it may send.
    """
    subject, _, body = statement.strip().partition(" ")
    is_privileged = subject.startswith(SYSTEM_SUBJECTS)
    async with open_admin_connection(node, password if is_privileged else None) as connection:
        reply = await connection.request(subject, body.encode(), timeout=ADMIN_TIMEOUT_S)
    if get_status(reply):
        raise NatsApiError(f"{subject} returned {reply.headers}")
    if not reply.headers and reply.data.startswith(b"{"):  # A stored message has headers.
        decode_reply(reply.data)


# Servers.


async def _reload(task: _Context) -> None:
    server_id = (await fetch_report(task.address))["server_id"]
    await request_once(
        task.address, f"$SYS.REQ.SERVER.{server_id}.RELOAD", {}, task.database.password
    )


async def _elect_meta_leader(task: _Context) -> None:
    subject = "$JS.API.META.LEADER.STEPDOWN"
    if task.database.options.is_older_than(2, 11):  # The leader chooses its successor.
        await request_once(task.address, subject, {}, task.database.password)
        return
    name = task.database.get_server_name(task.node)
    report = await fetch_report(task.address)
    if report["meta_cluster"].get("leader") == name:  # It cannot hand over to itself.
        await request_once(task.address, subject, {}, task.database.password)
        while report["meta_cluster"].get("leader") in (name, None):
            await asyncio.sleep(ELECTION_POLL_INTERVAL_S)
            report = await fetch_report(task.address)
    await request_once(
        task.address, subject, {"placement": {"preferred": name}}, task.database.password
    )


async def _kick_clients(task: _Context) -> None:
    report = await fetch_endpoint(task.address, "connz")
    subject = f"$SYS.REQ.SERVER.{report['server_id']}.KICK"
    async with open_admin_connection(task.address, task.database.password) as connection:
        for client in report["connections"]:
            if client.get("name") == ADMIN_CONNECTION:
                continue
            try:
                await request(connection, subject, {"cid": client["cid"]})
            except NatsApiError as error:
                if "no such client" not in str(error):
                    raise


async def _inspect(task: _Context) -> None:
    for path in ("healthz", "healthz?details=true", "jsz?consumers=true&config=true&raft=true"):
        await fetch_endpoint(task.address, path)
    async with open_admin_connection(task.address) as connection:
        await _call(connection, "STREAM.INFO", {"deleted_details": True, "subjects_filter": ">"})
        await _call(connection, "CONSUMER.LIST")
        await request(connection, "$JS.API.STREAM.LIST")


# The workload's stream.


async def _update_stream(task: _Context) -> None:
    """Apply some of `STREAM_UPDATES`, which undoes the others."""
    config = dict(task.database.stream_config)
    for update in task.rng.sample(STREAM_UPDATES, 2):
        config.update(update)
    if task.rng.random() < 0.5:
        config["subjects"] = [*config["subjects"], "unused.>"]
    async with open_admin_connection(task.address) as connection:
        await _call(connection, "STREAM.UPDATE", {**config, **task.database.options.stream_config})


async def _back_up_stream(task: _Context) -> None:
    async with open_admin_connection(task.address) as connection:
        inbox = connection.new_inbox()
        chunks = await connection.subscribe(inbox)
        await _call(connection, "STREAM.SNAPSHOT", {"deliver_subject": inbox, "jsck": True})
        while (chunk := await chunks.next_msg(BULK_TIMEOUT_S)).data:
            if chunk.reply:
                await connection.publish(chunk.reply)
    if get_status(chunk) not in ("", "204"):
        raise NatsApiError(f"the snapshot ended with {chunk.headers}")


async def _mirror_stream(task: _Context) -> None:
    origin = {"name": STREAM_NAME}
    config = task.rng.choice(({"mirror": origin}, {"sources": [origin]}))
    async with (
        open_admin_connection(task.address) as connection,
        _open_temporary_stream(task, connection, "copy", config),
    ):
        await asyncio.sleep(COPY_TIME_S)


async def _create_consumer(task: _Context) -> None:
    name = uuid4().hex
    config = {
        "durable_name": name,
        "filter_subject": f"bulk.{name}.>",
        "ack_policy": "explicit",
        "mem_storage": task.rng.random() < 0.3,
        "inactive_threshold": CONSUMER_EXPIRY,
    }
    consumer = f"{STREAM_NAME}.{name}"
    async with open_admin_connection(task.address) as connection:
        body = {"stream_name": STREAM_NAME, "config": config}
        await request(connection, f"$JS.API.CONSUMER.CREATE.{consumer}", body)
        await _publish_bulk(task, connection, f"bulk.{name}", range(FEW_MESSAGES), 100)
        for _ in range(FEW_MESSAGES // 2):
            message = await pull_message(connection, name, {"batch": 1}, ADMIN_TIMEOUT_S)
            if not message.reply:
                raise NatsApiError(f"the consumer returned {message.headers}")
            answer = task.rng.choice((b"+ACK", b"-NAK", b"+TERM", b"+WPI"))
            await connection.publish(message.reply, answer)
        await request(connection, f"$JS.API.CONSUMER.DELETE.{consumer}")


# The consumers of queues.


async def _update_consumer(task: _Context) -> None:
    consumer = _choose_queue_consumer(task)
    async with open_admin_connection(task.address) as connection:
        config = (await request(connection, f"$JS.API.CONSUMER.INFO.{consumer}"))["config"]
        config["max_ack_pending"] = task.rng.choice((-1, 10**6))
        config["max_batch"] = task.rng.randrange(1, 100)
        body = {"stream_name": STREAM_NAME, "config": config, "action": "update"}
        await request(connection, f"$JS.API.CONSUMER.CREATE.{consumer}", body)


async def _pause_consumer(task: _Context) -> None:
    body = {"pause_until": datetime.now(UTC) + CONSUMER_PAUSE}
    await request_once(task.address, f"$JS.API.CONSUMER.PAUSE.{_choose_queue_consumer(task)}", body)


async def _step_down_consumer(task: _Context) -> None:
    subject = f"$JS.API.CONSUMER.LEADER.STEPDOWN.{_choose_queue_consumer(task)}"
    await request_once(task.address, subject)


def _choose_queue_consumer(task: _Context) -> str:
    """Return the last two tokens of the subject of a request about a consumer."""
    if not task.database.queue_consumers:
        raise OSError("no client has created a consumer yet")
    return f"{STREAM_NAME}.{task.rng.choice(sorted(task.database.queue_consumers))}"


# Bulk data.


async def _load_bulk(task: _Context) -> None:
    server = task.cluster.addresses[task.cluster.leader or task.cluster.contact]
    async with open_admin_connection(server) as connection:
        last = (await _call(connection, "STREAM.INFO"))["state"]["last_seq"]
        if last > BULK_MESSAGES_KEPT:
            await _discard_bulk(connection, last - BULK_MESSAGES_KEPT)
        for first in range(0, BULK_MESSAGES, BULK_MESSAGES_IN_FLIGHT):
            indexes = range(first, first + BULK_MESSAGES_IN_FLIGHT)
            await _publish_bulk(task, connection, "bulk.large", indexes, BULK_MESSAGE_SIZE)
            await request(connection, MARKER_SUBJECT, timeout_s=BULK_TIMEOUT_S)


async def _discard_bulk(connection: Any, end: int) -> None:
    """Remove the bulk data before the sequence number `end`, and free its space.

    A purge leaves a block at its size for minutes if that has a message of the workload. Deleting
    a single message compacts its block at once, so each block has markers for that purpose.
    """
    await _call(connection, "STREAM.PURGE", {"filter": PURGED_SUBJECTS, "seq": end})
    sequence = 0
    with ignore_error(NO_MESSAGE_FOUND):
        while True:
            query = {"seq": sequence + 1, "next_by_subj": MARKER_SUBJECT}
            found = await _call(connection, "STREAM.MSG.GET", query)
            sequence = found["message"]["seq"]
            if sequence >= end:
                return
            with suppress(NatsApiError):  # An overlapping task may have deleted it.
                await _call(connection, "STREAM.MSG.DELETE", {"seq": sequence, "no_erase": True})


async def _fill_stream(task: _Context) -> None:
    name = OTHER_STREAM_NAME
    async with open_admin_connection(task.address) as connection:
        try:
            await request(connection, f"$JS.API.STREAM.INFO.{name}")
        except NatsApiError as error:
            if error.code != STREAM_NOT_FOUND:
                raise
            config = _configure_stream(name, _count_replicas(task), {"subjects": [f"{name}.>"]})
            await request(connection, f"$JS.API.STREAM.CREATE.{name}", config)
        await _publish_bulk(task, connection, name, range(BULK_MESSAGES), BULK_MESSAGE_SIZE)


async def _purge_bulk(task: _Context) -> None:
    body = task.rng.choice(({}, {"keep": task.rng.randrange(1, BULK_MESSAGES)}))
    async with open_admin_connection(task.address) as connection:
        await _publish_bulk(task, connection, "bulk.small", range(FEW_MESSAGES), 100)
        await _call(connection, "STREAM.PURGE", {"filter": PURGED_SUBJECTS, **body})


async def _delete_bulk(task: _Context) -> None:
    """Delete a new message, and some older ones if there are any."""
    async with open_admin_connection(task.address) as connection:
        await _publish_bulk(task, connection, "bulk.small", range(1), 100)
        indexes = task.rng.sample(range(BULK_MESSAGES), FEW_MESSAGES)
        for subject in ("bulk.small.0", *(f"bulk.large.{index}" for index in indexes)):
            with ignore_error(NO_MESSAGE_FOUND):
                found = await _call(connection, "STREAM.MSG.GET", {"last_by_subj": subject})
                body = {"seq": found["message"]["seq"], "no_erase": task.rng.random() < 0.5}
                await _call(connection, "STREAM.MSG.DELETE", body)


async def _publish_bulk(
    task: _Context, connection: Any, prefix: str, indexes: range, size: int
) -> None:
    """Publish a message of `size` bytes to each subject "<prefix>.<index>"."""
    seed = task.rng.random()
    remaining = iter(indexes)

    async def publish_remaining() -> None:
        for index in remaining:
            data = make_payload(f"{seed}/{index}", size)
            reply = await connection.request(f"{prefix}.{index}", data, timeout=BULK_TIMEOUT_S)
            decode_reply(reply.data)

    publishers = [publish_remaining() for _ in range(BULK_MESSAGES_IN_FLIGHT)]
    for result in await asyncio.gather(*publishers, return_exceptions=True):
        if result is not None:
            raise result


# Temporary streams.


async def _create_stream(task: _Context) -> None:
    prefix = f"temporary.{task.node}"
    fields = {"subjects": [f"{prefix}.>"], **task.rng.choice(TEMPORARY_STREAMS)}
    async with (
        open_admin_connection(task.address) as connection,
        _open_temporary_stream(task, connection, "temporary", fields) as config,
    ):
        await _publish_bulk(task, connection, prefix, range(FEW_MESSAGES), 1000)
        replicas = _count_replicas(task) if config["num_replicas"] == 1 else 1
        subject = f"$JS.API.STREAM.UPDATE.{config['name']}"
        await request(connection, subject, {**config, "num_replicas": replicas})


@asynccontextmanager
async def _open_temporary_stream(
    task: _Context, connection: Any, prefix: str, fields: Mapping[str, Any]
) -> AsyncIterator[dict[str, Any]]:
    """Create a stream and yield its configuration. After an error, the next task drops it."""
    name = f"{prefix}-{task.node}"
    with ignore_error(STREAM_NOT_FOUND):
        await request(connection, f"$JS.API.STREAM.DELETE.{name}")
    config = _configure_stream(name, task.rng.choice((1, _count_replicas(task))), fields)
    await request(connection, f"$JS.API.STREAM.CREATE.{name}", config)
    yield config
    await request(connection, f"$JS.API.STREAM.DELETE.{name}")


def _configure_stream(name: str, replicas: int, fields: Mapping[str, Any]) -> dict[str, Any]:
    return {"name": name, "num_replicas": replicas, "max_bytes": OTHER_STREAM_BYTES, **fields}


async def _call(connection: Any, api: str, body: Any = None) -> dict[str, Any]:
    """Send a request about the workload's stream, such as "STREAM.PURGE"."""
    return await request(connection, f"$JS.API.{api}.{STREAM_NAME}", body)


def _count_replicas(task: _Context) -> int:
    return int(task.database.stream_config["num_replicas"])


_SEVERAL_NODES = Requirement[NatsOptions](
    "needs several nodes", lambda deployment: deployment.nodes > 1
)
_QUEUE = Requirement[NatsOptions](
    "needs the workload acked-queue",
    lambda deployment: get_stream_type(deployment.workload) is StreamType.QUEUE,
)
_NO_QUEUE = Requirement[NatsOptions](
    "would consume the messages of a queue", lambda deployment: not _QUEUE.is_met(deployment)
)
TASKS: tuple[Task[NatsCluster], ...] = (
    Task("reload", "Reloads the configuration.", _reload, since="2.10"),
    Task(
        "elect-meta-leader",
        "Asks the leader of the metadata group to hand over, from 2.11 to the target.",
        _elect_meta_leader,
        needs=(_SEVERAL_NODES,),
    ),
    Task(
        "kick-clients",
        "Closes the connections of the target's clients.",
        _kick_clients,
        since="2.10",
    ),
    Task("inspect", "Requests the health checks, and reports with all details.", _inspect),
    Task(
        "update-stream",
        "Changes limits, the compression or other fields of the stream.",
        _update_stream,
    ),
    Task(
        "backup-stream",
        "Downloads a snapshot of the stream, with verified checksums.",
        _back_up_stream,
    ),
    Task(
        "mirror-stream",
        "Creates a mirror of the stream or sources it, and drops the copy.",
        _mirror_stream,
        needs=(_NO_QUEUE,),
    ),
    Task(
        "update-consumer",
        "Changes the limits of a queue's consumer.",
        _update_consumer,
        needs=(_QUEUE,),
    ),
    Task(
        "pause-consumer",
        "Pauses a queue's consumer briefly.",
        _pause_consumer,
        since="2.11",
        needs=(_QUEUE,),
    ),
    Task(
        "step-down-consumer",
        "Asks the leader of a queue's consumer to step down.",
        _step_down_consumer,
        needs=(_QUEUE, _SEVERAL_NODES),
    ),
    Task(
        "create-consumer",
        "Creates a consumer of bulk data, acknowledges, and deletes it.",
        _create_consumer,
    ),
    Task(
        "create-stream",
        "Creates another stream, publishes, changes its replicas, drops it.",
        _create_stream,
    ),
    Task(BULK_LOAD, "Publishes 10 MB to the stream, and purges older bulk data.", _load_bulk),
    Task(
        "fill-stream",
        "Publishes 10 MB to a second stream, which discards old messages.",
        _fill_stream,
    ),
    Task("purge-bulk", "Purges the bulk data, or all but its newest messages.", _purge_bulk),
    Task("delete-bulk", "Deletes or erases single messages of the bulk data.", _delete_bulk),
)
