"""The Kafka workload: clients send messages to logs and poll them, each at a unique offset.

The offsets that sends and polls return define the order of each log. The checker looks for sends
and polls that contradict that order or each other. The anomalies have the names from
`jepsen.tests.kafka`. Some of them are allowed; see `KafkaChecker`.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import MalformedHistoryError, group_by, is_list, ok_calls
from weaklink.checker.base.violation import (
    Violation,
    format_process,
    make_edge,
    name_calls,
    total_suffix,
)
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.properties.per_key_base import (
    MAX_LISTED_ERRORS,
    IndependentChecker,
    KeyResult,
    require_distinct_names,
    serialize_op,
    sort_values,
)
from weaklink.harness.base.durations import SECOND
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.values import format_key_name, value_key

TXN_OPS = ("send", "poll", "txn")
UNCHECKED_OPS = ("crash", "debug-topic-partitions", "commit_offsets", "list_committed_offsets")
_POLL_REQUESTS = (["poll"], ("poll",))
ASSIGN_OPS = ("assign", "subscribe")
# Other producers may write between the messages of a transaction.
ALLOWED_ANOMALIES = frozenset({"int-send-skip"})
# Allowed if consumers subscribe, because a rebalance moves their position.
REBALANCE_ANOMALIES = frozenset({"poll-skip", "nonmonotonic-poll"})
HEADLINES = {  # The first key that is a substring of the anomaly's name applies.
    "G1a": "a message was delivered, though its send had failed",
    "inconsistent-offsets": "one offset of a log had two different messages",
    "duplicate": "a message is in its log twice",
    "lost-write": "an acknowledged message was lost",
    "unseen": "an acknowledged message was never delivered",
    "precommitted-read": "a transaction polled its own message before it was committed",
    "nonmonotonic-poll": "a consumer went back in its log",
    "nonmonotonic-send": "a producer's messages were stored out of order",
    "poll-skip": "a consumer skipped messages",
    "": "transactions on the logs contradict each other",
}
_EDGE_REASONS = {
    "wr": "The next transaction polled a message that this one sent.",
    "rt": "This transaction ended before the next one began.",
}

LogMessage = tuple[str, Hashable]  # A log's key and the message's value.
RecordsByKey = dict[str, list[tuple[int | None, Hashable]]]  # `(offset, value)` pairs, in order.
UnseenMessages = dict[str, list[Hashable]]  # Message values by key.


class KafkaChecker(IndependentChecker):
    """Checks the `kafka` workload.

    `assign` and `subscribe` take a list of keys. `send`, `poll` and `txn` take micro-operations:

    - `["send", key, value]` returns `["send", key, [offset, value]]`.
    - `["poll"]` returns `["poll", {key: [[offset, value], ...]}]`.

    Every anomaly makes the history invalid, except `int-send-skip` and, if any client subscribes,
    `poll-skip` and `nonmonotonic-poll`. The verdict is unknown if acknowledged messages were not
    polled and no client polled to the end of their log, or if a polled message has no known offset.

    Args:
        has_final_read: Whether the history should end with a read of all logs from their beginning:
            a client assigns no logs, assigns all, and polls until it gets nothing. A message that
            was polled before, and that this read lacks, is a `lost-write`. Without such a read, the
            history is not valid, but unknown.
    """

    name = "kafka"
    operations = (*TXN_OPS, *ASSIGN_OPS, *UNCHECKED_OPS)

    def __init__(self, *, has_final_read: bool = False) -> None:
        super().__init__()
        self._has_final_read = has_final_read

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check the sends and polls for lost, duplicated, reordered and aborted messages.

        The result's `data` has the count and the first examples of each type of anomaly, and the
        worst real-time lag: the longest time for which a poll missed a message that was already in
        the log.
        """
        all_txns = [_parse_txn(call, history) for call in calls]
        require_distinct_names(_iter_sent_keys(all_txns))
        logs = KafkaLogIndex([txn for txn in all_txns if txn.call.invoke.f in TXN_OPS])
        finders = (
            _find_aborted_reads,
            _find_inconsistent_offsets,
            _find_duplicates,
            _find_lost_writes,
            _find_precommitted_reads,
            _check_order_within_txns,
        )
        errors = [error for find in finders for error in find(logs)]
        errors += [*_check_order_across_txns(logs, all_txns, history), *_find_cycles(logs)]
        final_read = _find_final_read(all_txns) if self._has_final_read else []
        if final_read:
            errors += _find_vanished_messages(logs, final_read)

        allowed = ALLOWED_ANOMALIES
        if ok_calls(calls, "subscribe"):
            allowed = allowed | REBALANCE_ANOMALIES
        unseen = _find_unseen_messages(logs)
        bad = [error for error in errors if error.type not in allowed]
        if final_read or not self._has_final_read:
            bad += _find_undelivered(logs, unseen, _find_empty_final_polls(all_txns))
        data = _summarize_errors(errors, bad, unseen) | {"info-txn-causes": _info_txn_causes(logs)}
        if history.is_timed:
            data["worst-realtime-lag"] = _worst_realtime_lag(all_txns)
        if bad:
            return KeyResult(
                data, replace(bad[0], message=bad[0].message + total_suffix(len(bad), "errors"))
            )

        no_polls = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
            "nothing was polled", operation="poll"
        )
        unknown_reason = None if logs.first_readers else no_polls
        if unplaced := _find_message_without_offset(logs):
            message = f"{_format_message(*unplaced)} was polled, but no operation has its offset"
            unknown_reason = FindingCode.MISSING_FIELD.finding(message, field="offset")
        if self._has_final_read and not final_read:
            message = "no client polled the logs from beginning to end after the last send"
            unknown_reason = FindingCode.NO_FINAL_READ.finding(message, count=len(logs.writers))
        if count := sum(map(len, unseen.values())):
            message = (
                f"{count:,} acknowledged messages were not polled, and no client polled to the "
                "end of the log"
            )
            unknown_reason = FindingCode.NO_FINAL_READ.finding(message, count=count)
        if unsent := next(
            (polled for polled in logs.first_readers if polled not in logs.writers), None
        ):
            message = (
                f"{_format_message(*unsent)} was polled, but no operation in the history sent it"
            )
            unknown_reason = FindingCode.INCOMPLETE_HISTORY.finding(message, key=unsent[0])
        return KeyResult(data, unknown_reason=unknown_reason)


class KafkaAnomaly(Violation, frozen=True, kw_only=True):
    """An anomaly, with the `detail` fields that Jepsen reports for it."""

    type: str  # Jepsen's name for the anomaly.
    detail: dict[str, Any]


class KafkaTxn(Struct, frozen=True, eq=False):
    """One operation, with the `(offset, value)` records that it sent and polled.

    An unknown offset is None.
    """

    call: Call
    sent: RecordsByKey
    polled: RecordsByKey
    rebalanced_keys: Collection[str] = ()  # Keys assigned or revoked during the operation.

    @property
    def keys(self) -> list[str]:
        """The keys of an `assign` or `subscribe` operation."""
        return list(map(format_key_name, self.call.invoke.value or ()))


def _summarize_errors(
    errors: Sequence[KafkaAnomaly], disallowed: Sequence[KafkaAnomaly], unseen: UnseenMessages
) -> dict[str, Any]:
    """Group Kafka anomalies by type, as the result data that Jepsen would report.

    `disallowed` are those of `errors` that make the history invalid. `unseen` has the acknowledged
    messages that no client polled, by log.
    """
    by_type = group_by(errors, lambda error: error.type)
    data: dict[str, Any] = {
        "error-types": sorted([*by_type, *(["unseen"] if unseen else [])]),
        "bad-error-types": sorted({error.type for error in disallowed}),
    }
    for name, group in sorted(by_type.items()):
        data[name] = {
            "count": len(group),
            "errs": list(map(_serialize_anomaly, group[:MAX_LISTED_ERRORS])),
        }
    if unseen:
        data["unseen"] = {
            "unseen": {key: len(values) for key, values in unseen.items()},
            "messages": {
                key: sort_values(values)[:MAX_LISTED_ERRORS] for key, values in unseen.items()
            },
        }
    return data


def _make_anomaly(
    name: str,
    txns: Sequence[KafkaTxn],
    text: str,
    detail: dict[str, Any],
    argument: str = "",
    edge_kinds: Sequence[str] = (),
) -> KafkaAnomaly:
    """Build an anomaly with Jepsen's `name` and `detail`. The last of `txns` is the culprit.

    If `txns` form a cycle, `edge_kinds` has the kind of the edge that leaves each of them.
    Otherwise `argument` says why they are invalid, with the letters from `_name_txns`.
    """
    *others, culprit = calls = [txn.call for txn in txns]
    edges = [
        make_edge(source, target, kind, _EDGE_REASONS[kind])
        for source, target, kind in zip(calls, [*calls[1:], calls[0]], edge_kinds, strict=False)
    ]
    headline = next(message for part, message in HEADLINES.items() if part in name)
    rule = FindingCode.KAFKA_ANOMALY.rule.reword(label=name, headline=headline)
    return KafkaAnomaly(
        rule,
        text,
        culprit,
        others,
        edges,
        notes=[argument] if argument else [],
        fields={"anomaly": name},
        is_labeled=True,
        type=name,
        detail=detail,
    )


def _name_txns(*txns: KafkaTxn) -> list[str]:
    return name_calls(*(txn.call for txn in txns))


def _describe_records(
    logs: KafkaLogIndex, key: str, records: Sequence[tuple[int, Hashable]]
) -> str:
    """Say which transaction reported each `(offset, value)` of a log. Only these are drawn."""
    txns = [logs.reporters[key][offset][value] for offset, value in records]
    clauses = []
    for name, txn, (offset, value) in zip(_name_txns(*txns), txns, records, strict=True):
        verb = "polled" if (offset, value) in txn.polled.get(key, ()) else "sent"
        clauses.append(f"{name} {verb} message {formatting.format_value(value)} at offset {offset}")
    return ", and ".join(clauses)


def _serialize_anomaly(error: KafkaAnomaly) -> dict[str, Any]:
    return error.detail | {
        "ops": [serialize_op(call.last_op) for call in (*error.related, error.culprit) if call]
    }


def _format_message(key: str, value: Hashable) -> str:
    return f"message {formatting.format_value(value)} of log {key}"


def _info_txn_causes(logs: KafkaLogIndex) -> list[Any]:
    """Return the distinct errors of the indeterminate transactions."""
    infos = (txn.call.last_op for txn in logs.txns if txn.call.is_indeterminate)
    errors = [op.error for op in infos if op.error is not UNSET]
    return list({str(error): error for error in errors}.values())


# Parsing and indexing the history.


def _parse_txn(call: Call, history: History) -> KafkaTxn:
    """Extract the records that a Kafka operation sent and polled.

    Raises:
        MalformedHistoryError: If a micro-operation is neither a valid send nor a valid poll.
    """
    if call.invoke.f not in TXN_OPS:
        return KafkaTxn(call, {}, {})
    op = call.invoke if call.result is None else call.last_op
    if call.is_ok and is_list(op.value) and any(mop in _POLL_REQUESTS for mop in op.value):
        message = (
            "a poll succeeded, but its result was not recorded. An empty result is "
            '["poll", {}]. For a test of Maelstrom, check the directory that also has history.txt'
        )
        raise MalformedHistoryError(message, call.last_op.index)
    if call.is_ok and _count_sends(op.value) < _count_sends(call.invoke.value):
        raise MalformedHistoryError("the completion omits a send of its invocation", op.index)
    sent: RecordsByKey = {}
    polled: RecordsByKey = {}
    for mop in op.value if isinstance(op.value, (list, tuple)) else [None]:
        match mop:
            case ["send", key, [offset, value]]:
                sent.setdefault(format_key_name(key), []).append((offset, value_key(value)))
            case ["send", key, value]:
                sent.setdefault(format_key_name(key), []).append((None, value_key(value)))
            case ["poll", {**batches}]:
                for key, records in batches.items():
                    records = [
                        (offset, value_key(value))
                        for offset, value in _validate_records(records, call)
                    ]
                    polled.setdefault(format_key_name(key), []).extend(records)
            case ["poll"] | ["poll", None]:
                pass
            case _:
                message = (
                    f'expected ["send", key, value] or ["poll"], not {formatting.format_value(mop)}'
                )
                raise MalformedHistoryError(message, op.index)
    rebalances = history.details.get(op.index, {}).get("rebalance-log") or ()
    rebalanced = {format_key_name(key) for event in rebalances for key in event.get("keys") or ()}
    return KafkaTxn(call, sent, polled, rebalanced)


def _count_sends(micro_ops: Any) -> int:
    if not is_list(micro_ops):
        return 0
    return sum(is_list(micro_op, 3) and micro_op[0] == "send" for micro_op in micro_ops)


def _iter_sent_keys(txns: Sequence[KafkaTxn]) -> Iterator[tuple[Any, Call]]:
    for call in (txn.call for txn in txns if txn.sent):
        mops = call.invoke.value if call.result is None else call.result
        yield from ((mop[1], call) for mop in mops if mop[0] == "send")


def _validate_records(records: Any, call: Call) -> Any:
    """Return the `records` that the poll `call` got, if they are `[offset, value]` pairs.

    Raises:
        MalformedHistoryError: If they are not.
    """
    if isinstance(records, (list, tuple)) and all(
        isinstance(pair, (list, tuple)) and len(pair) == 2 and isinstance(pair[0], int | None)
        for pair in records
    ):
        return records
    raise MalformedHistoryError(
        f"a poll must return [offset, value] pairs, not {formatting.format_value(records)}",
        call.last_op.index,
    )


def _list_messages(records: RecordsByKey) -> list[LogMessage]:
    return [(key, value) for key, key_records in records.items() for _, value in key_records]


class KafkaLogIndex:
    """The contents of the logs, as reconstructed from all transactions.

    Every polled record counts, because a poll should be correct even if its transaction aborts. A
    sent record counts only if its transaction must have committed.

    Attributes:
        entries: For each log, the known offsets in order, with the values seen at each.
        indexes: For each log and value, the indexes in `entries` at which the value appears.
    """

    def __init__(self, txns: Sequence[KafkaTxn]) -> None:
        self.txns = txns
        self.writers = {message: txn for txn in txns for message in _list_messages(txn.sent)}
        # The first ok transaction that polled each message.
        self.first_readers: dict[LogMessage, KafkaTxn] = {}
        for txn in txns:
            if txn.call.is_ok:
                for message in _list_messages(txn.polled):
                    self.first_readers.setdefault(message, txn)

        # By log, offset and value: the first transaction that reported the value at that offset.
        self.reporters: dict[str, dict[int, dict[Hashable, KafkaTxn]]] = defaultdict(dict)
        for txn in txns:
            sent = txn.sent if self.is_committed(txn) else {}
            for key, records in (*txn.polled.items(), *sent.items()):
                for offset, value in records:
                    if offset is not None:
                        self.reporters[key].setdefault(offset, {}).setdefault(value, txn)

        self.entries = {
            key: [(offset, list(log[offset])) for offset in sorted(log)]
            for key, log in self.reporters.items()
        }
        self.indexes: dict[str, dict[Hashable, list[int]]] = defaultdict(dict)
        self.position: dict[LogMessage, int] = {}  # The last index where it is the first value.
        for key, log in self.entries.items():
            for index, (_, values) in enumerate(log):
                self.position[key, values[0]] = index
                for value in values:
                    self.indexes[key].setdefault(value, []).append(index)

    def is_committed(self, txn: KafkaTxn) -> bool:
        """Return whether a transaction was acknowledged, or one of its messages was polled."""
        is_seen = txn.call.is_indeterminate and any(
            sent in self.first_readers for sent in _list_messages(txn.sent)
        )
        return txn.call.is_ok or is_seen


# Anomalies. Each function finds one type, or a pair such as skipping forward and moving backward.


def _find_aborted_reads(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly (G1a) for each polled message whose send had failed."""
    for (key, value), reader in logs.first_readers.items():
        writer = logs.writers.get((key, value))
        if writer is not None and writer.call.is_failed:
            text = (
                f"{format_process(reader.call)} polled {_format_message(key, value)}, whose send "
                "had failed"
            )
            send, poll = _name_txns(writer, reader)
            argument = (
                f"{send} was reported as failed, so its {_format_message(key, value)} must never "
                f"be delivered. Each message is sent only once. But {poll} polled it."
            )
            detail = {"key": key, "value": value}
            yield _make_anomaly("G1a", (writer, reader), text, detail, argument)


def _find_inconsistent_offsets(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly for each log offset at which clients saw different messages."""
    for key, log in logs.entries.items():
        for index, (offset, values) in enumerate(log):
            if len(values) > 1:
                text = f"offset {offset} of log {key} has {' and '.join(map(str, values[:2]))}"
                records = [(offset, value) for value in values[:2]]
                txns = _find_reporting_txns(logs, key, records)
                argument = (
                    "An offset is a position in a log, and holds one message forever. But in log "
                    f"{key}, {_describe_records(logs, key, records)}."
                )
                detail = {
                    "key": key,
                    "offset": offset,
                    "index": index,
                    "values": sort_values(values),
                }
                yield _make_anomaly("inconsistent-offsets", txns, text, detail, argument)


def _find_reporting_txns(
    logs: KafkaLogIndex, key: str, records: Iterable[tuple[int, Hashable]]
) -> list[KafkaTxn]:
    """Return a transaction that reported each `(offset, value)` of a log, in invocation order."""
    txns = {logs.reporters[key][offset][value] for offset, value in records}
    return sorted(txns, key=lambda txn: txn.call.invoke.index)


def _find_duplicates(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly for each message that appears at more than one offset of its log."""
    for key, log in logs.entries.items():
        for value, indexes in logs.indexes[key].items():
            if len(indexes) > 1:
                offsets = [log[index][0] for index in indexes]
                text = (
                    f"{_format_message(key, value)} is at offsets "
                    f"{' and '.join(map(str, offsets[:2]))}"
                )
                detail = {"key": key, "value": value, "count": len(offsets), "offsets": offsets}
                records = [(offset, value) for offset in offsets[:2]]
                txns = _find_reporting_txns(logs, key, records)
                argument = (
                    "Each message is sent only once, so it must have one offset (position) in its "
                    f"log. But in log {key}, {_describe_records(logs, key, records)}."
                )
                yield _make_anomaly("duplicate", txns, text, detail, argument)


def _find_lost_writes(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield committed messages that were never polled, although a later message was."""
    for key, polled in group_by(logs.first_readers, lambda message: message[0]).items():
        indexes = logs.indexes[key]
        first_index = {value: indexes[value][0] for _, value in polled if value in indexes}
        if not first_index:
            continue
        last_read = max(first_index, key=first_index.__getitem__)
        reader = logs.first_readers[key, last_read]
        for value, positions in indexes.items():
            writer = logs.writers.get((key, value))
            if (
                positions[-1] <= first_index[last_read]
                and value not in first_index
                and writer
                and logs.is_committed(writer)
            ):
                text = (
                    f"no client polled {_format_message(key, value)}, which "
                    f"{format_process(writer.call)} had sent, "
                )
                text += (
                    f"though {format_process(reader.call)} polled the later message "
                    f"{formatting.format_value(last_read)}"
                )
                detail = {
                    "key": key,
                    "value": value,
                    "index": positions[0],
                    "max-read-index": first_index[last_read],
                }
                send, poll = _name_txns(writer, reader)
                offset = logs.entries[key][positions[0]][0]
                read_offset = logs.entries[key][first_index[last_read]][0]
                argument = (
                    f"{send} sent {_format_message(key, value)}, which got offset {offset}. {poll} "
                    f"polled message {formatting.format_value(last_read)}, at offset "
                    f"{read_offset}. Consumers read a log in order and without gaps, so some poll "
                    f"had to return the message of {send}. No successful poll did."
                )
                yield _make_anomaly("lost-write", (writer, reader), text, detail, argument)


def _find_precommitted_reads(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly wherever a transaction polled a message that it had sent itself."""
    for txn in logs.txns:
        for key, sent in txn.sent.items():
            own = {value for _, value in sent} & {value for _, value in txn.polled.get(key, ())}
            if own:
                value = sort_values(own)[0]
                text = (
                    f"{format_process(txn.call)} polled {_format_message(key, value)} from its "
                    "own transaction, before that transaction had committed"
                )
                argument = (
                    "A poll may return only committed messages, and a transaction commits after "
                    f"its last step. But A both sent and polled {_format_message(key, value)}."
                )
                detail = {"key": key, "value": value}
                yield _make_anomaly("precommitted-read", [txn], text, detail, argument)


def _check_order_within_txns(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield polls and sends that skip messages or move backward within one transaction."""
    for txn in logs.txns:
        for f, by_key in (("poll", txn.polled), ("send", txn.sent)):
            for key, records in by_key.items():
                if f == "poll" and key in txn.rebalanced_keys:
                    continue
                for (_, value), (_, next_value) in pairwise(records):
                    yield from _check_consecutive(logs, f, key, value, next_value, txn)


def _check_consecutive(
    logs: KafkaLogIndex, f: str, key: str, value: Hashable, next_value: Hashable, *txns: KafkaTxn
) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly if a client skipped or reordered messages of the log `key`.

    The client polled or sent (according to `f`) the message `value`, and then `next_value`. These
    should be adjacent in the log, except that a producer may skip offsets between transactions.
    `txns` has the transaction that handled both messages, or the two transactions that handled one
    each.
    """
    position = logs.position.get((key, value))
    next_position = logs.position.get((key, next_value))
    prefix = "int-" if len(txns) == 1 else ""
    if (
        position is None
        or next_position is None
        or next_position == position + 1
        or (next_position > position and f == "send" and not prefix)
    ):
        return

    text = (
        f"{format_process(txns[-1].call)} {'polled' if f == 'poll' else 'sent'} "
        f"{formatting.format_value(next_value)} "
    )
    text += f"of log {key} after {formatting.format_value(value)}"
    detail = {"key": key, "values": [value, next_value], "delta": next_position - position}
    names = _name_txns(*txns)
    verb = "polled" if f == "poll" else "sent"
    facts = (
        f"{names[0]} {verb} {_format_message(key, value)}, which is at offset "
        f"{logs.entries[key][position][0]}. Next, in {names[-1]}, the same client {verb} message "
        f"{formatting.format_value(next_value)}, at offset {logs.entries[key][next_position][0]}."
    )
    if next_position <= position:
        text += (
            ", which comes later in the log"
            if next_position < position
            else ", which is the same message"
        )
        argument = f"{facts} That offset had to be higher: a client's {f}s must move forward."
        yield _make_anomaly(f"{prefix}nonmonotonic-{f}", txns, text, detail, argument)
    else:
        skipped = [
            values[0]
            for _, values in logs.entries[key][
                position + 1 : min(next_position, position + 1 + MAX_LISTED_ERRORS)
            ]
        ]
        text += (
            f", skipping {formatting.format_value(skipped[0])}, which is between them in the log"
        )
        argument = (
            f"{facts} It had to be the next message of the log, but a response shows message "
            f"{formatting.format_value(skipped[0])} between them, at offset "
            f"{logs.entries[key][position + 1][0]}."
        )
        detail["skipped"] = skipped
        yield _make_anomaly(f"{prefix}{f}-skip", txns, text, detail, argument)


def _check_order_across_txns(
    logs: KafkaLogIndex, all_txns: Sequence[KafkaTxn], history: History
) -> Iterator[KafkaAnomaly]:
    """Yield anomalies in message order between successive transactions of a client.

    For each log, a poll must resume where the client's last successful poll ended. A send must get
    a later offset than the client's previous send. When a consumer is reassigned, it keeps its
    position only in the logs of the new assignment.
    """
    last_by_process: dict[Any, dict[tuple[str, str], tuple[Hashable, KafkaTxn]]] = defaultdict(dict)
    for txn in all_txns:
        call = txn.call
        op = txn.call.invoke
        last = last_by_process[op.process]  # The last message and txn for each `(f, key)`.
        if op.f in (*ASSIGN_OPS, "crash") and call.completion is not None and not call.is_failed:
            is_reset = op.f == "crash" or history.details.get(op.index, {}).get(
                "seek-to-beginning?"
            )
            keys = set() if is_reset else set(txn.keys)
            last_by_process[op.process] = {
                (f, key): entry for (f, key), entry in last.items() if key in keys
            }

        for f, by_key in (("poll", txn.polled), ("send", {} if call.is_failed else txn.sent)):
            for key, records in by_key.items():
                if records and (f, key) in last:
                    value, previous = last[f, key]
                    yield from _check_consecutive(logs, f, key, value, records[0][1], previous, txn)
                if records and (call.is_ok or f == "send"):
                    last[f, key] = records[-1][1], txn


def _find_unseen_messages(logs: KafkaLogIndex) -> UnseenMessages:
    """Return the acknowledged messages that no client polled, by key."""
    unseen: UnseenMessages = {}
    for (key, value), txn in logs.writers.items():
        if txn.call.is_ok and (key, value) not in logs.first_readers:
            unseen.setdefault(key, []).append(value)
    return unseen


def _find_message_without_offset(logs: KafkaLogIndex) -> LogMessage | None:
    """Return a polled message whose place in its log is unknown, so that no order can be wrong."""
    for key, value in logs.first_readers:
        if value not in logs.indexes.get(key, ()):
            return key, value
    return None


def _find_final_read(all_txns: Sequence[KafkaTxn]) -> list[KafkaTxn]:
    """Return the polls of the last client that rewound its logs, if it reached their end.

    A later send makes that an ordinary consumer, which may change its logs, and waits for nothing.
    """
    polls: list[KafkaTxn] = []
    reader = None
    for txn in all_txns:
        op = txn.call.invoke
        if not txn.call.is_ok:
            continue
        if op.f == "assign" and not txn.keys:
            reader = op.process
            polls = []
        elif op.f in ("send", "txn"):
            reader = None
            polls = []
        elif op.f == "poll" and op.process == reader:
            polls.append(txn)
    if polls and not any(polls[-1].polled.values()):
        return polls
    return []


def _find_vanished_messages(
    logs: KafkaLogIndex, final_polls: Sequence[KafkaTxn]
) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly for each message that was polled once, but not by the final read."""
    remaining = {message for txn in final_polls for message in _list_messages(txn.polled)}
    last = final_polls[-1]
    for (key, value), reader in logs.first_readers.items():
        if (key, value) not in remaining and reader.call.end_time < last.call.invoke.time:
            text = (
                f"{format_process(reader.call)} polled {_format_message(key, value)}, but it was "
                f"missing when {format_process(last.call)} later read the whole log"
            )
            detail = {"key": key, "value": value}
            poll, final_poll = _name_txns(reader, last)
            argument = (
                f"{poll} polled {_format_message(key, value)}, and messages are never removed. "
                f"{final_poll} ends a series of polls that read all logs from their beginning, so "
                "one of them had to return that message. None did."
            )
            yield _make_anomaly("lost-write", (reader, last), text, detail, argument)


def _find_empty_final_polls(all_txns: Sequence[KafkaTxn]) -> dict[str, KafkaTxn]:
    """Return the last poll of each Kafka log, for logs whose last poll was empty.

    The result is keyed by the log's key. Only polls by consumers that used `assign` are considered.
    An empty poll after `subscribe` proves nothing, because the log may have moved to another
    consumer.
    """
    assigned: dict[Any, list[str]] = {}
    last: dict[str, KafkaTxn] = {}
    for txn in all_txns:
        op = txn.call.invoke
        if op.f in ASSIGN_OPS:
            assigned[op.process] = txn.keys if txn.call.is_ok and op.f == "assign" else []
        elif op.f == "poll" and txn.call.is_ok:
            last |= dict.fromkeys(assigned.get(op.process, ()), txn)
    return {key: txn for key, txn in last.items() if not any(txn.polled.values())}


def _find_undelivered(
    logs: KafkaLogIndex, unseen: UnseenMessages, empty_polls: Mapping[str, KafkaTxn]
) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly for each acknowledged message that is certainly lost.

    `unseen` has the messages that no client polled, and `empty_polls` the last poll of each log if
    it returned nothing. A message is lost if that poll began after the message was acknowledged.
    """
    for key, values in unseen.items():
        for value in values:
            send = logs.writers[key, value]
            poll = empty_polls.get(key)
            if poll and send.call.end_time < poll.call.invoke.time:
                text = (
                    f"no client polled {_format_message(key, value)}, which "
                    f"{format_process(send.call)} had sent; "
                )
                text += f"{format_process(poll.call)} polled the log afterwards and got no messages"
                send_name, poll_name = _name_txns(send, poll)
                argument = (
                    f"{send_name} sent {_format_message(key, value)}, and was acknowledged before "
                    f"{poll_name} began. {poll_name} got nothing, so its client had reached the "
                    "end of the log, and some poll had to have returned that message. No "
                    "successful poll did."
                )
                yield _make_anomaly("unseen", (send, poll), text, {}, argument)


# Dependency cycles: a transaction polled a message that transitively depends on it.


def _find_cycles(logs: KafkaLogIndex) -> Iterator[KafkaAnomaly]:
    """Yield an anomaly (G1c) for each dependency cycle among committed transactions.

    A transaction depends on another if it polled a message that the other sent, or began after the
    other ended.

    To keep the graph small, real time is represented as a chain with one node per completion. A
    transaction has an edge to its completion, and an edge from the last completion before its
    invocation.
    """
    import networkx as nx

    txns = [txn for txn in logs.txns if logs.is_committed(txn)]
    txn_ids = {txn: i for i, txn in enumerate(txns)}
    count = len(txns)
    returned = sorted((txn.call.end_time, i) for i, txn in enumerate(txns) if txn.call.is_ok)
    edges = {(i, count + rank) for rank, (_, i) in enumerate(returned)}
    edges |= set(pairwise(range(count, count + len(returned))))
    for i, txn in enumerate(txns):
        if rank := bisect_left(returned, (txn.call.invoke.time, 0)):
            edges.add((count + rank - 1, i))
        writers = map(logs.writers.get, _list_messages(txn.polled) if txn.call.is_ok else ())
        edges |= {
            (txn_ids[writer], i) for writer in writers if writer in txn_ids and writer is not txn
        }

    graph = nx.DiGraph(sorted(edges))
    for component in nx.strongly_connected_components(graph):
        if len(component) == 1:
            continue
        start = min(component)  # Find a shortest cycle through the first transaction.
        # The tree iterates over its nodes in order of distance.
        tree = nx.bfs_tree(graph.subgraph(component), start)
        path = nx.shortest_path(tree, start, next(node for node in tree if (node, start) in edges))
        ids = [i for i in path if i < count]
        name = "G1c-realtime" if len(ids) < len(path) else "G1c"
        edge_kinds = ["wr" if pair in edges else "rt" for pair in pairwise([*ids, start])]
        cycle = [txns[i] for i in ids]
        names = ", ".join(format_process(txn.call) for txn in cycle)
        text = (
            f"{names} form a cycle: each transaction polled a message that the previous one sent, "
            "or began after the previous one ended"
        )
        detail = {"key": next(iter(cycle[0].sent), "")}
        yield _make_anomaly(name, cycle, text, detail, edge_kinds=edge_kinds)


# Real-time lag: how long a log has had a newer message than a process has polled.


def _worst_realtime_lag(all_txns: Sequence[KafkaTxn]) -> dict[str, Any]:
    """Find the poll that was furthest behind: the one that missed the oldest known message.

    Returns the poll's `time`, `process` and `key`, and the age of that message as `lag`. Times are
    in seconds.
    """
    txns = sorted(
        (txn for txn in all_txns if not txn.call.is_failed), key=lambda txn: txn.call.end_time
    )
    # For each key, every new highest offset and the time when it was first seen.
    high_water: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for txn in txns:
        for key, offset in _highest_offsets(txn).items():
            if not high_water[key] or offset > high_water[key][-1][0]:
                high_water[key].append((offset, txn.call.end_time))

    worst: dict[str, Any] = {"time": 0, "lag": 0}
    progress: dict[Any, dict[str, int]] = defaultdict(dict)
    for txn in txns:
        op = txn.call.invoke
        offsets = progress[txn.call.invoke.process]
        if txn.call.is_ok and op.f in ASSIGN_OPS:
            progress[op.process] = {
                key: offsets.get(key, -1) for key in txn.keys if op.f == "assign"
            }
        elif txn.call.is_ok and op.f in ("poll", "txn"):
            offsets |= {
                key: max(top, offsets.get(key, -1)) for key, top in _highest_offsets(txn).items()
            }
            for key, offset in offsets.items():
                newer = bisect_left(high_water[key], (offset + 1, 0))
                lag = op.time - high_water[key][newer][1] if newer < len(high_water[key]) else 0
                if lag > worst["lag"] * SECOND:
                    time_s = op.time / SECOND
                    worst = {"time": time_s, "process": op.process, "key": key, "lag": lag / SECOND}
    return worst


def _highest_offsets(txn: KafkaTxn) -> dict[str, int]:
    """Return the highest offset that a transaction sent or polled for each key."""
    highest: dict[str, int] = {}
    for key, records in (*txn.sent.items(), *txn.polled.items()):
        known = [offset for offset, _ in records if offset is not None]
        if known:
            highest[key] = max(*known, highest.get(key, -1))
    return highest
