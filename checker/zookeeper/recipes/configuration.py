"""Check the configuration recipe: reads are atomic, and never go back to an older version.

The configurations of a key are written one at a time, and numbered in that order. A read returns
the number that it found in each part. A history is valid if and only if, for each key:

- C1: All parts of a read belong to one configuration.
- C2: That configuration's write was invoked before the read returned, and did not fail. No part is
  empty, as it is before the first write.
- C3: It is not older than any that the read's session had already read or made ready.
- C4: It is not older than the last one that was ready at the read's zxid.
- C5: It was ready at the read's zxid.

An indeterminate write may or may not have become ready, and its zxid is not constrained.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import (
    as_int,
    call_zxid,
    filter_calls,
    find_regressions,
    group_by,
    group_by_key,
    is_list,
    ok_calls,
    result_list,
    sort_by_completion,
)
from weaklink.checker.base.proof_builder import ProofBuilder
from weaklink.checker.base.violation import (
    Violation,
    format_at_zxid,
    format_process,
    result_with_counts,
)
from weaklink.checker.interface import CheckBudget, CheckResult
from weaklink.checker.proof.codes import FindingCode
from weaklink.checker.proof.findings import Finding
from weaklink.harness.history import formatting
from weaklink.harness.history.formatting import format_zxid
from weaklink.harness.history.history import Call, History

UNWRITTEN_CONFIG = FindingCode.UNWRITTEN_VALUE.rule.reword(
    label="configuration never written",
    headline="a client read a configuration that no client had written (unwritten value)",
)
STALE_CONFIG = FindingCode.NON_MONOTONIC_READ.rule.reword(
    label="older configuration", headline="a client read an outdated configuration (stale read)"
)

MAX_SHOWN_CONFIGS = 3  # Configurations to name for a mixed read.


class ConfigRecipeChecker:
    """Checks rules C1 to C5 for the configuration recipe."""

    name = "config"

    def check(self, history: History, budget: CheckBudget) -> CheckResult:
        """Check that every read returned one complete, ready and up-to-date configuration.

        The verdict is unknown if nothing was read, if values, zxids or sessions are missing, or if
        writes to one key overlapped. The result's `data` counts the writes by outcome, the reads
        and the violations.
        """
        calls = filter_calls(history.calls, "configure", "read")
        violations = [
            violation for key_calls in group_by_key(calls) for violation in _check_key(key_calls)
        ]
        writes = filter_calls(calls, "configure")
        data: dict[str, Any] = {
            "ready": sum(call.is_ok for call in writes),
            "unknown": sum(call.is_indeterminate for call in writes),
            "reads": len(ok_calls(calls, "read")),
        }
        return result_with_counts(history, violations, data, _find_unknown_reason(calls))


def _find_unknown_reason(calls: Sequence[Call]) -> Finding | None:
    """Return the reason why the history cannot be checked, or None."""
    oks = [call for call in calls if call.is_ok]
    reads = filter_calls(oks, "read")
    if not reads:
        return FindingCode.NO_SUCCESSFUL_OPERATIONS.finding(
            "no configuration was read", operation="read"
        )
    if not all(is_list(call.result) for call in reads):
        return FindingCode.MISSING_FIELD.finding(
            "a read does not record the list of configuration parts that it saw", field="value"
        )
    if any(call.position is None for call in oks):
        return FindingCode.MISSING_FIELD.finding("an operation has no zxid", field="position")
    if any(call.last_op.session is UNSET for call in reads):
        return FindingCode.MISSING_FIELD.finding("a read has no session", field="session")
    if not all(map(_has_sequential_writes, group_by_key(calls))):
        return FindingCode.MALFORMED_HISTORY.finding(
            "configurations were not written one at a time in the order of their numbers"
        )
    return None


def _has_sequential_writes(calls: Sequence[Call]) -> bool:
    """Return whether the configurations were written one at a time, in numerical order."""
    writes = filter_calls(calls, "configure")
    return all(
        first.completion is not None
        and first.end_time <= second.invoke.time
        and _config_number(first) < _config_number(second)
        for first, second in pairwise(writes)
    )


def _config_number(call: Call) -> int:
    """Return the number of the configuration that `call` wrote or read.

    A read returns one number per znode. The caller must have checked that those numbers are all
    equal.
    """
    return call.result[0] if call.invoke.f == "read" else as_int(call.invoke.value) or 0


def _format_key(call: Call) -> str:
    """Return " of key 3", or "" in a history without keys."""
    return "" if call.invoke.key is UNSET else f" of key {call.invoke.key}"


def _check_key(calls: Sequence[Call]) -> Iterator[Violation]:
    """Yield violations for reads of one configuration key that are mixed, unwritten or stale.

    Only reads that return a single written configuration are checked for staleness.
    """
    writes = {_config_number(call): call for call in filter_calls(calls, "configure")}
    consistent_reads: list[Call] = []
    for read in filter(result_list, filter_calls(calls, "read")):
        if None in read.result:
            yield _explain_empty_part(read, writes)
        elif violation := next(_find_unwritten_values(read, writes), None):
            yield violation
        elif len(set(read.result)) > 1:
            yield _explain_mixed_read(read, writes)
        else:
            consistent_reads.append(read)
    if _has_sequential_writes(calls):
        yield from _check_session_order(consistent_reads, writes)
        yield from _check_zxid_order(consistent_reads, writes)


def _find_unwritten_values(read: Call, writes: dict[int, Call]) -> Iterator[Violation]:
    """Yield a violation for each configuration number in a read that no write explains (C2).

    The write is missing from `writes`, failed, or began only after the read returned.
    """
    for value in read.result:
        if as_int(value) is None or (call := writes.get(value)) is None:
            proof = ProofBuilder(read)
            proof.notes.append(
                f"No client tried to write configuration {value}. So no read may find that "
                f"number, but {proof.name(read)} did."
            )
            reason = "which no client tried to write"
        elif call.is_failed:
            proof = ProofBuilder(read, call)
            proof.notes.append(
                f"{proof.name(call)} is the write of configuration {value}. It failed, so no read "
                f"may find that number, but {proof.name(read)} did."
            )
            reason = f"which {format_process(call)} had failed to write"
        elif call.invoke.time > read.end_time:
            proof = ProofBuilder(read, call)
            proof.add_real_time(read, call)
            _add_reads_from(proof, call, read)
            reason = f"which {format_process(call)} wrote only later"
        else:
            continue
        message = f"{format_process(read)} read configuration {value}{_format_key(read)}, {reason}"
        yield proof.build(UNWRITTEN_CONFIG, message)


def _add_reads_from(proof: ProofBuilder, write: Call, read: Call) -> None:
    """Add the edge which says that a part of `read` has the configuration of `write`."""
    number = _config_number(write)
    label = (
        f"{proof.name(write)} wrote configuration {number}, and {proof.name(read)} found it in "
        f"part {list(read.result).index(number) + 1}."
    )
    proof.add_edge(write, read, "wr", label)


def _prove_partial_read(read: Call, write: Call, old_value: int | None) -> ProofBuilder:
    """Prove that `read` saw `write` in one part, but `old_value` in another."""
    proof = ProofBuilder(read, write)
    _add_reads_from(proof, write, read)
    found = "nothing" if old_value is None else f"the older configuration {old_value}"
    label = (
        f"{proof.name(write)} replaces all parts, but {proof.name(read)} still found {found} in "
        f"part {list(read.result).index(old_value) + 1}."
    )
    proof.add_edge(read, write, "rw", label)
    return proof


def _explain_empty_part(read: Call, writes: dict[int, Call]) -> Violation:
    """Build the violation for a configuration read that found one of its znodes still unwritten.

    `writes` maps each configuration number to the call that wrote it.
    """
    parts = list(read.result)
    part = parts.index(None) + 1
    message = (
        f"{format_process(read)} read {formatting.format_value(parts)}{_format_key(read)}, "
        f"where part {part} had never been written, so no configuration was ready"
    )
    written = [writes[value] for value in parts if as_int(value) in writes]
    written = [call for call in written if not call.is_failed]
    if written:
        return _prove_partial_read(read, written[0], None).build(
            FindingCode.CONFIG_NOT_READY.rule, message
        )
    proof = ProofBuilder(read)
    proof.notes.append(
        "The writer puts its configuration's number into every part, and only then marks it as "
        "ready. Readers must wait for that mark, so an empty part (null) is never a valid answer, "
        "not even before the first write."
    )
    proof.notes.append(
        f"{proof.name(read)} had to return a number in each of its {len(parts)} parts, or not "
        f"succeed. It succeeded with {parts.count(None)} of them empty."
    )
    return proof.build(FindingCode.CONFIG_NOT_READY.rule, message)


def _explain_mixed_read(read: Call, writes: dict[int, Call]) -> Violation:
    """Build the violation for a read whose znodes belong to different configurations.

    `writes` maps each configuration number to the call that wrote it.
    """
    seen = list(read.result)
    numbers = sorted(set(seen))[-MAX_SHOWN_CONFIGS:]
    newest_write = writes[numbers[-1]]
    newest = numbers[-1]
    parts = " and ".join(f"{seen.count(number)} from configuration {number}" for number in numbers)
    message = (
        f"{format_process(read)} read {seen}{_format_key(read)}: its {len(seen)} parts "
        f"include {parts}, so {format_process(newest_write)} was writing configuration {newest} "
        "during the read, and the reader did not retry"
    )
    return _prove_partial_read(read, newest_write, min(seen)).build(
        FindingCode.CONFIG_MIXED.rule, message
    )


def _check_session_order(
    consistent_reads: Sequence[Call], writes: dict[int, Call]
) -> Iterator[Violation]:
    """Yield reads that are older than a configuration that their session had seen (C3).

    `consistent_reads` are the reads that returned a single written configuration. `writes` maps
    each configuration number to the call that wrote it.
    """
    acked = [call for call in writes.values() if call.is_ok]
    with_session = sort_by_completion(
        call for call in (*consistent_reads, *acked) if call.last_op.session is not UNSET
    )
    for calls in group_by(with_session, lambda call: call.last_op.session).values():
        for earlier, call in find_regressions(calls, _config_number):
            if call.invoke.f == "read" and earlier.end_time <= call.invoke.time:
                proof = ProofBuilder(call, earlier)
                label = (
                    f"{proof.name(earlier)} finished before {proof.name(call)} began, in the same "
                    "session."
                )
                proof.add_edge(earlier, call, "process", label)
                reason = f"its session had already seen configuration {_config_number(earlier)}"
                yield _explain_stale_read(proof, call, earlier, reason)


def _explain_stale_read(proof: ProofBuilder, read: Call, earlier: Call, reason: str) -> Violation:
    """Build the violation for a `read` that returned an outdated configuration.

    `earlier` is a call that had already read or written a newer configuration, and `proof` has the
    edge from it to `read`. `reason` ends the message, and says why `read` had to see the newer
    configuration.
    """
    message = (
        f"{format_process(read)} read configuration {_config_number(read)}"
        f"{_format_key(read)}, though {reason}"
    )
    _add_older_config(proof, read, earlier)
    return proof.build(STALE_CONFIG, message)


def _add_older_config(proof: ProofBuilder, older: Call, newer: Call) -> None:
    """Add the edge which says that the configuration of `older` has the lower number."""
    label = (
        f"Configurations are written in the order of their numbers. {proof.name(older)} has "
        f"{_config_number(older)}, and {proof.name(newer)} has {_config_number(newer)}."
    )
    proof.add_edge(older, newer, "older", label)


def _check_zxid_order(
    consistent_reads: Sequence[Call], writes: dict[int, Call]
) -> Iterator[Violation]:
    """Yield reads of a configuration that was outdated (C4) or not ready (C5) at their zxid.

    `consistent_reads` are the reads that returned a single written configuration. `writes` maps
    each configuration number to the call that wrote it.
    """
    ready = [call for call in writes.values() if call.is_ok and call.position]
    ready.sort(key=call_zxid)
    for read in filter(call_zxid, consistent_reads):
        i = bisect_right(ready, call_zxid(read), key=call_zxid)
        if i and _config_number(new := ready[i - 1]) > _config_number(read):
            at = format_zxid(read.position)
            since = format_zxid(new.position)
            reason = (
                f"the read was at zxid {at} and configuration {_config_number(new)} had been "
                f"ready since zxid {since}"
            )
            proof = ProofBuilder(read, new)
            label = (
                f"{proof.name(new)} made its configuration ready at {proof.cite_position(new)}. "
                f"{proof.name(read)} read the state at {proof.cite_position(read)}, which includes "
                "that."
            )
            proof.add_edge(new, read, "zxid", label)
            yield _explain_stale_read(proof, read, new, reason)
        elif i < len(ready) and _config_number(write := ready[i]) <= _config_number(read):
            message = (
                f"{format_process(read)} read configuration {_config_number(read)}"
                f"{_format_key(read)} {format_at_zxid(read)}, though {format_process(write)} made "
                f"configuration {_config_number(write)} ready only {format_at_zxid(write)}"
            )
            proof = ProofBuilder(read, write)
            proof.add_log_order(read, write)
            if _config_number(write) == _config_number(read):
                _add_reads_from(proof, write, read)
            else:
                _add_older_config(proof, write, read)
            yield proof.build(FindingCode.CONFIG_NOT_READY.rule, message)
