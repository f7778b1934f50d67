"""The live cluster of programs that exchange JSON lines over standard input and output.

The programs are children of the controller, which routes every message and applies link faults
to it. No port is opened, and no privileges are needed. See interfaces/stdio_node.py.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from msgspec import json
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, truncate_middle
from weaklink.harness.base.rng import random_stream
from weaklink.harness.base.run_notes import NoteCode, RunNote
from weaklink.harness.drivers.live.links.fabric import NetworkFabric, sum_peer_messages
from weaklink.harness.drivers.live.nodes.cluster import RESPONSE_TIMEOUT_S, LiveCluster
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.nodes.supervisor import READY_TIMEOUT_S
from weaklink.harness.drivers.live.platforms import host_files
from weaklink.harness.drivers.live.platforms.capability_probe import python_path_variables
from weaklink.harness.drivers.live.platforms.host import ProcessHandle
from weaklink.harness.drivers.live.platforms.placement import Placement, RunSetup
from weaklink.harness.history.node_state import NodeId, NodeState
from weaklink.harness.history.op import JSON_DECODE_ERRORS
from weaklink.harness.interfaces.stdio_node import MessageBody, StdioMessage, StdioSystem
from weaklink.harness.recording.message_log import MessageLogWriter
from weaklink.nemesis.actions import (
    CLIENTS,
    ActionResult,
    ClockAction,
    DirectedLink,
    DropLinks,
    ShapeLinks,
)
from weaklink.nemesis.runtime.link_rules import LinkFaults, apply_link_faults
from weaklink.nemesis.runtime.triggers import RECEIVES, SENDS

# The client ID of handshake messages. No real client has so high a number.
HARNESS_CLIENT_ID = "c1000000"
# The environment variable that names a program's data directory.
DATA_DIR_ENV_VAR = "WEAKLINK_DATA"
NODE_DOWN_CODE = 1  # The error code of a request to a node that is down.
LINKS_UNUSED_NOTE = (
    "the nodes never sent each other a message, so faults on the links between them had no effect"
)

# Takes the node, the client and the message.
ResponseCallback = Callable[[NodeId, NodeId, MessageBody], None]


class StdioCluster(LiveCluster):
    """A cluster whose nodes exchange messages through the controller, over pipes."""

    def __init__(self, setup: RunSetup, placement: Placement) -> None:
        super().__init__(setup, placement)
        config = setup.config
        assert isinstance(config.system, StdioSystem)
        self._system = config.system
        self._launcher = StdioLauncher(self._system, self._on_stdout_line)
        self._services = self._system.create_services(random_stream(config.seed, "services"))
        self._latency_rng = random_stream(config.seed, "latency")
        self.fabric = self._memory_fabric = InMemoryFabric(
            random_stream(config.seed, "network"), self._log_message
        )
        self._on_response: ResponseCallback  # Set when the clients connect.
        self._nodes_with_protocol_errors: set[NodeId] = set()
        self._message_log = MessageLogWriter(setup.directory)

    async def open(self) -> None:
        """Start all node programs, and complete their initialization handshakes."""
        self.file_watcher.attach(self.hosts, self._nodes.values())
        await self.hosts.open()
        await self._start_all(self._launcher)

    async def close(self) -> None:
        """Stop all node programs, and close their pipes and the message log."""
        await super().close()
        self._launcher.close()
        self._message_log.close()

    def connect(self, node: NodeId, on_response: ResponseCallback) -> StdioConnection:
        """Return a connection through which clients send requests to a node.

        `on_response(node, client, body)` is called for the responses of all nodes, and replaces any
        earlier callback.
        """
        self._on_response = on_response
        return StdioConnection(partial(self._send_request, node))

    async def start(self, node: NodeId, *, wait_until_ready: bool = False) -> ActionResult:
        """Restart a node's program. This always waits until it has answered its handshake."""
        await self._supervisor.restart(self._nodes[node], self._launcher, self.origin)
        return ActionResult(True)

    async def wipe(self, node: NodeId) -> ActionResult:
        """Delete the data directory of a node that is down. The result counts the deleted files."""
        member = self._nodes[node]
        return ActionResult(
            True,
            "",
            {"files": await member.host.call(host_files.remove_directory, member.data_dir)},
        )

    async def crash(self, node: NodeId, *, torn: bool) -> ActionResult:
        """Kill a node. Its writes are not tracked, so none of them is lost.

        `torn` is therefore ignored.
        """
        return await self.kill(node)

    async def set_clock(self, action: ClockAction) -> ActionResult:
        """Skip the action, because stdio programs do not support clock faults."""
        return ActionResult(False, f"{self._system.name!r} does not support clock faults")

    async def fetch_node_state(
        self, node: NodeId, timeout_s: float = RESPONSE_TIMEOUT_S
    ) -> NodeState | None:
        """Return None, because the protocol has no request for a node's state."""
        return None

    async def collect_notes(self) -> Sequence[RunNote]:
        """Return a note if link faults had no effect because the nodes never used the links."""
        notes = list(await super().collect_notes())
        if self._memory_fabric.faulted_links_unused:
            notes.append(RunNote(NoteCode.LINKS_UNUSED, LINKS_UNUSED_NOTE))
        return notes

    # Messages

    def _send_request(self, node: NodeId, client: NodeId, body: MessageBody) -> None:
        """Send a client's request to a node, subject to the faults on the link between them."""
        line = json.encode(StdioMessage(client, node, body))
        deliver = partial(self._deliver_request, node, client, body, line)
        self._memory_fabric.transmit((CLIENTS, node), 0, InFlightMessage(client, line, deliver))

    def _deliver_request(
        self, node: NodeId, client: NodeId, body: MessageBody, line: bytes
    ) -> bool:
        """Write a client's request to a node's stdin, and return whether the node was up.

        If the node is down, the client receives an error response. `line` is the encoded message,
        and `body` is its parsed body.
        """
        if self._deliver_to_node(CLIENTS, node, body, line):
            return True
        response = {"type": "error", "code": NODE_DOWN_CODE, "text": f"{node} is down"}
        response["in_reply_to"] = body["msg_id"]
        asyncio.get_running_loop().call_soon(self._on_response, node, client, response)
        return False

    def _deliver_to_node(
        self, source: NodeId, node: NodeId, body: MessageBody, line: bytes
    ) -> bool:
        """Write a message to a node's stdin, and return whether the node was up."""
        if self._nodes[node].process is None:
            return False
        self._launcher.stdin[node].write_or_queue(line, immediate=source in self._services)
        self._notify_triggers(node, RECEIVES, body, source)
        return True

    def _notify_triggers(self, node: NodeId, verb: str, body: MessageBody, peer: NodeId) -> None:
        if peer in self._services:  # A built-in service is neither a node nor a client.
            peer = ""
        self.triggers.on_typed_event(node, verb, str(body.get("type")), peer)

    def _on_stdout_line(self, member: ClusterMember, line: bytes) -> None:
        """Parse a line from a node's stdout as a message, and send it to its destination.

        A response to the harness's own initialization request completes that request.
        """
        try:
            message = json.decode(line, type=StdioMessage)
        except JSON_DECODE_ERRORS as error:
            self._report_protocol_error(member, line, str(error))
            return
        if message.dest != HARNESS_CLIENT_ID:
            self._notify_triggers(member.name, SENDS, message.body, message.dest)
            if not self._route_message(member.name, message, line):
                self._report_protocol_error(member, line, f"there is no node {message.dest!r}")
        else:
            member.resolve_request(message.body)

    def _route_message(self, source: NodeId, message: StdioMessage, line: bytes) -> bool:
        """Send a message to a node, service or client. Return False if the target is unknown.

        `source` is the node or service that wrote the message. This differs from `message.src` when
        a node forwards a client's request. `line` is the encoded form of `message`.
        """
        target = message.dest
        if target in self._nodes:
            deliver = partial(self._deliver_to_node, source, target, message.body, line)
            in_flight = InFlightMessage(source, line, deliver)
            self._memory_fabric.transmit((source, target), self._sample_latency(), in_flight)
        elif target in self._services:
            in_flight = InFlightMessage(source, line, lambda: self._deliver_to_service(message))
            self._memory_fabric.transmit((source, target), self._sample_latency(), in_flight)
        elif target.startswith("c"):
            in_flight = InFlightMessage(
                source, line, lambda: self._deliver_to_client(source, message)
            )
            self._memory_fabric.transmit((source, CLIENTS), 0, in_flight)
        else:
            return False
        return True

    def _deliver_to_client(self, source: NodeId, message: StdioMessage) -> bool:
        """Pass a node's response to the client that it addresses, and return True (delivered)."""
        self._on_response(source, message.dest, message.body)
        return True

    def _deliver_to_service(self, request: StdioMessage) -> bool:
        """Let a built-in service, such as a key-value store, answer a request. Return True."""
        service = self._services[request.dest]
        body = request.body
        reply = {**service.handle_request(request.src, body), "in_reply_to": body.get("msg_id")}
        response = StdioMessage(request.dest, request.src, reply)
        self._route_message(request.dest, response, json.encode(response))
        return True

    def _log_message(
        self, in_flight: InFlightMessage, sent_at: Nanos, ended_at: Nanos, is_lost: bool
    ) -> None:
        """Log a delivery or loss. The times are readings of the monotonic clock."""
        if self.origin:
            start = self.origin + self._options.warmup + self.stalled_time
            self._message_log.write(
                sent_at - start, ended_at - start, in_flight.sender, in_flight.line, is_lost=is_lost
            )

    def _sample_latency(self) -> Nanos:
        return self._system.sample_latency(self._latency_rng)

    def _report_protocol_error(self, member: ClusterMember, line: bytes, reason: str) -> None:
        """Report an invalid line on a node's stdout, at most once for each node."""
        text = (
            f"node {member.name} wrote a line that is not a valid message ({reason}): "
            f"{truncate_middle(line.decode(errors='replace'))!r}. Standard output is for "
            "messages; write logs to standard error"
        )
        error = InfrastructureError(text, code=ErrorCode.NODE_PROTOCOL_ERROR, node=member.name)
        if not member.fail_request(error) and member.name not in self._nodes_with_protocol_errors:
            self.failures.add_node_failure(error.info)
        self._nodes_with_protocol_errors.add(member.name)


class StdioLauncher:
    """The `HandshakeLauncher` of stdio programs. `on_line` receives each line that they write.

    Attributes:
        stdin: The standard input of each node's latest process.
    """

    def __init__(
        self, system: StdioSystem, on_line: Callable[[ClusterMember, bytes], None]
    ) -> None:
        self._system = system
        self._on_line = on_line
        program, *arguments = system.program
        if Path(program).is_file():  # Otherwise it is looked up in PATH.
            program = str(Path(program).absolute())
        self._command = (program, *arguments)
        self.stdin: dict[NodeId, StdinWriter] = {}

    async def reset(self, member: ClusterMember) -> None:
        """Delete the data that an earlier run left in a node's directory."""
        await member.host.call(host_files.remove_directory, member.data_dir)

    async def launch(self, member: ClusterMember) -> ProcessHandle:
        """Start a node's program, with pipes to its standard input and output."""
        await member.host.call(host_files.make_directory, member.data_dir)
        environment = {DATA_DIR_ENV_VAR: member.data_dir, **python_path_variables(self._command)}
        child_stdin, stdin_fd = os.pipe()
        stdout_fd, child_stdout = os.pipe()
        # uvloop closes a descriptor and then its file. Another thread may have reused it by then.
        stdout = os.fdopen(stdout_fd, "rb", 0, closefd=False)
        stdin = os.fdopen(stdin_fd, "wb", 0, closefd=False)
        try:
            spec = replace(
                member.describe_process(),
                environment=environment,
                argv=self._command,
                stdio=(child_stdin, child_stdout),
            )
            running = await member.start(spec)
        except BaseException:
            os.close(stdout_fd)
            os.close(stdin_fd)
            raise
        finally:
            os.close(child_stdin)
            os.close(child_stdout)
        loop = asyncio.get_running_loop()
        pipe, _ = await loop.connect_write_pipe(asyncio.BaseProtocol, stdin)
        self.stdin[member.name] = StdinWriter(pipe)
        await loop.connect_read_pipe(lambda: StdoutReader(partial(self._on_line, member)), stdout)
        return running

    async def configure(self, member: ClusterMember) -> None:
        """Send a new node its `init` message, and wait for the response."""
        await self._handshake(member, self._system.init_messages(member.name)[:1])

    async def activate(self, member: ClusterMember, origin: Nanos) -> None:
        """Finish initializing a node, and then deliver the messages queued for it.

        This sends the initialization messages that follow `init`, such as `topology`. `origin` is
        ignored.
        """
        await self._handshake(member, self._system.init_messages(member.name)[1:])
        self.stdin[member.name].flush_backlog()

    def close(self) -> None:
        """Close the standard input of all nodes."""
        for stdin in self.stdin.values():
            stdin.close()

    async def _handshake(self, member: ClusterMember, requests: Sequence[MessageBody]) -> None:
        """Send initialization requests to a node, waiting for the response to each.

        Raises:
            InfrastructureError: If the node responds with an error, exits or times out.
        """
        for msg_id, body in enumerate(requests, 1):
            line = json.encode(
                StdioMessage(HARNESS_CLIENT_ID, member.name, {**body, "msg_id": msg_id})
            )
            kind = repr(body["type"])
            send = partial(self.stdin[member.name].write_now, line)
            try:
                reply: MessageBody = await member.request(send, READY_TIMEOUT_S)
            except TimeoutError:
                event = f"did not answer {kind} in {READY_TIMEOUT_S:.0f} s"
                raise await member.make_error(ErrorCode.NODE_START_TIMEOUT, event) from None
            if reply.get("type") == "error":
                raise await member.make_error(
                    ErrorCode.NODE_START_FAILED, f"answered {kind} with an error: {reply}"
                )


class StdioConnection:
    """The clients' connection to a stdio node, with the interface that `LiveClientPool` needs."""

    def __init__(self, send: Callable[[NodeId, MessageBody], None]) -> None:
        self.send = send

    async def wait_connected(self) -> None:
        """Return immediately, because a pipe needs no connection setup."""

    def close(self) -> None:
        """Do nothing, because the cluster owns the pipes."""


class StdoutReader(asyncio.Protocol):
    """Calls `on_line` with each non-blank line that a program writes."""

    def __init__(self, on_line: Callable[[bytes], None]) -> None:
        self._on_line = on_line
        self._buffer = b""

    def data_received(self, data: bytes) -> None:
        """Split the program's output into lines, and pass each non-blank line to `on_line`."""
        *lines, self._buffer = (self._buffer + data).split(b"\n")
        for line in lines:
            if line.strip():
                self._on_line(line)


class StdinWriter:
    """Writes lines to a program's stdin, and queues them until its handshake is complete.

    Once the handshake has begun, `immediate` lines bypass the queue, because the program may need
    them to respond.
    """

    def __init__(self, pipe: asyncio.WriteTransport) -> None:
        self._pipe = pipe
        self._handshake_started = False
        self._backlog: list[bytes] | None = []

    def write_now(self, line: bytes) -> None:
        """Write a line to the program's stdin immediately, ahead of any queued lines."""
        self._handshake_started = True
        if not self._pipe.is_closing():
            self._pipe.write(line + b"\n")

    def write_or_queue(self, line: bytes, *, immediate: bool) -> None:
        """Write a line to the program's stdin, or queue it while the program initializes.

        If `immediate` is true, the line is written even during initialization, provided that the
        program has already been sent its first initialization message.
        """
        if self._backlog is None or (immediate and self._handshake_started):
            self.write_now(line)
        else:
            self._backlog.append(line)

    def flush_backlog(self) -> None:
        """Write all queued lines, and stop queueing."""
        backlog = self._backlog or ()
        self._backlog = None
        for line in backlog:
            self.write_now(line)

    def close(self) -> None:
        self._pipe.abort()


class InFlightMessage(NamedTuple):
    """A message in transit.

    Attributes:
        deliver: Called for each copy that arrives, so possibly never or twice. Returns whether the
            recipient was up.
    """

    sender: NodeId
    line: bytes
    deliver: Callable[[], bool]


class InMemoryFabric(NetworkFabric):
    """A fabric that passes messages within the controller's process, without addresses.

    Args:
        log: Called with each message, its send time, the time of its arrival or loss, and whether
            it was lost. The times are readings of the monotonic clock.
    """

    kind = "pipes"

    def __init__(
        self, rng: Random, log: Callable[[InFlightMessage, Nanos, Nanos, bool], None]
    ) -> None:
        self._random = rng.random
        self._log = log
        self._link_faults = LinkFaults()
        # The latest scheduled arrival on each link with faults.
        self._last_arrival: dict[DirectedLink, Nanos] = {}
        self._used_links: set[DirectedLink] = set()
        self._faulted_links: set[DirectedLink] = set()
        self._peer_message_count = 0
        self._link_counts: Counter[DirectedLink] = Counter()

    def count_messages(self) -> Counter[NodeId]:
        """Return how many messages each node has exchanged with others."""
        return sum_peer_messages(self._link_counts)

    def transmit(self, link: DirectedLink, latency: Nanos, in_flight: InFlightMessage) -> None:
        """Deliver a message over a link after `latency`, subject to the link's faults."""
        if CLIENTS not in link:
            self._peer_message_count += 1
        self._used_links.add(link)
        self._link_counts[link] += 1

        now = time.monotonic_ns()
        arrival = now + latency
        copy_delays: Sequence[int] = [0]
        if shapes := self._link_faults.rules_for(*link).shaping_faults:
            arrival, copy_delays, may_reorder = apply_link_faults(shapes, arrival, self._random)
            if not may_reorder:  # Preserve FIFO order, as TCP does.
                self._last_arrival[link] = arrival = max(arrival, self._last_arrival.get(link, 0))

        if not copy_delays:
            self._log(in_flight, now, arrival, True)
        for copy_delay in copy_delays:
            if arrival + copy_delay > now:
                delay = (arrival + copy_delay - now) / SECOND
                asyncio.get_running_loop().call_later(delay, self._deliver, link, in_flight, now)
            else:
                self._deliver(link, in_flight, now)

    def _deliver(self, link: DirectedLink, in_flight: InFlightMessage, sent_at: Nanos) -> None:
        """Deliver a message that is due, unless its link is partitioned, and log the outcome."""
        rules = self._link_faults.rules_for(*link)
        rules.count_dropped()
        ended_at = time.monotonic_ns()
        is_delivered = not rules.drop_faults and in_flight.deliver()
        self._log(in_flight, sent_at, ended_at, not is_delivered)

    async def apply_fault(self, action: DropLinks | ShapeLinks) -> None:
        """Start dropping or disturbing the messages on the action's links."""
        self._faulted_links.update(action.links)
        self._link_faults.add(action)

    async def heal_fault(self, tag: str) -> dict[str, int]:
        """Heal a link fault, and return the number of affected messages by effect.

        If its links never carried a message, the result is `{"unused": number of links}`. Messages
        that are already delayed keep their arrival times.
        """
        links = self._link_faults.active[tag].action.links
        counts = self._link_faults.heal(tag)
        # If the program never uses these links, a fault without effect is not an error.
        return counts or ({"unused": len(links)} if self._used_links.isdisjoint(links) else {})

    @property
    def faulted_links_unused(self) -> bool:
        """Whether link faults were injected, but only on links that never carried a message."""
        return bool(self._faulted_links) and self._used_links.isdisjoint(self._faulted_links)

    async def collect_traffic(self) -> dict[str, int]:
        """Return the number of messages among nodes and services, excluding those of clients."""
        return {"messages_between_nodes": self._peer_message_count}
