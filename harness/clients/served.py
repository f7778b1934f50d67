"""Classify the outcome of one request, for the ledger and for code that acts during a run.

The clients of custom operations say in `Op.served` whether it was served. Built-in operations have
fixed names and error codes, whose meaning this module defines. The codes also classify the custom
operations in histories that were saved without `Op.served`.
"""

from __future__ import annotations

import re
from enum import Enum, auto

from msgspec import UNSET

from weaklink.harness.clients.grpc_status import to_http_error_code
from weaklink.harness.history.op import CLIENT_DIED, FAIL, INVOKE, OK, Op

PLAIN_READ_OPS = ("read", "get", "exists", "getData", "getChildren")
READ_ONLY_TXN = "read-only txn"
WRITING_TXN = "writing txn"
ERROR_REPLY = "error-reply"  # The error code of an error whose effect nothing states.
TOO_MANY_REDIRECTS = "too many redirects"  # The message of a request that followed them in vain.
CONDITIONAL_OPERATIONS = frozenset(("cas", "acquire", "release", "transfer"))
EMPTY = "empty"  # The error code of a request that found nothing in a queue.
# A healthy system never rejects these indefinitely, unlike a compare-and-set or a dequeue.
_UNCONDITIONAL_OPS = frozenset(
    {*PLAIN_READ_OPS, "elements", "write", "put", "set", "add", "append", "insert", "increment",
     "enqueue", "push", "send", "remove"}
)  # fmt: skip
_BLOCKING_OPS = frozenset(
    {
        "acquire",
        "lock",
        "take",
        "dequeue",
        "pop",
        "poll",
        "receive",
        "reserve",
        "lead",
        "enter",
        "leave",
    }
)
# A client that finds another value, or an empty queue, says so with one of `_DATA_ERRORS`.
_OBSERVING_OPS = frozenset({"cas", "dequeue", "receive"})
_DATA_ERRORS = frozenset(
    {"precondition-failed", "bad-version", "empty", "present", "absent", "no-node", "node-exists",
     "not-empty", "no-children-for-ephemerals", "too-large"}
)  # fmt: skip
_OUTAGE_ERRORS = frozenset(
    {"connection-lost", "unavailable", "not-leader", "malformed-response", "failed",
     "commit-error", "invalid-statement", "error-reply", "status-407", "status-408", "status-421",
     "status-429"}
)  # fmt: skip
# The client got no usable answer from the node.
_NO_ANSWER_ERRORS = frozenset(
    {"timeout", "connection-lost", "commit-error", "unavailable", "malformed-response"}
)
# Messages with which Redis and SQL servers reject a request because of the server's state.
_SERVER_STATE_MESSAGE = re.compile(
    r"\b(READONLY|LOADING|OOM|MISCONF|NOAUTH|NOPERM|NOREPLICAS|MASTERDOWN|CLUSTERDOWN)\b"
    r"|\b(BUSY|TRYAGAIN|MOVED|ASK)\b|read.?only|permission denied"
)


class Outcome(Enum):
    """How a request ended."""

    OK = auto()
    REJECTED = auto()  # As a healthy system may, such as a compare-and-set with the wrong value.
    REFUSED = auto()  # With a known refusal, while another node served the operation.
    ERROR = auto()
    NO_ANSWER = auto()
    BLOCKED = auto()  # It timed out as it may in a healthy system, such as on a held lock.
    NOT_SENT = auto()  # The client skipped it, or the workload crashed the client.

    @property
    def is_served(self) -> bool:
        """Whether the system gave an answer that a healthy system can give."""
        return self is Outcome.OK or self is Outcome.REJECTED

    @property
    def is_failure(self) -> bool:
        """Whether a healthy node would not have done this."""
        return self is Outcome.ERROR or self is Outcome.NO_ANSWER


def classify_operation(op: Op) -> str:
    """Return the operation's name, or for a transaction, whether it writes.

    A system may serve all reads and no writes, so each kind must be shown to work separately.

    >>> from weaklink.harness.history.op import invoke
    >>> classify_operation(invoke("txn", [["r", 1, None], ["append", 1, 5]]))
    'writing txn'
    """
    if op.f != "txn" or not isinstance(op.value, list | tuple):
        return op.f
    for micro_op in op.value:
        if not is_read_micro_op(micro_op):
            return WRITING_TXN
    return READ_ONLY_TXN


def is_read_micro_op(micro_op: object) -> bool:
    """Return whether a part of a transaction, such as `["r", key, None]`, only reads."""
    match micro_op:
        case ["r" | "poll", *_]:
            return True
    return False


def classify_outcome(op: Op) -> Outcome:
    """Return the outcome of a completion, or of an invocation that never completed.

    The result is never `REFUSED`, because that also depends on the other requests of the history.

    >>> from weaklink.harness.history.op import fail, invoke
    >>> [classify_outcome(fail(invoke(f), "busy")).name for f in ("acquire", "write")]
    ['REJECTED', 'ERROR']
    """
    if op.type == OK:
        return Outcome.OK
    code = "timeout" if op.type == INVOKE else str(op.code)
    if code in ("not-sent", CLIENT_DIED):
        return Outcome.NOT_SENT
    if code == "timeout":
        is_expected = may_block(op) if op.served is UNSET else op.served
        return Outcome.BLOCKED if is_expected else Outcome.NO_ANSWER
    if _is_rejection(op, code):
        return Outcome.REJECTED
    return Outcome.NO_ANSWER if code in _NO_ANSWER_ERRORS else Outcome.ERROR


def identify_error(completion: Op) -> str:
    """Return the code by which an error is recognized as a refusal.

    The clients of Redis and of text protocols report a server's errors as `refused` or
    `error-reply`. The server's own code is then the first word of its message.

    >>> from weaklink.harness.history.op import fail, invoke
    >>> identify_error(fail(invoke("write"), ["refused", "READONLY try n2"]))
    'refused-READONLY'
    """
    if is_empty_answer(completion):
        return EMPTY
    match completion.error:
        case ["refused" | "error-reply", str(message)] if word := re.search(r"\w+", message):
            return f"refused-{word[0]}"
    return str(completion.code)


def is_empty_answer(completion: Op) -> bool:
    """Return whether a completion says that a queue is empty, as an error or as a success."""
    if completion.type == OK:
        return completion.value is None and completion.f in ("dequeue", "receive")
    return str(completion.code) == EMPTY


def _is_rejection(completion: Op, code: str) -> bool:
    if completion.served is not UNSET:
        return completion.served
    name = _builtin_name(completion)
    deletes_register = name == "delete" and completion.value is None  # A znode's has a path.
    if name in _UNCONDITIONAL_OPS or deletes_register:
        return code in _DATA_ERRORS
    if name in _OBSERVING_OPS and code == "refused":
        return False
    # A status such as 409 is an answer, even if it does not show whether the request took effect.
    is_answer = completion.type == FAIL or to_http_error_code(code).startswith("status-4")
    is_rejected = is_answer and not is_outage_error(completion)
    return is_rejected or code == "unexplained-exception"


def is_local(op: Op) -> bool:
    """Return whether a client can perform an operation alone, so that a success proves nothing."""
    return _builtin_name(op) == "assign"


def may_block(op: Op) -> bool:
    """Return whether an operation may time out in a healthy system, as on a held lock."""
    is_log_poll = op.value == [["poll"]]  # At the end of a log, it returns no messages.
    return _builtin_name(op) in _BLOCKING_OPS and not is_log_poll


def is_outage_error(completion: Op) -> bool:
    """Return whether an error is due to the state of the server, whatever data it holds."""
    if completion.served is not UNSET:
        return not completion.served
    code = to_http_error_code(completion.code)
    if code == "refused":
        return bool(_SERVER_STATE_MESSAGE.search(str(completion.error)))
    return code in _OUTAGE_ERRORS or _is_server_error(completion) or is_access_denied(completion)


def _is_server_error(completion: Op) -> bool:
    """Return whether a node failed to process a request, as opposed to declining it."""
    return to_http_error_code(completion.code).startswith(("timeout", "status-5"))


def is_access_denied(completion: Op) -> bool:
    """Return whether the server did not accept the request's credentials."""
    return to_http_error_code(completion.code) in ("status-401", "status-403")


def _builtin_name(op: Op) -> str:
    """Return the operation's name, or "" for a custom operation, whose name has no meaning."""
    return "" if isinstance(op.value, dict) else op.f
