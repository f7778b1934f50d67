"""The equivalent requests for the operations on NATS JetStream."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from weaklink.harness.base.durations import MS, SECOND
from weaklink.systems.databases.declarations import Requirement
from weaklink.systems.databases.nats.api import STREAM_NAME
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.spellings import Spelling, SpellingChooser, Step

PayloadT = TypeVar("PayloadT")
Headers = Mapping[str, str]

ACK_WAIT = 2 * SECOND  # After this time, an unacknowledged message is delivered again.
EXPECTED_SEQUENCE = "Nats-Expected-Last-Subject-Sequence"
DELETION_MARKER = {"KV-Operation": "DEL"}
_NO_RETRIES = Requirement[NatsOptions](
    "cannot be repeated under the same `Nats-Msg-Id`",
    lambda deployment: not deployment.options.retries,
)


class FlaggedSpelling(Spelling[PayloadT], frozen=True, kw_only=True):
    """A spelling that the stream must allow.

    Attributes:
        flag: The field of the stream's configuration that does so.
    """

    flag: str


def list_stream_flags(spellings: SpellingChooser) -> list[str]:
    """Return the fields of the stream's configuration that the enabled spellings need."""
    return [
        spelling.flag
        for step in STEPS
        for spelling in spellings.list_enabled(step)
        if isinstance(spelling, FlaggedSpelling)
    ]


def _filter_queue(prefix: str) -> dict[str, Any]:
    return {"filter_subject": f"{prefix}.*"}


MESSAGE_ID = Spelling[Headers]("message-id", "Adds a unique `Nats-Msg-Id`.", {})
ATOMIC_BATCH = FlaggedSpelling[Headers](
    "atomic-batch",
    "Commits an atomic batch, which begins with an unchecked message.",
    {},
    flag="allow_atomic",
    since="2.12",
    needs=(_NO_RETRIES,),
)
ATOMIC_BATCH_WITH_MARKER = FlaggedSpelling[Headers](
    "atomic-batch-eob",
    "Starts an atomic batch, and commits it with an end-of-batch marker.",
    {},
    flag="allow_atomic",
    since="2.14",
    needs=(_NO_RETRIES,),
)
FAST_BATCH = FlaggedSpelling[Headers](
    "fast-batch",
    "Ends a fast-ingest batch, which begins with an unchecked message.",
    {},
    flag="allow_batched",
    since="2.14",
    needs=(_NO_RETRIES,),
)
# The constant headers of a message.
PUBLISH = Step[Headers](
    "publish",
    Spelling("publish", "Publishes a message, and waits for the reply.", {}),
    MESSAGE_ID,
    Spelling(
        "expected-stream", "Adds `Nats-Expected-Stream`.", {"Nats-Expected-Stream": STREAM_NAME}
    ),
    FlaggedSpelling(
        "rollup",
        "Adds `Nats-Rollup: sub`, which drops older versions.",
        {"Nats-Rollup": "sub"},
        flag="allow_rollup_hdrs",
    ),
    FlaggedSpelling(
        "message-ttl",
        "Adds a `Nats-TTL` of ten years.",
        {"Nats-TTL": "87600h"},
        flag="allow_msg_ttl",
        since="2.11",
    ),
    ATOMIC_BATCH,
    ATOMIC_BATCH_WITH_MARKER,
    FAST_BATCH,
)
ADD = Step[Headers](
    "add",
    Spelling("append", "Publishes a value without a condition.", {}),
    Spelling(
        "create", "Publishes a value if its subject has no message.", {EXPECTED_SEQUENCE: "0"}
    ),
)
# Returns the API and the body of the request, given the message's subject and sequence number.
# Without one, the client purges the subject, and does not look the message up.
REMOVE = Step[Callable[[str, int], tuple[str, dict[str, Any]]] | None](
    "remove",
    Spelling("purge-subject", "Purges the element's subject.", None),
    Spelling(
        "purge-to-sequence",
        "Purges the subject up to its message.",
        lambda subject, sequence: ("STREAM.PURGE", {"filter": subject, "seq": sequence + 1}),
    ),
    Spelling(
        "delete-message",
        "Deletes the message by its sequence number.",
        lambda subject, sequence: ("STREAM.MSG.DELETE", {"seq": sequence, "no_erase": True}),
    ),
    Spelling(
        "erase-message",
        "Deletes the message, and overwrites its bytes.",
        lambda subject, sequence: ("STREAM.MSG.DELETE", {"seq": sequence, "no_erase": False}),
    ),
)
# Returns the end of the subject of a direct get, and its body if it has one. Without this function,
# the client asks the leader.
GET = Step[Callable[[str], tuple[str, dict[str, Any] | None]] | None](
    "get",
    Spelling("leader-get", "Asks the leader for a subject's last message.", None),
    FlaggedSpelling(
        "direct-get",
        "Asks any replica, with a direct get.",
        lambda subject: ("", {"last_by_subj": subject}),
        flag="allow_direct",
    ),
    FlaggedSpelling(
        "direct-get-subject",
        "Appends the subject to that of a direct get.",
        lambda subject: (f".{subject}", None),
        flag="allow_direct",
    ),
    FlaggedSpelling(
        "multi-get",
        "Sends a direct get with `multi_last`.",
        lambda subject: ("", {"multi_last": [subject]}),
        flag="allow_direct",
        since="2.11",
    ),
)
CONFIRM_ON_OTHER_SUBJECT = Spelling(
    "expected-other-subject",
    "Publishes to another subject, if the value is still the last.",
    None,
    since="2.11",
)
CONFIRM = Step(
    "confirm",
    Spelling("write-back", "Writes the value again, if it is still the last.", None),
    CONFIRM_ON_OTHER_SUBJECT,
)
DELETE = Step[Headers](
    "delete",
    Spelling("delete-marker", "Publishes a `DEL` marker.", DELETION_MARKER),
    FlaggedSpelling(
        "purge-marker",
        "Publishes a `PURGE` marker with a rollup.",
        {"KV-Operation": "PURGE", "Nats-Rollup": "sub"},
        flag="allow_rollup_hdrs",
    ),
)
# The arguments of nats-py's `add_consumer`.
SCAN = Step[Mapping[str, Any]](
    "scan",
    Spelling("scan-all", "Reads a replica with a consumer in memory.", {}),
    Spelling("scan-filter", "Gives the consumer a filter.", {"filter_subject": "set.>"}),
    Spelling(
        "scan-filters",
        "Gives the consumer two filters.",
        {"filter_subjects": ["set.*.*", "kv.*"]},
        since="2.10",
    ),
    Spelling(
        "scan-from-sequence",
        "Starts the consumer at a sequence number.",
        {"deliver_policy": "by_start_sequence", "opt_start_seq": 1},
    ),
    Spelling(
        "scan-last-per-subject",
        "Consumes each subject's last message.",
        {"deliver_policy": "last_per_subject", "filter_subject": "set.>"},
    ),
    Spelling("scan-file-consumer", "Stores the consumer in files.", {"mem_storage": False}),
)
# Returns fields of the configuration of a queue's consumer, given the prefix of its subjects.
QUEUE = Step[Callable[[str], dict[str, Any]]](
    "queue",
    Spelling("consumer", "Gives a queue a durable pull consumer.", _filter_queue),
    Spelling(
        "consumer-filters",
        "Gives that consumer two filters.",
        lambda prefix: {"filter_subjects": [f"{prefix}.*", f"{prefix}.unused.>"]},
        since="2.10",
    ),
    Spelling(
        "consumer-backoff",
        "Gives that consumer a `backoff`.",
        lambda prefix: {
            **_filter_queue(prefix),
            "backoff": [ACK_WAIT // 4, ACK_WAIT],
            "max_deliver": 10**6,
        },
    ),
    Spelling(
        "consumer-priority-group",
        "Gives it a priority group.",
        lambda prefix: {
            **_filter_queue(prefix),
            "priority_groups": ["all"],
            "priority_policy": "overflow",
        },
        since="2.11",
    ),
)
# Fields of a pull request.
RECEIVE = Step[Mapping[str, Any]](
    "receive",
    Spelling("pull-no-wait", "Pulls a message if one is available.", {"no_wait": True}),
    Spelling("pull-expires", "Waits 50 ms for a message.", {"expires": 50 * MS}),
    Spelling(
        "pull-max-bytes", "Pulls with a limit on the size.", {"no_wait": True, "max_bytes": 2**21}
    ),
)
# What a client sends to the reply subject of a delivery.
ACK = Step[tuple[bytes, ...]](
    "ack",
    Spelling("ack", "Sends `+ACK`, and waits for the confirmation.", (b"+ACK",)),
    Spelling("ack-after-progress", "Sends `+WPI` before that.", (b"+WPI", b"+ACK")),
    Spelling("term", "Sends `+TERM`, which ends the deliveries.", (b"+TERM",)),
)
REJECT = Step[tuple[bytes, ...]](
    "reject",
    Spelling("nak", "Sends `-NAK`.", (b"-NAK",)),
    Spelling(
        "nak-with-delay",
        "Sends `-NAK` with a delay of 20 ms.",
        (b'-NAK {"delay": %d}' % (20 * MS),),
    ),
)
STEPS: tuple[Step[Any], ...] = (
    PUBLISH,
    ADD,
    REMOVE,
    GET,
    CONFIRM,
    DELETE,
    SCAN,
    QUEUE,
    RECEIVE,
    ACK,
    REJECT,
)
