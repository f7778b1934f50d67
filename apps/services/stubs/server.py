"""Serve a run's stub services from the controller's event loop.

A stub's node is not a process. Its listening socket is in the node's network, so link faults apply
as they do to any node, but the controller handles the requests. Each call is therefore in the
history before its response is sent, and no fault can make a stub forget a call.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator
from functools import partial
from http import HTTPStatus
from ssl import SSLContext
from typing import TYPE_CHECKING

from msgspec.structs import replace

from weaklink.apps.cluster.taps import NetworkTap
from weaklink.apps.codes import AppGapCode
from weaklink.apps.intercept.server_context import create_server_context
from weaklink.apps.services.stubs.calls import (
    PortTls,
    RunCertificate,
    StubCall,
    StubMail,
    StubRequest,
    StubResponse,
    SupportsStubCalls,
    encode_stub_call,
)
from weaklink.apps.services.stubs.connection import StubConnection
from weaklink.checker.proof.gaps import Gap
from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.text import join_truncated, pluralize
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.host import KILLED, STOPPED
from weaklink.harness.drivers.live.processes.control_channel import ControlChannel
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.nemesis.runtime.triggers import TriggerSet

if TYPE_CHECKING:
    import h11

LISTEN_BACKLOG = 1024
MAX_LISTED_REQUESTS = 3  # In the note about requests without a route.
_PLAIN_REMEDY = "Have the application use HTTP/1.1. For HTTPS, add `tls: true` next to `stub`."
_TLS_REMEDY = (
    "The stub uses TLS: if the application's SDK has its own list of certificate authorities, "
    'pass it the file `{ca_file}`, as in `environment: {CA_FILE: "{ca_file}"}`.'
)
_REASONS = {status.value: status.phrase for status in HTTPStatus}
ConnectionHandler = Callable[[StubConnection], Awaitable[None]]


class StubServers:
    """Starts the nodes of a run's stubs, and records their calls.

    Attributes:
        calls: The calls to all stubs so far, in order.
        certificate: What the stubs with TLS present. Set it before they start.
    """

    def __init__(self, tap: NetworkTap, triggers: TriggerSet) -> None:
        self._tap = tap
        self._triggers = triggers
        self._stubs: dict[NodeId, SupportsStubCalls] = {}
        self._members: dict[NodeId, ClusterMember] = {}
        self._handshake_errors: dict[NodeId, str] = {}
        self._servers: list[StubServer] = []
        self._malformed_requests = Counter[NodeId]()
        self._early_events: list[Op] = []
        self._record: Callable[[Op], None] = self._early_events.append
        self._now: Callable[[], Nanos] = lambda: 0
        self.calls: list[StubCall] = []
        self.certificate: RunCertificate | None = None

    def start_recording(
        self, on_observation: Callable[[Op], None], now: Callable[[], Nanos]
    ) -> None:
        """Pass each call to `on_observation`, beginning with those made during start-up."""
        self._record = on_observation
        self._now = now
        for event in self._early_events:
            on_observation(event)
        self._early_events.clear()

    def restore_calls(self, calls: Iterable[StubCall]) -> None:
        """Record the calls that preceded a checkpoint, as if they were made during start-up."""
        for call in calls:
            self.calls.append(replace(call, time=0))
            self._record(encode_stub_call(self.calls[-1]))

    async def start(self, member: ClusterMember, stub: SupportsStubCalls) -> StubServer:
        """Start or restart the node of a stub, or raise InfrastructureError."""
        self._stubs[member.name] = stub
        await member.host.call(host_files.make_directory, member.log_directory)
        self._log(member, "started")
        self._members[member.name] = member
        certificate = self.certificate if any(stub.port_tls.values()) else None
        tls = create_server_context(certificate.pem) if certificate else None
        server = StubServer()
        self._servers.append(server)
        for port_name, mode in stub.port_tls.items():
            listener = self._tap.bind_in_node(member.name, port_name)
            await server.open(listener, partial(self._serve, member, tls, mode))
        member.attach(server)
        return server

    async def _serve(
        self,
        member: ClusterMember,
        tls: SSLContext | None,
        mode: PortTls,
        connection: StubConnection,
    ) -> None:
        stub = self._stubs[member.name]

        def find_caller() -> NodeId | None:
            return self._tap.identify_peer(connection.peer) if connection.peer else None

        def respond(request: StubRequest) -> StubResponse:
            call, response = stub.respond(replace(request, caller=find_caller()))
            self._record_call(member, call)
            return response

        def deliver(mail: StubMail) -> None:
            self._record_call(member, stub.accept_mail(replace(mail, caller=find_caller())))

        if tls and mode is True:
            connection.start_tls(tls)
        elif tls and mode == "optional":
            connection.allow_tls(tls)

        if stub.is_smtp:
            from weaklink.apps.services.stubs.smtp import serve_smtp  # Slow to import.

            await serve_smtp(connection, deliver, None if connection.tls else tls)
        else:
            await serve_http(connection, respond, partial(self._reject, member))
        if connection.tls and connection.tls.error and not connection.tls.is_established:
            self.record_failed_handshake(member.name, connection.tls.error)

    def record_failed_handshake(self, node: NodeId, reason: str) -> None:
        self._handshake_errors[node] = reason
        self._reject(self._members[node], f"the TLS handshake failed: {reason}")

    def _record_call(self, member: ClusterMember, call: StubCall) -> None:
        self.calls.append(replace(call, time=self._now()))
        self._record(encode_stub_call(call))
        self._log(member, _format_log_line(call))

    def _reject(self, member: ClusterMember, reason: str) -> None:
        self._malformed_requests[member.name] += 1
        self._log(member, reason)

    async def close(self) -> None:
        """Stop all stubs."""
        for server in self._servers:
            await server.reap()

    def find_gaps(self) -> Iterator[Gap]:
        """Yield a gap for each stub that received no call, or calls that it could not match."""
        for node, stub in self._stubs.items():
            has_tls = any(stub.port_tls.values())
            unmatched = [f"{call.method} {call.path}" for call in stub.calls if call.route is None]
            if unmatched:
                listed = join_truncated(list(dict.fromkeys(unmatched)), MAX_LISTED_REQUESTS)
                message = (
                    f"the stub {stub.name} responded with 404 to "
                    f"{pluralize(len(unmatched), 'request')} without a route: {listed}"
                )
                remedy = (
                    f"Add a route to the stub {stub.name}, with the response that the application "
                    f'expects, such as `"{unmatched[0]}": {{json: {{id: 1}}}}`.'
                )
                yield Gap(AppGapCode.STUB_ROUTE_MISSING, message, remedy)

            if count := self._malformed_requests[node]:
                message = (
                    f"the stub {stub.name} received {pluralize(count, 'request')} that it could "
                    f"not {'decrypt or parse' if has_tls else 'parse'}"
                )
                if reason := self._handshake_errors.get(node):
                    message += f": the TLS handshake failed with {reason}"
                remedy = _TLS_REMEDY if has_tls else _PLAIN_REMEDY
                yield Gap(AppGapCode.STUB_REQUEST_INVALID, message, remedy)
            elif not stub.calls:
                placeholder = stub.name.replace("-", "_")
                advice = f"Pass `{{{placeholder}}}` to the application as the URL of this service"
                if stub.hosts:
                    advice = f"Check that the application uses {' or '.join(stub.hosts)}"
                remedy = f"{advice}, and add an operation that causes a call."
                if has_tls:
                    remedy += f" {_TLS_REMEDY}"
                message = f"the stub {stub.name} received no calls"
                yield Gap(AppGapCode.STUB_NOT_CALLED, message, remedy)

    def _log(self, member: ClusterMember, line: str) -> None:
        """Append a line to a stub's log, and fire the triggers that match it."""
        data = f"{line}\n".encode(errors="replace")
        with contextlib.suppress(OSError), open(member.log_path, "ab") as log:
            log.write(data)
        self._triggers.on_log_output(member.name, data)


def _format_log_line(call: StubCall) -> str:
    if call.is_applied:
        outcome = "applied"
    elif call.route:
        outcome = "not applied"
    else:
        outcome = "no route"
    request = " ".join([call.method, *call.path.splitlines()])
    return f"{request} from {call.caller or 'unknown'}: {call.status}, {outcome}"


class StubServer:
    """One incarnation of a stub's node. It is a `ProcessHandle`, so it can be killed and paused."""

    pid = 0  # No process has this ID.

    def __init__(self) -> None:
        self._listeners: list[asyncio.Server | socket.socket] = []
        self.exited = asyncio.Event()
        self._is_running = asyncio.Event()
        self._is_running.set()
        self._exit_code = 0
        self._connections: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    async def open(self, listener: socket.socket, handle: ConnectionHandler) -> None:
        """Accept connections on a bound socket, which the server then owns."""
        accept = partial(self._on_connection, handle)
        listener.listen(LISTEN_BACKLOG)  # uvloop would bypass the methods of a tunneled socket.
        server = await asyncio.start_server(accept, sock=listener, backlog=LISTEN_BACKLOG)
        self._listeners += server, listener

    @property
    def channel(self) -> ControlChannel:
        """Not available: a stub has no control pipe."""
        raise AssertionError("a stub has no control pipe")

    def signal(self, signum: int) -> None:
        """Stop listening and close all connections, as a process does when a signal ends it."""
        if not self.exited.is_set():
            self._exit_code = -signum
            self.exited.set()
            for listener in self._listeners:
                listener.close()
            for task, writer in self._connections.items():
                task.cancel()
                writer.transport.abort()

    async def set_state(self, state: str) -> None:
        """Pause (STOPPED), resume (RUNNING) or kill (KILLED) the server."""
        if state == KILLED:
            self.signal(signal.SIGKILL)
        elif state == STOPPED:
            self._is_running.clear()
        else:
            self._is_running.set()

    async def reap(self) -> int:
        """Kill the server if it is running, and return the negative number of its signal."""
        self.signal(signal.SIGKILL)
        await asyncio.gather(*self._connections, return_exceptions=True)
        return self._exit_code

    async def peak_memory_mb(self) -> float:
        """Return 0, because the server's memory is the controller's."""
        return 0.0

    def _on_connection(
        self, handle: ConnectionHandler, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        if self.exited.is_set():  # The connection was accepted just before the kill.
            writer.transport.abort()
            return
        task = asyncio.create_task(self._serve(handle, reader, writer))
        self._connections[task] = writer
        task.add_done_callback(self._forget_connection)

    def _forget_connection(self, task: asyncio.Task[None]) -> None:
        del self._connections[task]
        if not task.cancelled():
            task.result()  # An exception reaches the loop's handler, which ends the run.

    async def _serve(
        self, handle: ConnectionHandler, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        connection = StubConnection(reader, writer, self._is_running)
        with contextlib.closing(connection), contextlib.suppress(OSError):
            await handle(connection)


async def serve_http(
    connection: StubConnection,
    respond: Callable[[StubRequest], StubResponse],
    reject: Callable[[str], None],
) -> None:
    """Respond to the requests of one connection until it is closed."""
    import h11  # Slow to import.

    http = h11.Connection(h11.SERVER)
    try:
        while request := await _read_request(http, connection):
            connection.write(_encode_response(http, respond(request), request.method))
            if http.our_state is not h11.DONE:
                break
            http.start_next_cycle()
    except h11.RemoteProtocolError as error:
        _, has_caller_closed = http.trailing_data
        if not has_caller_closed:  # A request that is merely cut off is not invalid.
            reject(f"invalid HTTP request: {error}")
            connection.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")


async def _read_request(http: h11.Connection, connection: StubConnection) -> StubRequest | None:
    """Return the next complete request, or None if the caller has closed the connection."""
    import h11

    head = None
    body = bytearray()
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if isinstance(event, h11.Request):
            head = event
        elif isinstance(event, h11.Data):
            body += event.data
        elif event is h11.NEED_DATA:
            if http.they_are_waiting_for_100_continue:
                go_ahead = h11.InformationalResponse(status_code=100, headers=[])
                connection.write(http.send(go_ahead) or b"")
            http.receive_data(await connection.read())
        else:
            return None
    assert head is not None
    return StubRequest(
        head.method.decode(),
        head.target.decode(errors="replace"),
        tuple((name.decode(), value.decode("latin-1")) for name, value in head.headers),
        bytes(body),
    )


def _encode_response(connection: h11.Connection, response: StubResponse, method: str) -> bytes:
    import h11

    head = h11.Response(
        status_code=response.status,
        headers=[*response.headers, ("Content-Length", str(len(response.body)))],
        reason=_REASONS.get(response.status, ""),
    )
    body = h11.Data(b"" if method == "HEAD" else response.body)
    return b"".join(connection.send(event) or b"" for event in (head, body, h11.EndOfMessage()))
