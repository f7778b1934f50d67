"""Classify client results as ok, fail or info, by one rule for all protocols.

A result is `ok` or `fail` only if the protocol's specification, the server's source or the plan
says that the operation took effect, or that it never will. Any other result is `fail` for a
read-only operation, and `info` (indeterminate) for one that may have changed something.

A protocol client therefore returns an `ok` completion, or raises:

- `DefiniteFailureError` if the operation had no effect;
- `IndeterminateError` if its outcome is unknown;
- OSError or EOFError if the connection was lost;
- any other exception if the response cannot be parsed.

Values are restored to the types that were written. A server may return 5 as "5", alone or in a
list. It is recorded as 5, unless a client wrote the string "5". This does not apply to custom
operations, whose captured values are recorded as they were received.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Collection
from typing import Any, Protocol

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.errors import WeaklinkError, format_user_code_location
from weaklink.harness.clients.stored_values import decode_stored_value
from weaklink.harness.history.op import OK, Op, fail, info
from weaklink.harness.interfaces.external_system import ExternalClient, format_client_error
from weaklink.harness.interfaces.node_address import NodeAddress


class DefiniteFailureError(Exception):
    """The operation had no effect.

    The arguments are an error tag and, optionally, the server's message. The tag `unavailable`
    means that the request was never sent.

    Attributes:
        node: The node that responded, if the completion should name it.
    """

    node = ""


class DeclaredFailureError(DefiniteFailureError):
    """The plan says, as with `fail_on`, that after this response the operation had no effect."""


class RefusalError(DefiniteFailureError):
    """The server declined to serve the operation, whatever data it holds."""


class IndeterminateError(Exception):
    """The operation may or may not have taken effect.

    The arguments are an error tag and, optionally, the server's message.

    Attributes:
        node: The node that responded, if the completion should name it.
    """

    node = ""


def describe_failure(error: BaseException) -> str:
    """Return the tag and message of a classified failure, or the message of any other error."""
    if isinstance(error, DeclaredFailureError) and error.args == ("refused",):
        return "the response matches `fail_on` or `fail_if`"
    if isinstance(error, (DefiniteFailureError, IndeterminateError)):
        return ": ".join(filter(None, map(str, error.args)))
    return format_client_error(error)


# Operations that had no effect if the response means "not found".
NEEDS_TARGET = frozenset(("write", "cas", "add", "enqueue", "transfer", "ack", "reject"))
# The error tag of each operation whose precondition does not hold. Checkers take it as an
# observation of the data, so it must not be used for a request that was merely refused.
MISMATCH_CODES = {
    "cas": "precondition-failed",
    "dequeue": "empty",
    "receive": "empty",
    "acquire": "busy",
}


def raise_if_rejected(op: Op, response: Any) -> None:
    """Raise DefiniteFailureError if a cas, acquire or release returned false, 0, null or "".

    Such a response means that a precondition did not hold: a compare-and-set found a different
    value, or another client holds the lock.
    """
    if op.f in ("cas", "acquire", "release") and response in (None, False, 0, "0", "false", ""):
        raise DefiniteFailureError(MISMATCH_CODES.get(op.f, "refused"))


class ClientFactory(Protocol):
    """Creates the clients for one protocol.

    Attributes:
        supports: The names of the operations that the clients can perform.
        read_operations: The subset that is read-only.
    """

    supports: frozenset[str]
    read_operations: frozenset[str]

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a new client for `node`."""
        ...


class ClassifyingClientFactory:
    """Wraps a factory so that its clients return fail or info completions instead of raising."""

    def __init__(self, inner: ClientFactory) -> None:
        self.supports = inner.supports
        self.read_operations = inner.read_operations
        self._inner = inner
        self._written_strings = WrittenStrings()

    async def open(self, node: NodeAddress) -> ExternalClient:
        """Return a new client for `node`."""
        return ClassifyingClient(
            await self._inner.open(node), self.read_operations, self._written_strings
        )


class ClassifyingClient:
    """A client wrapper that serializes operations, and converts exceptions to completions.

    With `written_strings`, it also restores the types of the values that it reads.

    `read_operations` names the operations that change nothing. If `written_strings` is given, it is
    used to convert values that are read back to the types in which they were written.
    """

    def __init__(
        self,
        client: ExternalClient,
        read_operations: frozenset[str],
        written_strings: WrittenStrings | None = None,
    ) -> None:
        self._client = client
        self._read_operations = read_operations
        self._written_strings = written_strings
        self._lock = asyncio.Lock()

    async def invoke(self, op: Op) -> Op:
        """Perform an operation once, and return its ok, fail or info completion."""
        if self._written_strings:
            self._written_strings.record(op.value)
        try:
            async with self._lock:
                completion = await self._client.invoke(op)
            if self._written_strings and completion.type == OK and completion.value is not op.value:
                return replace(
                    completion, value=self._written_strings.restore_type(completion.value)
                )
        except (DefiniteFailureError, IndeterminateError) as error:
            return complete_from_failure(op, error, is_read_only=op.f in self._read_operations)
        except Exception as error:
            return complete_from_exception(op, error, self._read_operations)
        return completion

    async def close(self) -> None:
        await self._client.close()


class WrittenStrings:
    """The written strings that would be decoded as another type, such as "5"."""

    def __init__(self) -> None:
        self._ambiguous: set[str] = set()

    def record(self, value: Any) -> None:
        """Remember each string in `value` that could be read back as another type, such as "5"."""
        if isinstance(value, (list, tuple)):
            for item in value:
                self.record(item)
        elif isinstance(value, str) and decode_stored_value(value.encode()) != value:
            self._ambiguous.add(value)

    def restore_type(self, value: Any) -> Any:
        """Convert a value from a response back to the type in which it was written.

        >>> written = WrittenStrings()
        >>> written.restore_type(["5", {"a": "b"}])
        [5, {'a': 'b'}]
        >>> written.record("5")
        >>> written.restore_type(["5", 5, 6])
        ['5', '5', 6]
        """
        if isinstance(value, (list, tuple)):
            return [self.restore_type(item) for item in value]
        if isinstance(value, dict):
            return {name: self.restore_type(item) for name, item in value.items()}
        text = value if isinstance(value, str) else json.dumps(value)
        if text in self._ambiguous:
            return text
        return decode_stored_value(value.encode()) if isinstance(value, str) else value


def complete_from_failure(
    op: Op, error: DefiniteFailureError | IndeterminateError, *, is_read_only: bool
) -> Op:
    """Create the completion of an operation whose client has classified its failure."""
    details = [str(part) for part in error.args]
    complete = fail if is_read_only or isinstance(error, DefiniteFailureError) else info
    return complete(
        op,
        details if len(details) > 1 else details[0],
        node=error.node or op.node,
        served=False if isinstance(error, RefusalError) else UNSET,
    )


def complete_from_exception(op: Op, error: BaseException, read_operations: Collection[str]) -> Op:
    """Create the completion of an operation whose client raised an exception.

    It is fail if the operation is in `read_operations`, and info otherwise. An I/O error is
    recorded as a lost connection, and any other exception as a malformed response.

    >>> from weaklink.harness.history.op import invoke
    >>> complete_from_exception(invoke("read"), EOFError("closed"), {"read"}).error
    ['connection-lost', 'closed']
    """
    if isinstance(error, (OSError, EOFError)):
        op_error = ["connection-lost", format_client_error(error)]
    elif isinstance(error, WeaklinkError):
        op_error = ["malformed-response", str(error)]
    else:
        op_error = [
            "malformed-response",
            f"{type(error).__name__}: {error}{format_user_code_location(error)}",
        ]
    complete = fail if op.f in read_operations else info
    return complete(op, op_error)
