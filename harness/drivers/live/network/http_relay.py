"""Run an `HttpInterceptor` or a `StepInterceptor` on a connection that a TCP relay forwards."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from weaklink.harness.base.durations import SECOND
from weaklink.harness.contracts.nemesis import DirectedLink, DisruptRequests
from weaklink.harness.contracts.request_faults import AffectedRequest
from weaklink.harness.contracts.steps import StepEvent, StepFault, StepReached, StepTracking
from weaklink.harness.contracts.traffic import TrafficFlow

if TYPE_CHECKING:
    from weaklink.harness.injection.http_interceptor import (
        Forwarding,
        HttpInterceptor,
        RequestFaults,
    )
    from weaklink.harness.injection.step_interceptor import StepInterceptor, StepTracker

CHUNK_BYTES = 1 << 16


class InjectedResetError(ConnectionResetError):
    """A fault resets the client's connection."""


class InterceptedStream:
    """The bytes that an interceptor lets through in one direction."""

    def __init__(self) -> None:
        self.chunks: asyncio.Queue[bytes | None] = asyncio.Queue()  # None stands for a reset.

    async def read(self, size: int) -> bytes:
        """Return the next chunk, whatever its `size`, or b"" at the end of the stream.

        Raises:
            InjectedResetError: If a fault resets the connection.
        """
        chunk = await self.chunks.get()
        self.chunks.task_done()
        if chunk is None:
            raise InjectedResetError
        return chunk


class InterceptedConnection:
    """Feeds both directions of a connection to an interceptor, and provides its output."""

    def __init__(self, interceptor: HttpInterceptor | StepInterceptor) -> None:
        self._interceptor = interceptor
        self.to_server, self.to_client = InterceptedStream(), InterceptedStream()

    async def read_client(self, reader: asyncio.StreamReader) -> None:
        """Intercept what the client sends, until the end of its stream."""
        await self._read(reader, self._interceptor.on_client_data, self.to_server)

    async def read_server(self, reader: asyncio.StreamReader) -> None:
        """Intercept what the server sends, until the end of its stream."""
        await self._read(reader, self._interceptor.on_server_data, self.to_client)

    async def _read(
        self,
        reader: asyncio.StreamReader,
        on_data: Callable[[bytes], Forwarding],
        stream: InterceptedStream,
    ) -> None:
        while data := await reader.read(CHUNK_BYTES):
            self._execute(on_data(data))
            await stream.chunks.join()  # Do not read faster than the other end does.
        self._execute(on_data(b""))

    def _execute(self, output: Forwarding) -> None:
        for stream, data, is_eof in (
            (self.to_server, output.to_server, output.eof_to_server),
            (self.to_client, output.to_client, output.eof_to_client),
        ):
            if data:
                stream.chunks.put_nowait(data)
            if is_eof:
                stream.chunks.put_nowait(b"")
        if output.reset_client:
            self.to_client.chunks.put_nowait(None)
        if output.delay:
            asyncio.get_running_loop().call_later(output.delay / SECOND, self.end_delay)

    def end_delay(self) -> None:
        """Release the data that the interceptor has held back."""
        self._execute(self._interceptor.on_delay_elapsed())


class RelayInterception:
    """The `RequestInterception` of TCP relays."""

    def __init__(self) -> None:
        self._request_faults: RequestFaults | None = None
        self._steps: StepTracker | None = None

    def create_connection(
        self, link: DirectedLink, random: Callable[[], float]
    ) -> InterceptedConnection | None:
        """Return the state of a new connection on `link`, or None if nothing is intercepted."""
        if self._steps is not None:
            connection: InterceptedConnection = InterceptedConnection(
                self._steps.create_interceptor(link, lambda: connection.end_delay())
            )
            return connection
        if self._request_faults is not None:
            return InterceptedConnection(self._request_faults.create_interceptor(link, random))
        return None

    def intercept_http(self, on_affected: Callable[[AffectedRequest], object]) -> None:
        from weaklink.harness.injection.http_interceptor import RequestFaults

        self._request_faults = RequestFaults(on_affected)

    def disrupt_requests(self, action: DisruptRequests) -> None:
        assert self._request_faults is not None
        self._request_faults.add(action)

    def heal_requests(self, tag: str) -> dict[str, int]:
        assert self._request_faults is not None
        return self._request_faults.heal(tag)

    def track_steps(
        self, tracking: StepTracking, on_report: Callable[[StepEvent | StepReached], object]
    ) -> None:
        from weaklink.harness.injection.step_interceptor import StepTracker

        self._steps = StepTracker(tracking, on_report)

    def start_counting_steps(self) -> None:
        assert self._steps is not None
        self._steps.start()

    def end_step_fault(self, fault: StepFault) -> None:
        assert self._steps is not None
        self._steps.end_fault(fault)

    def list_undecoded_flows(self) -> list[TrafficFlow]:
        assert self._steps is not None
        return self._steps.traffic.list_flows()
