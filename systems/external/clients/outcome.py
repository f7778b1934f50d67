"""What an answer means, whatever a program speaks: one rule for all ways to ask.

Certain success is ok, certain refusal fails, and everything else fails where the operation only
reads and leaves it open where it may have changed something. So a client returns `ok` or raises:
`DefiniteFailureError` where nothing was done, `IndeterminateError` where nobody knows, OSError or EOFError where the
connection was lost, and anything else for an answer that it cannot read.

Values are those that were written: 5 may come back as "5", alone or within a list, and is 5, unless
somebody wrote the text "5".
"""

from __future__ import annotations

import asyncio
import json
from typing import Any, Protocol

from msgspec.structs import replace

from weaklink.harness.contracts.external_system import (
    ExternalClient,
    NodeAddress,
    complete_from_exception,
    decode_stored_value,
)
from weaklink.harness.history.op import OK, Op, fail, info


class DefiniteFailureError(Exception):
    """Nothing was done: a code (`unavailable`: it was never asked), and the program's words."""


class IndeterminateError(Exception):
    """Nobody knows whether it was done: a code, and the program's words."""


# by operation
REJECTION_CODES = {"cas": "precondition-failed", "dequeue": "empty", "acquire": "busy"}


def raise_if_rejected(op: Op, response: Any) -> None:
    """Raises Refused where this answer says that a condition did not hold: a compare-and-set found
    another value, somebody else has the lock."""
    if op.f in ("cas", "acquire", "release") and response in (None, False, 0, "0", "false", ""):
        raise DefiniteFailureError(REJECTION_CODES.get(op.f, "refused"))


class ClientFactory(Protocol):
    """A way to ask a program: which operations it `supports`, which of them only read, and its
    clients."""

    supports: frozenset[str]
    read_operations: frozenset[str]

    async def open(self, node: NodeAddress) -> ExternalClient:
        """A client at a node."""
        ...


class ClassifyingClientFactory:
    """A way whose clients' answers are outcomes, by the rule above."""

    def __init__(self, inner: ClientFactory) -> None:
        self.supports, self.read_operations = inner.supports, inner.read_operations
        self._inner, self._written_strings = inner, WrittenStrings()

    async def open(self, node: NodeAddress) -> ExternalClient:
        """A client at a node."""
        return ClassifyingClient(
            await self._inner.open(node), self.read_operations, self._written_strings
        )


class ClassifyingClient:
    """A client that never raises, and asks one thing at a time."""

    def __init__(
        self,
        client: ExternalClient,
        read_operations: frozenset[str],
        written_strings: WrittenStrings,
    ) -> None:
        self._client, self._read_operations, self._written_strings = (
            client,
            read_operations,
            written_strings,
        )
        self._lock = asyncio.Lock()

    async def invoke(self, op: Op) -> Op:
        """Ask once."""
        self._written_strings.record(op.value)
        try:
            async with self._lock:
                completion = await self._client.invoke(op)
            if completion.type == OK and completion.value is not op.value:
                return replace(
                    completion, value=self._written_strings.restore_type(completion.value)
                )
        except (DefiniteFailureError, IndeterminateError) as error:
            is_definite = isinstance(error, DefiniteFailureError) or op.f in self._read_operations
            details = [str(part) for part in error.args]
            return (fail if is_definite else info)(op, details if len(details) > 1 else details[0])
        except Exception as error:
            return complete_from_exception(op, error, self._read_operations)
        return completion

    async def close(self) -> None:
        """Close what it has opened."""
        await self._client.close()


class WrittenStrings:
    """The texts that were written and look like something else, as "5" does."""

    def __init__(self) -> None:
        self._ambiguous: set[str] = set()

    def record(self, value: Any) -> None:
        """Somebody writes this."""
        if isinstance(value, (list, tuple)):
            for item in value:
                self.record(item)
        elif isinstance(value, str) and decode_stored_value(value.encode()) != value:
            self._ambiguous.add(value)

    def restore_type(self, value: Any) -> Any:
        """What was written, of what a program answers.

        >>> texts = WrittenStrings()
        >>> texts.restore_type(["5", {"a": "b"}])
        [5, {'a': 'b'}]
        >>> texts.record("5")
        >>> texts.restore_type(["5", 5, 6])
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
