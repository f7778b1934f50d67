"""Workloads that each detect one anomaly: long fork, writes seen out of order, or write skew.

Except in `causal`, the counterexample is a few reads that each see one write and miss another, so
that no order of the writes explains them all. It has a cycle only if the history has those writes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Hashable, Mapping, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.checker.base.op_queries import (
    MalformedHistoryError,
    filter_calls,
    group_by,
    is_list,
    ok_calls,
    sort_by_completion,
)
from weaklink.checker.base.violation import Violation, format_process, make_edge, total_suffix
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.linearizability.encode.operations import FOREVER
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.proof import ProofEdge, name_operations
from weaklink.checker.properties.per_key_base import (
    MAX_LISTED_ERRORS,
    NO_READS,
    IndependentChecker,
    KeyResult,
    read_elements,
    serialize_op,
    sort_values,
)
from weaklink.harness.base.text import pluralize
from weaklink.harness.history import formatting
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import value_key, values_equal


def _name_calls(*calls: Call) -> list[str]:
    """Return the letters of a counterexample's calls, in the order of the arguments."""
    names = name_operations(call.invoke.index for call in calls)
    return [names[call.invoke.index] for call in calls]


def _make_order_edge(
    earlier: Call, later: Call, earlier_name: str, later_name: str
) -> ProofEdge | None:
    """Return the arrow for session or real-time order, or None if the calls have neither."""
    if not earlier.is_ok:
        return None
    if earlier.invoke.process == later.invoke.process and earlier.invoke.index < later.invoke.index:
        label = f"The same client ran {earlier_name} before {later_name}."
        return make_edge(earlier, later, "process", label)
    if earlier.end_time < later.invoke.time:
        return make_edge(
            earlier, later, "rt", f"{earlier_name} finished before {later_name} began."
        )
    return None


# Long fork: two readers see two writes in opposite orders.


class LongForkChecker(IndependentChecker):
    """Checks the `long-fork` workload.

    `write` is `[["w", key, 1]]`, once per key. `read` is `[["r", key, null], ...]` for all keys of
    a group. Two reads of a group form a fork if each sees a key that the other misses. Parallel
    snapshot isolation allows this, but snapshot isolation does not.
    """

    name = "long-fork"
    operations = ("read", "write", "txn")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that no two reads saw two writes in opposite orders (a long fork).

        The result's `data` also counts the reads that saw none of their keys (early) or all of them
        (late).
        """
        writers, groups, ambiguity = _index_txns(calls)
        reads = [(group, read) for group, group_reads in groups.items() for read in group_reads]
        data: dict[str, Any] = {
            "reads-count": len(reads),
            "early-read-count": sum(not read.present_keys for _, read in reads),
            "late-read-count": sum(read.present_keys == group for group, read in reads),
        }
        if ambiguity:
            return KeyResult(data, unknown_reason=FindingCode.AMBIGUOUS_HISTORY.finding(ambiguity))
        if not reads:
            return KeyResult(data, unknown_reason=NO_READS)
        if forks := [fork for group_reads in groups.values() for fork in _find_forks(group_reads)]:
            data["forks"] = [
                [serialize_op(read.call.last_op) for read in fork]
                for fork in forks[:MAX_LISTED_ERRORS]
            ]
            return KeyResult(data, _explain_fork(*forks[0], writers, len(forks)))
        if sum(map(len, groups)) > len(frozenset().union(*groups)):
            message = (
                "some reads cover different but overlapping groups of keys, and the long-fork "
                "check cannot compare such reads"
            )
            return KeyResult(data, unknown_reason=FindingCode.MALFORMED_HISTORY.finding(message))
        return KeyResult(data)


class _GroupRead(Struct, frozen=True):
    """A read of a group of keys, and the keys that had a value."""

    call: Call
    present_keys: frozenset[Hashable]


def _index_txns(
    calls: Sequence[Call],
) -> tuple[dict[Hashable, Call], dict[Any, list[_GroupRead]], str]:
    """Index the writes and reads of the long-fork workload.

    Returns:
        `(writers, reads, ambiguity)`: the call that wrote each key; the successful reads, by the
            set of keys that they read; and a message if a key was written more than once, or else
            "".
    """
    writers: dict[Hashable, Call] = {}
    groups: dict[frozenset[Hashable], list[_GroupRead]] = {}
    values: dict[Hashable, Any] = {}
    ambiguity = ""
    for call in calls:
        mops = _parse_micro_ops(call.last_op if call.is_ok else call.invoke)
        _require_all_keys(call, mops)
        if [f for f, _, _ in mops] == ["w"]:
            key = value_key(mops[0][1])
            if not call.is_failed and writers.setdefault(key, call) is not call:
                ambiguity = f"key {formatting.format_value(key)} was written more than once"
        elif any(f != "r" for f, _, _ in mops):
            raise MalformedHistoryError(
                "a transaction must either read a group of keys or write one key", call.invoke.index
            )
        elif call.is_ok:
            observed = {value_key(key): value for _, key, value in mops if value is not None}
            for key, value in observed.items():
                if not values_equal(values.setdefault(key, value), value):
                    ambiguity = f"key {formatting.format_value(key)} had more than one value"
            group = frozenset(value_key(key) for _, key, _ in mops)
            groups.setdefault(group, []).append(_GroupRead(call, frozenset(observed)))
    return writers, groups, ambiguity


def _parse_micro_ops(op: Op) -> Sequence[Sequence[Any]]:
    """Return a transaction's `[f, key, value]` triples, or raise MalformedHistoryError."""
    mops = op.value
    seq_types = (list, tuple)
    is_valid = isinstance(mops, seq_types) and all(
        isinstance(p, seq_types) and len(p) == 3 for p in mops
    )
    if not is_valid:
        raise MalformedHistoryError(
            f'expected [["r", key, value], ...], not {formatting.format_value(mops)}', op.index
        )
    return mops  # type: ignore[no-any-return]


def _require_all_keys(call: Call, micro_ops: Sequence[Sequence[Any]]) -> None:
    """Raise MalformedHistoryError if `micro_ops` omit a key that the call's invocation has."""
    if not is_list(call.invoke.value):
        return
    answered = {value_key(key) for _, key, _ in micro_ops}
    for _, key, _ in _parse_micro_ops(call.invoke):
        if value_key(key) not in answered:
            message = f"the completion omits the key {formatting.format_value(key)}"
            raise MalformedHistoryError(message, call.last_op.index)


def _find_forks(reads: Sequence[_GroupRead]) -> list[tuple[_GroupRead, _GroupRead]]:
    """Return pairs of reads in which each saw a key that the other missed.

    It suffices to compare neighbors after sorting by the number of keys seen: if each read is a
    subset of the next, all reads are totally ordered.
    """
    distinct = {read.present_keys: read for read in reversed(reads)}
    ordered = sorted(distinct.values(), key=lambda read: len(read.present_keys))
    return [
        (smaller, larger)
        for smaller, larger in pairwise(ordered)
        if not smaller.present_keys <= larger.present_keys
    ]


def _explain_fork(
    first: _GroupRead, second: _GroupRead, writers: Mapping[Hashable, Call], count: int
) -> Violation:
    """Build the violation for two reads that each saw a write that the other missed.

    `writers` has the call that wrote each key, and `count` is the total number of such pairs.
    """
    key_a = sort_values(first.present_keys - second.present_keys)[0]
    key_b = sort_values(second.present_keys - first.present_keys)[0]
    label_a = formatting.format_value(key_a)
    label_b = formatting.format_value(key_b)
    message = (
        f"{format_process(first.call)} saw the write of key {label_a} and not that of key "
        f"{label_b}, "
    )
    message += f"but {format_process(second.call)} saw the opposite"
    message += total_suffix(count, "forks")
    rule = FindingCode.LONG_FORK.rule
    if key_a not in writers or key_b not in writers:
        first_name, second_name = _name_calls(first.call, second.call)
        note = (
            "Keys are never deleted, so the later read had to find every key that the earlier one "
            f"found. But only {first_name} found key {label_a}, and only {second_name} found key "
            f"{label_b}."
        )
        return Violation(rule, message, second.call, (first.call,), notes=[note])

    write_a = writers[key_a]
    write_b = writers[key_b]
    names = _name_calls(write_a, first.call, write_b, second.call)
    write_a_name, first_name, write_b_name, second_name = names
    edges = (
        make_edge(
            write_a,
            first.call,
            "wr",
            f"{first_name} found key {label_a}, which {write_a_name} wrote.",
        ),
        make_edge(
            first.call,
            write_b,
            "rw",
            f"{first_name} did not find key {label_b}, so it came before {write_b_name} wrote it.",
        ),
        make_edge(
            write_b,
            second.call,
            "wr",
            f"{second_name} found key {label_b}, which {write_b_name} wrote.",
        ),
        make_edge(
            second.call,
            write_a,
            "rw",
            f"{second_name} did not find key {label_a}, so it came before {write_a_name} wrote it.",
        ),
    )
    notes = ["Each key starts without a value, is written only once, and is never deleted."]
    return Violation(rule, message, second.call, (write_a, first.call, write_b), edges, notes=notes)


# Causal reverse: a read sees a write, but misses one that completed before that write began.


class CausalReverseChecker(IndependentChecker):
    """Checks the `causal-reverse` workload.

    `write` inserts a unique value, and `read` returns all values. A read is invalid if it sees one
    write but misses another that was acknowledged before the first was invoked. Strict
    serializability forbids this.
    """

    name = "causal-reverse"
    operations = ("write", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that a read that sees a write also sees all writes acknowledged before it began.

        The result's `data["errors"]` lists the invalid reads and their missing values.
        """
        writes: dict[Hashable, Call] = {}
        for call in filter_calls(calls, "write"):
            writes.setdefault(value_key(call.invoke.value), call)
        invoke_order = {value: i for i, value in enumerate(writes)}
        ack_times = dict.fromkeys(writes, FOREVER)
        effective = dict(writes)  # A write may have failed, and then been retried.
        for write in reversed(sort_by_completion(ok_calls(calls, "write"))):
            ack_times[value_key(write.invoke.value)] = write.end_time
            effective[value_key(write.invoke.value)] = write
        ack_order = sorted(writes, key=ack_times.__getitem__)
        times = [ack_times[value] for value in ack_order]

        reads = sort_by_completion(ok_calls(calls, "read"))
        errors: list[dict[str, Any]] = []
        count = 0
        violation = None
        for read in reads:
            seen = writes.keys() & set(read_elements(read))
            if not seen:
                continue
            latest = max(seen, key=invoke_order.__getitem__)
            since = writes[latest].invoke.time
            expected = bisect_left(times, since)  # Writes acknowledged before `latest` began.
            if expected == sum(map(since.__gt__, map(ack_times.__getitem__, seen))):
                continue
            count += 1
            if len(errors) < MAX_LISTED_ERRORS:
                missing = [value for value in ack_order[:expected] if value not in seen]
                row = {
                    name: field
                    for name, field in serialize_op(read.last_op).items()
                    if name != "value"
                }
                errors.append(row | {"missing": sort_values(missing), "expected-count": expected})
                violation = violation or _explain_missing_write(
                    read, effective[latest], effective[missing[0]]
                )
        data = {"errors": errors, "error-count": count}
        return KeyResult(data, violation, None if reads else NO_READS)


class CommentsChecker(CausalReverseChecker):
    """Checks the `comments` workload, which has the same invariant as `causal-reverse`."""

    name = "comments"


def _explain_missing_write(read: Call, latest: Call, write: Call) -> Violation:
    """Build the violation for a read that saw the write `latest` but not the earlier `write`."""
    new = formatting.format_value(latest.invoke.value)
    old = formatting.format_value(write.invoke.value)
    message = (
        f"{format_process(read)} read {new} without {old}, which had been written before the "
        f"write of {new} began"
    )
    write_name, latest_name, read_name = _name_calls(write, latest, read)
    size = pluralize(len(read_elements(read)), "value")
    edges = (
        make_edge(write, latest, "rt", f"{write_name} finished before {latest_name} began."),
        make_edge(latest, read, "wr", f"{read_name} returned {new}, which {latest_name} wrote."),
        make_edge(
            read,
            write,
            "rw",
            f"{read_name} returned {size}, and {old} is not among them. Values are never removed, "
            f"so {read_name} came before {write_name} wrote it.",
        ),
    )
    headline = f"a read saw the write of {new}, but not the earlier write of {old} (causal reverse)"
    return Violation(
        FindingCode.EARLIER_WRITE_MISSING.rule.reword(headline=headline),
        message,
        read,
        (write, latest),
        edges,
    )


# Sequential: the writes of one process become visible in program order.


class SequentialChecker(IndependentChecker):
    """Checks the `sequential` workload.

    A process inserts the parts of a key in order. `read` fetches them one by one in reverse order,
    and returns `[key, [part, ...]]` with null for each absent part. A null after a part is invalid:
    the earlier insert was read later, but is missing. The inserts (`write`, `add` or `insert`) are
    not checked.
    """

    name = "sequential"
    operations = ("write", "add", "insert", "read")

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that no read found a client's later insert but missed its earlier one.

        Each key consists of several parts, which are inserted in order. The result's `data` counts
        the reads that found all, some or none of the parts.
        """
        rows = [(call, *_split_key_value(call.last_op)) for call in ok_calls(calls, "read")]
        for call, _, parts in rows:
            if not isinstance(parts, (list, type(None))):
                raise MalformedHistoryError(
                    f"a read must return [key, [part, ...]], not {parts!r}", call.last_op.index
                )
        rows = [(call, key, parts or []) for call, key, parts in rows]
        _require_all_parts(rows)
        bad = [(call, key, parts) for call, key, parts in rows if _has_trailing_null(parts)]
        data: dict[str, Any] = {
            "all-count": sum(bool(parts) and None not in parts for _, _, parts in rows),
            "some-count": sum(None in parts for _, _, parts in rows),
            "none-count": sum(all(part is None for part in parts) for _, _, parts in rows),
            "bad-count": len(bad),
            "bad": [[key, parts] for _, key, parts in bad[:MAX_LISTED_ERRORS]],
        }
        if bad:
            return KeyResult(data, _explain_missing_part(*bad[0], calls))
        return KeyResult(data, unknown_reason=None if rows else NO_READS)


def _split_key_value(op: Op) -> tuple[Any, Any]:
    """Return `(key, value)`, from either the op's `key` field or a `[key, value]` value."""
    if op.key is not UNSET:
        return op.key, op.value
    if not isinstance(op.value, list) or len(op.value) != 2:
        raise MalformedHistoryError(
            f"expected [key, value], not {formatting.format_value(op.value)}", op.index
        )
    return op.value[0], op.value[1]


def _require_all_parts(rows: Sequence[tuple[Call, Any, Sequence[Any]]]) -> None:
    """Raise MalformedHistoryError if a read lists some parts of its key, but fewer than another."""
    for key_rows in group_by(rows, lambda row: value_key(row[1])).values():
        count = max(len(parts) for _, _, parts in key_rows)
        for call, _, parts in key_rows:
            if 0 < len(parts) < count:
                message = f"a read must list all {count} parts, with null for each absent one"
                raise MalformedHistoryError(message, call.last_op.index)


def _has_trailing_null(parts: Sequence[Any]) -> bool:
    """Return whether a None appears anywhere after a value that is not None."""
    first = next((i for i, part in enumerate(parts) if part is not None), len(parts))
    return None in parts[first:]


def _explain_missing_part(
    read: Call, key: Any, parts: Sequence[Any], calls: Sequence[Call]
) -> Violation:
    """Build the violation for a read that saw a later insert but not an earlier one.

    In this workload, a client inserts the parts of `key` in order. `parts` has the value that
    `read` found for each part, latest part first, with None for a missing part.

    `calls` is searched for the inserts. There may be one operation for all parts, or one for each
    part.
    """
    missing = max(i for i, part in enumerate(parts) if part is None)
    present = max(i for i, part in enumerate(parts[:missing]) if part is not None)
    later = formatting.format_value(parts[present])
    message = (
        f"{format_process(read)} found part {later} of key {formatting.format_value(key)}, but "
        "then did not find a part that had been inserted earlier"
    )
    rule = FindingCode.EARLIER_WRITE_MISSING.rule.reword(
        label="earlier part missing",
        headline=(
            "a read saw a client's later insert, but not its earlier one "
            "(violation of sequential consistency)"
        ),
    )

    note = (
        "One client inserts the parts in order, and A reads them in reverse order. Once A had "
        f"found {later}, it had to find all earlier parts too. But a null follows in its result."
    )
    without_cycle = Violation(rule, message, read, notes=[note])

    writes = [call for call in calls if call.invoke.f != "read" and _has_key(call.invoke, key)]
    if len(writes) == len(parts):
        writes = [writes[-1 - missing], writes[-1 - present]]
    elif len(writes) != 1:
        return without_cycle
    old = writes[0]
    new = writes[-1]
    old_name, new_name, read_name = _name_calls(old, new, read)
    edges = [
        make_edge(new, read, "wr", f"{read_name} found part {later}, which {new_name} inserted."),
        make_edge(
            read,
            old,
            "rw",
            f"{read_name} then did not find an earlier part, which {old_name} had inserted first.",
        ),
    ]
    if old is not new:
        order = _make_order_edge(old, new, old_name, new_name)
        if order is None:
            return without_cycle
        edges.append(order)
    return Violation(rule, message, read, writes, edges)


def _has_key(op: Op, key: Any) -> bool:
    """Return whether `key` is an op's `key` field, its value, or the first item of its value."""
    first_item = op.value[:1] if isinstance(op.value, list) else []
    return value_key(key) in map(value_key, [op.key, op.value, *first_item])


# Causal: one process at a time reads and writes a register, and must see its own writes.


class CausalChecker(IndependentChecker):
    """Checks the `causal` workload.

    Each key gets the sequence `read-init`, `write` 1, `read`, `write` 2, `read`. Each completion
    has a `position`, and a `link` to the position of the previous one. A read must return the last
    value written, or 0 or null before the first write. A link must be "init" or the previous
    position. An indeterminate write may take effect at any time.

    A history with neither a `read-init` nor a link is not from this workload, and gets no verdict.
    Nothing says that each of its operations depends on the previous one.
    """

    name = "causal"
    operations = ("read-init", "read", "write")

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check causal order on each key. The verdict is unknown if no operation succeeded."""
        if not any(call.is_ok for call in history.calls):
            return CheckResult.unknown(
                FindingCode.NO_SUCCESSFUL_OPERATIONS.finding("no operation succeeded")
            )
        if not any(
            op.f == "read-init" or _get_link(op, history) is not UNSET for op in history.ops
        ):
            message = "no operation is a `read-init`, or records a link to its predecessor"
            return CheckResult.unknown(FindingCode.MISSING_FIELD.finding(message, field="link"))
        return super().check(history, budget)

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that the operations on one key took effect in their causal order.

        Each operation records the position of the operation that it follows. That position must
        belong to the previous successful operation. Each read must also return the last written
        value.

        The result's `data["error"]` describes the first violation.
        """
        value: Any = 0
        pending: list[Any] = []
        last: Call | None = None
        sources: list[Call] = []  # For each value so far, the write, or the first read of it.
        has_links = False
        for call in calls:
            op = call.completion
            if call.invoke.f == "write" and call.is_indeterminate:
                pending.append(value_key(call.invoke.value))
            if op is None or not call.is_ok:
                continue
            link = _get_link(op, history)
            has_links |= link is not UNSET
            last_position = (
                None if last is None or last.last_op.position is UNSET else last.last_op.position
            )
            if link not in (UNSET, "init") and not values_equal(link, last_position):
                error = (
                    f"names position {formatting.format_value(link)} as its predecessor, but the "
                    f"previous operation had position {formatting.format_value(last_position)}"
                )
                violation = _explain_wrong_link(call, link, last, last_position, error)
                return KeyResult({"error": violation.message}, violation)

            if op.f == "write":
                value = call.invoke.value if op.value is None else op.value
                sources.append(call)
            elif not values_equal(0 if op.value is None else op.value, value):
                if value_key(op.value) not in pending:
                    error = (
                        f"returned {formatting.format_value(op.value)}, not "
                        f"{formatting.format_value(value)}"
                    )
                    violation = _explain_wrong_value(call, sources, error)
                    return KeyResult({"error": violation.message}, violation)
                value = op.value
                sources.append(call)
                pending.remove(value_key(value))
            last = call

        no_links = FindingCode.MISSING_FIELD.finding(
            "no operation records a link to its predecessor", field="link"
        )
        return KeyResult({}, unknown_reason=no_links if last and not has_links else None)


def _get_link(op: Op, history: History) -> Any:
    """Return an operation's link, or UNSET. Weaklink's clients record it in `observed`."""
    return history.details.get(op.index, {}).get("link", op.observed)


def _make_causal_violation(call: Call, code: FindingCode, name: str, error: str) -> Violation:
    """Build the violation of the rule `name`. `error` says what the call did wrong."""
    message = f"{format_process(call)}'s {call.invoke.f} {error}"
    headline = f"a {call.invoke.f} {error} (violation of causal order)"
    return Violation(code.rule.reword(label=name, headline=headline), message, call)


def _explain_wrong_link(
    call: Call, link: Any, previous: Call | None, position: Any, error: str
) -> Violation:
    """Build the violation for a call whose `link` is not the `position` of the previous call."""
    violation = _make_causal_violation(call, FindingCode.CAUSAL_WRONG_LINK, "wrong link", error)
    link_text = f"position {formatting.format_value(link)}"
    labels = [(call.invoke.index, f"links to {link_text}")]
    note = "Each operation reports its position, and links to that of the last successful one."
    if previous is None:
        note += f" A is the first to succeed on this key, but it links to {link_text}."
        return replace(violation, notes=[note], position_labels=labels)
    previous_name, name = _name_calls(previous, call)
    position_text = f"position {formatting.format_value(position)}"
    if position is None:
        position_text = "no position"
    labels.insert(0, (previous.invoke.index, position_text))
    note += (
        f" For {name} that is {previous_name}, which reported {position_text}. But {name} links to "
        f"{link_text}."
    )
    return replace(violation, related=[previous], notes=[note], position_labels=labels)


def _explain_wrong_value(read: Call, sources: Sequence[Call], error: str) -> Violation:
    """Build the violation for a read that did not return the value of the last of `sources`.

    It has a cycle if that is a write, and the read returned the initial value or an earlier write.
    """
    violation = _make_causal_violation(read, FindingCode.CAUSAL_WRONG_VALUE, "wrong value", error)
    name, *source_names = _name_calls(read, *sources[-1:])
    expected = f"the value of {source_names[0]}" if sources else "the initial value"
    note = (
        "The operations on this key run one after another, and no acknowledged write replaced "
        f"{expected} before {name}. So {name} had to return that value, or that of a write "
        f"without an answer. But it {error}."
    )
    without_cycle = replace(violation, related=sources[-1:], notes=[note])
    if not sources or sources[-1].invoke.f != "write":
        return without_cycle
    write = sources[-1]
    older = [
        call
        for call in filter_calls(sources[:-1], "write")
        if values_equal(call.invoke.value, read.result)
    ][-1:]
    write_name, read_name, *older_names = _name_calls(write, read, *older)
    if older and _make_order_edge(older[0], write, older_names[0], write_name):
        origin = f"the value of {older_names[0]}, which ran before {write_name}"
    elif not older and (read.result is None or values_equal(read.result, 0)):
        origin = "the initial value"
    else:
        return without_cycle
    order = _make_order_edge(write, read, write_name, read_name)
    if order is None:
        return without_cycle
    label = f"{read_name} still returned {origin}. So {read_name} came before {write_name}."
    edges = (order, make_edge(read, write, "rw", label, older))
    return replace(violation, related=[*older, write], edges=edges)


# Adya's G2: two transactions each miss the other's insert in a predicate read.


class WriteSkewChecker(IndependentChecker):
    """Checks the `adya` workload.

    `insert` takes `[key, [a, b]]`, where one of `a` and `b` is null. It inserts into one of two
    tables if a query finds the key in neither. Two successful inserts for one key are a G2 anomaly,
    which serializability forbids.
    """

    name = "adya"
    operations = ("insert",)

    def check_key(self, calls: Sequence[Call], history: History) -> KeyResult:
        """Check that at most one of the conditional inserts for each key succeeded.

        The result's `data` counts the keys with one successful insert, and those with more.
        """
        by_key = group_by(calls, lambda call: value_key(_split_key_value(call.invoke)[0]))
        inserts = {key: ok_calls(key_calls, "insert") for key, key_calls in by_key.items()}
        illegal = {key: oks for key, oks in inserts.items() if len(oks) > 1}
        legal = sum(len(oks) == 1 for oks in inserts.values())
        data: dict[str, Any] = {
            "key-count": len(inserts),
            "legal-count": legal,
            "illegal-count": len(illegal),
            "illegal": {str(key): len(oks) for key, oks in illegal.items()},
        }
        if not illegal:
            no_inserts = FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
                "no insert succeeded", operation="insert"
            )
            return KeyResult(data, unknown_reason=None if legal else no_inserts)

        key, (first, second, *_) = next(iter(illegal.items()))
        message = (
            f"{format_process(first)} and {format_process(second)} both inserted a row of key "
            f"{formatting.format_value(key)}, "
        )
        message += "although each inserts only if the key has no row"
        message += total_suffix(len(illegal), "such keys")
        first_name, second_name = _name_calls(first, second)
        label = (
            "{0} inserted a row, so it had found none. It therefore came before the insert of {1}."
        )
        edges = (
            make_edge(first, second, "rw", label.format(first_name, second_name)),
            make_edge(second, first, "rw", label.format(second_name, first_name)),
        )
        headline = (
            "two transactions both inserted a row, though only one insert is allowed (write skew)"
        )
        return KeyResult(
            data,
            Violation(
                FindingCode.WRITE_SKEW.rule.reword(headline=headline),
                message,
                second,
                (first,),
                edges,
            ),
        )
