"""Find the response that leaves many outcomes unknown, and the line that would declare it."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence

from weaklink.harness.analysis.ledger import LedgerEntry, get_ledger
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.clients.read_ops import is_read
from weaklink.harness.clients.served import (
    CONDITIONAL_OPERATIONS,
    ERROR_REPLY,
    TOO_MANY_REDIRECTS,
    Outcome,
)
from weaklink.harness.history.history import Call, History
from weaklink.harness.history.op import INFO
from weaklink.harness.history.values import value_key

MIN_COUNT = 20  # Fewer unknown outcomes hardly weaken a check.
# Faults cause some in any system. A follower's refusal, which needs no fault, counts without this.
MIN_SHARE = 0.1
MAX_PHRASE_WORDS = 5  # Enough to tell a response from others.
_STATUS_PREFIX = "status-"
_REDIRECTS = ("status-301", "status-302", "status-307", "status-308")
_CAS_MISMATCHES = ("status-409", "status-412")  # The note `mismatch-not-declared` covers these.
# These say that the server gave up waiting, so the request may still take effect.
_TIMEOUTS = ("status-504", "status-DEADLINE_EXCEEDED")
# Words without digits, which may name a node or a term. The keys of a JSON object do not count.
_PHRASE = re.compile(rf'\b[A-Za-z_]+(?:[ -][A-Za-z_]+){{0,{MAX_PHRASE_WORDS - 1}}}\b(?!":)')


def warn_undeclared_response(history: History) -> Iterator[RunNote]:
    """Yield a note about the commonest response of unknown outcome, if many updates got it."""
    ledger = get_ledger(history)
    updates = [request for request in ledger.requests if not is_read(request.call.invoke)]
    by_response = defaultdict[tuple[str, str], list[LedgerEntry]](list)
    for request in updates:
        if response := _identify_response(request):
            by_response[response].append(request)
    if not by_response:
        return
    (code, phrase), requests = max(by_response.items(), key=lambda item: len(item[1]))
    is_refusal = any(map(ledger.is_refusal, requests))
    if len(requests) < MIN_COUNT or not (is_refusal or len(requests) >= MIN_SHARE * len(updates)):
        return
    if _has_visible_effect(history, requests):  # No line could declare that.
        return

    status = code.removeprefix(_STATUS_PREFIX) if code != ERROR_REPLY else ""
    tests = [f"status: {status}"] if status else []
    answer = f"status {status}" if status else "an error"
    if phrase:
        tests.append(f'contains: "{phrase}"')
        answer += f' with "{phrase}"'
    condition = f"{{{', '.join(tests)}}}"
    if code in _REDIRECTS:
        advice = "If it leads to the leader, add `follow_redirects: true`"
    elif not is_refusal and _are_mismatches(requests):
        advice = f"If it means that the data did not allow them, add `mismatch_if: {condition}`"
    else:
        advice = (
            "If you are sure that such an update never takes effect, not even later or on another "
            f"node, add `fail_if: {condition}`"
        )
    message = (
        f"{len(requests):,} of {len(updates):,} updates got {answer}, so their outcomes are "
        f"unknown. {advice} under `client`"
    )
    yield RunNote(NoteCode.OUTCOME_NOT_DECLARED, message)


def _has_visible_effect(history: History, requests: Sequence[LedgerEntry]) -> bool:
    """Return whether a read returned a value that only one of these updates has sent."""

    def identify(call: Call, value: object) -> Hashable:
        return value_key(call.invoke.key), value_key(value)

    suspects = {request.call.invoke.index for request in requests}
    values = {identify(request.call, request.call.invoke.value) for request in requests}
    seen = set()
    for call in history.calls:
        if call.is_ok and is_read(call.invoke):
            seen.add(identify(call, call.result))
        elif call.invoke.index not in suspects and not call.is_failed:
            values.discard(identify(call, call.invoke.value))
    return not values.isdisjoint(seen)


def _identify_response(request: LedgerEntry) -> tuple[str, str] | None:
    """Return the code and a phrase of a response that a plan could declare, or else None."""
    completion = request.call.last_op
    code = str(completion.code)
    if completion.type != INFO or (completion.f == "cas" and code in _CAS_MISMATCHES):
        return None
    if code in _TIMEOUTS:
        return None
    if code in _REDIRECTS:
        return None if TOO_MANY_REDIRECTS in completion.error else (code, "")
    match completion.error:
        case [_, str(text)]:
            phrase = find_phrase(text)
        case _:
            phrase = ""
    is_error_status = re.fullmatch(rf"{_STATUS_PREFIX}([45]\d\d|[A-Z_]+)", code)  # Or gRPC's.
    return (code, phrase) if is_error_status or (code == ERROR_REPLY and phrase) else None


def find_phrase(text: str) -> str:
    """Return the longest series of words in a response that is likely to be the same in others.

    >>> find_phrase('{"error_message": "not leader", "leader": "n2"}'), find_phrase("503")
    ('not leader', '')
    """
    return max(_PHRASE.findall(text), key=len, default="")


def _are_mismatches(requests: Sequence[LedgerEntry]) -> bool:
    return all(
        request.outcome is Outcome.REJECTED and request.operation in CONDITIONAL_OPERATIONS
        for request in requests
    )
