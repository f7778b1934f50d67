"""Hold the requests of one script, and group those that overlap."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from http import HTTPStatus

from weaklink.apps.sweep.scenario.gate_exchange import (
    BufferedRequest,
    GateStream,
    GateUpstream,
    ResponseContent,
    UpstreamCall,
)
from weaklink.apps.sweep.scenario.reply_errors import ReplyConditions
from weaklink.apps.sweep.session_spec import ClientReply

GATHER_WINDOW_S = 0.005  # Requests that follow each other this closely overlap.
MAX_GATHER_TIME_S = 0.25
LONG_POLL_TIMEOUT_S = 1.0  # How long a pending read may delay the client's other requests.
_LONG_POLL_REPLY = ClientReply(HTTPStatus.ACCEPTED.value)


class HeldExchange:
    """A request at the gate. It must be created in the task that serves its connection."""

    def __init__(
        self, request: BufferedRequest, client: GateStream, upstream: GateUpstream
    ) -> None:
        self.request = request
        self.client = client
        self.upstream = upstream
        self.may_send = asyncio.Event()
        self.may_respond = asyncio.Event()
        self.reply: ClientReply | None = None
        self.content: ResponseContent | None = None
        self._task = asyncio.current_task()

    @property
    def is_awaited(self) -> bool:
        """Whether the client is waiting for a reply that the system has not sent."""
        return self.reply is None and self.client.is_open

    @property
    def has_failed(self) -> bool:
        return self.reply is not None and self.reply.is_failure

    def abort(self) -> None:
        assert self._task is not None
        self.reply = ClientReply()
        self._task.cancel()

    def declare_failed(self) -> None:
        """Record that the client's own code took the response for a failure."""
        if self.content and not self.has_failed:
            self.reply = self.content.summarize(has_error=True)

    async def resend(self) -> ClientReply:
        with closing(UpstreamCall(self.request, self.upstream)) as call:
            reply = await call.fetch_reply()
        if self.reply and self.reply.has_error and call.content == self.content:
            # The client's code never sees this response, but it took an equal one for a failure.
            return self.reply
        return reply


class RequestQueue:
    """The base class of a `ScriptExecution`.

    Attributes:
        waiting: The requests that are in no group yet.
        long_polls: The labels of the reads that were left pending.
        declared: The plan's conditions on the responses to the requests that arrive now.
        has_ended: Whether the command has exited, or the person has finished.
    """

    def __init__(self) -> None:
        self.waiting: list[HeldExchange] = []
        self.long_polls: set[str] = set()
        self.declared = ReplyConditions()
        self.has_ended = False
        self._changed = asyncio.Event()

    def add(self, exchange: HeldExchange) -> None:
        """Accept a request that has arrived at the gate."""
        self.waiting.append(exchange)
        self.notify()

    def notify(self) -> None:
        """Make `wait_until` evaluate its condition again."""
        self._changed.set()
        self._changed.clear()

    async def wait_until(
        self, condition: Callable[[], object], timeout_s: float | None = None
    ) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                while not condition():
                    await self._changed.wait()

    async def gather_group(self) -> RequestGroup | None:
        """Wait for a request and those that follow it closely. Return None at the script's end."""
        await self.wait_until(lambda: self.waiting or self.has_ended)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + MAX_GATHER_TIME_S
        count = 0
        while count < len(self.waiting) and loop.time() < deadline:
            count = len(self.waiting)
            await asyncio.sleep(GATHER_WINDOW_S)
        return self.take_group()

    def take_group(self) -> RequestGroup | None:
        """Remove the oldest request, together with those that overlap it."""
        if not self.waiting:
            return None
        count = len(self.waiting) if self.waiting[0].is_awaited else 1
        members = self.waiting[:count]
        self.waiting = self.waiting[count:]
        return RequestGroup(self, members)

    def before_send(self) -> None:
        """Prepare for the delivery of a group."""

    async def after_send(self, group: RequestGroup) -> None:
        """React to the end of a delivery, even a cancelled one."""


class RequestGroup:
    """A `HeldRequest`. Requests that join it during `send` do not change its label."""

    def __init__(self, queue: RequestQueue, members: list[HeldExchange]) -> None:
        self._queue = queue
        self.members = members
        self.is_safe = all(member.request.is_safe for member in members)
        self.label = " + ".join(sorted({member.request.label for member in self.list_decisive()}))

    @property
    def is_repeatable(self) -> bool:
        return all(member.request.is_repeatable for member in self.list_decisive())

    def list_decisive(self) -> list[HeldExchange]:
        """Return the writes if there are any. A missing icon must not make a write look failed."""
        return [member for member in self.members if self.is_safe or not member.request.is_safe]

    def _list_pending(self) -> list[HeldExchange]:
        return [member for member in self.members if member.reply is None]

    async def send(self) -> ClientReply:
        queue = self._queue
        queue.before_send()
        try:
            await queue.wait_until(self._advance)
            await queue.wait_until(lambda: not self._list_pending(), LONG_POLL_TIMEOUT_S)
            queue.long_polls.update(member.request.label for member in self._list_pending())
        except asyncio.CancelledError:
            for member in self._list_pending():
                member.abort()
            raise
        finally:
            await queue.after_send(self)
        return find_worst_reply(member.reply for member in self.list_decisive() if member.reply)

    def _advance(self) -> bool:
        """Forward the requests that overlap, and return whether only long polls may be left."""
        queue = self._queue
        is_awaited = any(member.is_awaited for member in self.list_decisive())
        if is_awaited:  # A write never joins reads, whose label would hide it.
            self.members += [
                held for held in queue.waiting if held.request.is_safe or not self.is_safe
            ]
            queue.waiting = [held for held in queue.waiting if held not in self.members]
        for member in self.members:
            member.may_send.set()

        pending = [member.request for member in self._list_pending()]
        if not all(request.is_safe for request in pending):
            return False
        if queue.has_ended:
            return True
        delays_others = len(pending) < len(self.members) or (is_awaited and bool(queue.waiting))
        return delays_others or all(request.label in queue.long_polls for request in pending)

    async def retry(self) -> ClientReply:
        members = self.list_decisive()
        failed = [member for member in members if member.has_failed] or members
        return find_worst_reply([await member.resend() for member in failed])

    def release(self) -> None:
        """Let the client have the responses. A request that was never sent is reset."""
        for member in self.members:
            member.may_respond.set()
            if not member.may_send.is_set():
                member.abort()


def find_worst_reply(replies: Iterable[ClientReply]) -> ClientReply:
    """Return the reply that represents a group: a missing one, or else the highest status."""
    return max(
        replies,
        key=lambda reply: (not reply.status, reply.status, reply.has_error),
        default=_LONG_POLL_REPLY,
    )
