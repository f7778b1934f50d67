"""What an answer means, whatever a program speaks: one rule for all ways to ask.

Certain success is ok, certain refusal fails, and everything else fails where the operation only
reads and leaves it open where it may have changed something. So a client returns `ok` or raises:
`Refused` where nothing was done, `Unsure` where nobody knows, OSError or EOFError where the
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
    outcome_of,
    value_of,
)
from weaklink.harness.history.op import OK, Op, fail, info


class Refused(Exception):
    """Nothing was done: a code (`unavailable`: it was never asked), and the program's words."""


class Unsure(Exception):
    """Nobody knows whether it was done: a code, and the program's words."""


REFUSALS = {"cas": "precondition-failed", "dequeue": "empty", "acquire": "busy"}  # by operation


def granted(op: Op, answer: Any) -> None:
    """Raises Refused where this answer says that a condition did not hold: a compare-and-set found
    another value, somebody else has the lock."""
    if op.f in ("cas", "acquire", "release") and answer in (None, False, 0, "0", "false", ""):
        raise Refused(REFUSALS.get(op.f, "refused"))


class Way(Protocol):
    """A way to ask a program: which operations it `supports`, which of them only read, and its
    clients."""

    supports: frozenset[str]
    reads: frozenset[str]

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client at a node."""
        ...


class Heard:
    """A way whose clients' answers are outcomes, by the rule above."""

    def __init__(self, way: Way) -> None:
        self.supports, self.reads = way.supports, way.reads
        self._way, self._texts = way, Texts()

    async def open(self, place: NodeAddress) -> ExternalClient:
        """A client at a node."""
        return HeardClient(await self._way.open(place), self.reads, self._texts)


class HeardClient:
    """A client that never raises, and asks one thing at a time."""

    def __init__(self, client: ExternalClient, reads: frozenset[str], texts: Texts) -> None:
        self._client, self._reads, self._texts = client, reads, texts
        self._turn = asyncio.Lock()

    async def invoke(self, op: Op) -> Op:
        """Ask once."""
        self._texts.note(op.value)
        try:
            async with self._turn:
                done = await self._client.invoke(op)
            if done.type == OK and done.value is not op.value:
                return replace(done, value=self._texts.meant(done.value))
        except (Refused, Unsure) as error:
            is_over = isinstance(error, Refused) or op.f in self._reads
            what = [str(part) for part in error.args]
            return (fail if is_over else info)(op, what if len(what) > 1 else what[0])
        except Exception as error:
            return outcome_of(op, error, self._reads)
        return done

    async def close(self) -> None:
        """Close what it has opened."""
        await self._client.close()


class Texts:
    """The texts that were written and look like something else, as "5" does."""

    def __init__(self) -> None:
        self._written: set[str] = set()

    def note(self, value: Any) -> None:
        """Somebody writes this."""
        if isinstance(value, (list, tuple)):
            for part in value:
                self.note(part)
        elif isinstance(value, str) and value_of(value.encode()) != value:
            self._written.add(value)

    def meant(self, value: Any) -> Any:
        """What was written, of what a program answers.

        >>> texts = Texts()
        >>> texts.meant(["5", {"a": "b"}])
        [5, {'a': 'b'}]
        >>> texts.note("5")
        >>> texts.meant(["5", 5, 6])
        ['5', '5', 6]
        """
        if isinstance(value, (list, tuple)):
            return [self.meant(part) for part in value]
        if isinstance(value, dict):
            return {name: self.meant(part) for name, part in value.items()}
        text = value if isinstance(value, str) else json.dumps(value)
        if text in self._written:
            return text
        return value_of(value.encode()) if isinstance(value, str) else value
