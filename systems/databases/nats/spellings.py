"""The equivalent requests for the operations on NATS JetStream. client.py sends them."""

from __future__ import annotations

from enum import Enum, auto
from typing import Any

from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.interfaces.features import Spelling
from weaklink.systems.databases.nats.options import NatsOptions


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


ACK_WAIT = 2 * SECOND  # After this time, an unacknowledged message is delivered again.
# The field of the stream's configuration that a spelling needs.
STREAM_REQUIREMENTS = {
    "message-ttl": "allow_msg_ttl",
    "atomic-batch": "allow_atomic",
    "atomic-batch-eob": "allow_atomic",
    "fast-batch": "allow_batched",
    "rollup": "allow_rollup_hdrs",
    "purge-marker": "allow_rollup_hdrs",
    "direct-get": "allow_direct",
    "direct-get-subject": "allow_direct",
    "multi-get": "allow_direct",
}
# The arguments of nats-py's `add_consumer` for each spelling of the step "scan".
SCAN_CONSUMERS: dict[str, dict[str, Any]] = {
    "scan-all": {},
    "scan-filter": {"filter_subject": "set.>"},
    "scan-filters": {"filter_subjects": ["set.*.*", "kv.*"]},
    "scan-from-sequence": {"deliver_policy": "by_start_sequence", "opt_start_seq": 1},
    "scan-last-per-subject": {"deliver_policy": "last_per_subject", "filter_subject": "set.>"},
    "scan-file-consumer": {"mem_storage": False},
}
PULL_REQUESTS: dict[str, dict[str, Any]] = {
    "pull-no-wait": {"no_wait": True},
    "pull-expires": {"expires": 50 * MS},
    "pull-max-bytes": {"no_wait": True, "max_bytes": 2**21},
}
# What a client sends to the reply subject of a delivery, in the steps "ack" and "reject".
DELIVERY_ANSWERS: dict[str, tuple[bytes, ...]] = {
    "ack": (b"+ACK",),
    "ack-after-progress": (b"+WPI", b"+ACK"),
    "term": (b"+TERM",),
    "nak": (b"-NAK",),
    "nak-with-delay": (b'-NAK {"delay": %d}' % (20 * MS),),
}


def configure_queue_consumer(key: Any, spelling: str) -> dict[str, Any]:
    """Return the configuration of the durable consumer of a queue."""
    config = {
        "durable_name": f"queue-{key}",
        "ack_policy": "explicit",
        "ack_wait": ACK_WAIT,
        "max_ack_pending": -1,
    }
    if spelling == "consumer-filters":
        return {**config, "filter_subjects": [f"queue.{key}.*", f"queue.{key}.unused.>"]}
    config["filter_subject"] = f"queue.{key}.*"
    if spelling == "consumer-backoff":
        config.update(backoff=[ACK_WAIT // 4, ACK_WAIT], max_deliver=10**6)
    elif spelling == "consumer-priority-group":
        config.update(priority_groups=["all"], priority_policy="overflow")
    return config


def list_spellings(options: NatsOptions) -> tuple[Spelling, ...]:
    """Return the spellings of all steps, with the default of each step first."""
    batch_conflict = "cannot be repeated under the same `Nats-Msg-Id`" if options.retries else ""
    return (
        Spelling("publish", "Publishes a message, and waits for the reply.", step="publish"),
        Spelling("message-id", "Adds a unique `Nats-Msg-Id`.", step="publish"),
        Spelling("expected-stream", "Adds `Nats-Expected-Stream`.", step="publish"),
        Spelling("rollup", "Adds `Nats-Rollup: sub`, which drops older versions.", step="publish"),
        Spelling("message-ttl", "Adds a `Nats-TTL` of ten years.", "2.11", step="publish"),
        Spelling(
            "atomic-batch",
            "Commits an atomic batch, which begins with an unchecked message.",
            since="2.12",
            conflict=batch_conflict,
            step="publish",
        ),
        Spelling(
            "atomic-batch-eob",
            "Starts an atomic batch, and commits it with an end-of-batch marker.",
            since="2.14",
            conflict=batch_conflict,
            step="publish",
        ),
        Spelling(
            "fast-batch",
            "Ends a fast-ingest batch, which begins with an unchecked message.",
            since="2.14",
            conflict=batch_conflict,
            step="publish",
        ),
        Spelling("append", "Publishes a value without a condition.", step="add"),
        Spelling("create", "Publishes a value if its subject has no message.", step="add"),
        Spelling("purge-subject", "Purges the element's subject.", step="remove"),
        Spelling("purge-to-sequence", "Purges the subject up to its message.", step="remove"),
        Spelling("delete-message", "Deletes the message by its sequence number.", step="remove"),
        Spelling("erase-message", "Deletes the message, and overwrites its bytes.", step="remove"),
        Spelling("leader-get", "Asks the leader for a subject's last message.", step="get"),
        Spelling("direct-get", "Asks any replica, with a direct get.", step="get"),
        Spelling("direct-get-subject", "Appends the subject to that of a direct get.", step="get"),
        Spelling("multi-get", "Sends a direct get with `multi_last`.", "2.11", step="get"),
        Spelling("write-back", "Writes the value again, if it is still the last.", step="confirm"),
        Spelling(
            "expected-other-subject",
            "Publishes to another subject, if the value is still the last.",
            since="2.11",
            step="confirm",
        ),
        Spelling("delete-marker", "Publishes a `DEL` marker.", step="delete"),
        Spelling("purge-marker", "Publishes a `PURGE` marker with a rollup.", step="delete"),
        Spelling("scan-all", "Reads a replica with a consumer in memory.", step="scan"),
        Spelling("scan-filter", "Gives the consumer a filter.", step="scan"),
        Spelling("scan-filters", "Gives the consumer two filters.", "2.10", step="scan"),
        Spelling("scan-from-sequence", "Starts the consumer at a sequence number.", step="scan"),
        Spelling("scan-last-per-subject", "Consumes each subject's last message.", step="scan"),
        Spelling("scan-file-consumer", "Stores the consumer in files.", step="scan"),
        Spelling("consumer", "Gives a queue a durable pull consumer.", step="queue"),
        Spelling("consumer-filters", "Gives that consumer two filters.", "2.10", step="queue"),
        Spelling("consumer-backoff", "Gives that consumer a `backoff`.", step="queue"),
        Spelling("consumer-priority-group", "Gives it a priority group.", "2.11", step="queue"),
        Spelling("pull-no-wait", "Pulls a message if one is available.", step="receive"),
        Spelling("pull-expires", "Waits 50 ms for a message.", step="receive"),
        Spelling("pull-max-bytes", "Pulls with a limit on the size.", step="receive"),
        Spelling("ack", "Sends `+ACK`, and waits for the confirmation.", step="ack"),
        Spelling("ack-after-progress", "Sends `+WPI` before that.", step="ack"),
        Spelling("term", "Sends `+TERM`, which ends the deliveries.", step="ack"),
        Spelling("nak", "Sends `-NAK`.", step="reject"),
        Spelling("nak-with-delay", "Sends `-NAK` with a delay of 20 ms.", step="reject"),
    )
