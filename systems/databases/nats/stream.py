"""The configuration of the workload's stream."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto
from typing import Any

from weaklink.systems.databases.nats.api import STREAM_NAME
from weaklink.systems.databases.nats.options import NatsOptions

SUBJECTS = ("set.>", "kv.>", "queue.>", "bulk.>")


class StreamType(Enum):
    """How the stream is configured for a workload.

    Attributes:
        LOG: It keeps every message, which works for all operations.
        BUCKET: It keeps the last message of each key, as a bucket of the key-value store does.
        QUEUE: It removes a message when that is acknowledged.
    """

    LOG = auto()
    BUCKET = auto()
    QUEUE = auto()


_STREAM_TYPES = {
    "register": StreamType.BUCKET,
    "cas-register": StreamType.BUCKET,
    "acked-queue": StreamType.QUEUE,
}
_STREAM_CONFIGS: dict[StreamType, dict[str, Any]] = {
    StreamType.LOG: {},
    # https://github.com/nats-io/nats-architecture-and-design/blob/main/adr/ADR-8.md
    StreamType.BUCKET: {
        "max_msgs_per_subject": 1,
        "discard": "new",
        "allow_rollup_hdrs": True,
        "allow_direct": True,
    },
    StreamType.QUEUE: {"retention": "workqueue"},
}


def get_stream_type(workload: str) -> StreamType:
    """Return the type of stream that a workload needs."""
    return _STREAM_TYPES.get(workload, StreamType.LOG)


def configure_stream(
    options: NatsOptions, replicas: int, workload: str, flags: Iterable[str]
) -> dict[str, Any]:
    """Return the stream's configuration, with the `flags` that the enabled spellings need."""
    return {
        "name": STREAM_NAME,
        "subjects": SUBJECTS,
        "num_replicas": replicas,
        **dict.fromkeys(flags, True),
        **_STREAM_CONFIGS[get_stream_type(workload)],
        **options.stream_config,
    }
