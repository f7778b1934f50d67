"""The live cluster of programs that exchange JSON lines over standard input and output.

The programs are children of the controller, which routes every message and applies link faults
to it. No port is opened, and no privileges are needed. See contracts/stdio_node.py.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from msgspec import json

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, shortened
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Setup
from weaklink.harness.contracts.nemesis import CLIENTS, ClockFault, Cut, Link, Outcome, Shape
from weaklink.harness.contracts.stdio_node import Body, Envelope, StdioSystem
from weaklink.harness.drivers.live import host_files
from weaklink.harness.drivers.live.cluster import RESPONSE_TIMEOUT_S, Cluster
from weaklink.harness.drivers.live.hosts.host import Running
from weaklink.harness.drivers.live.hosts.probe import modules
from weaklink.harness.drivers.live.member import Member
from weaklink.harness.drivers.live.network.fabric import Fabric
from weaklink.harness.drivers.live.options import LiveOptions
from weaklink.harness.drivers.live.supervisor import READY_TIMEOUT_S
from weaklink.harness.faults.link_rules import Disturbances, bent
from weaklink.harness.faults.triggers import RECEIVES, SENDS
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import UNREADABLE
from weaklink.harness.store.message_log import MessageLog

HARNESS = "c1000000"  # The client ID of handshake messages. No real client has so high a number.
DATA = "WEAKLINK_DATA"  # The environment variable that names a program's data directory.
DOWN = 1  # The error code of a request to a node that is down.
IDLE = "nodes never sent one another a message, so faults of the links between them changed nothing"

Received = Callable[[NodeId, NodeId, Body], None]  # Takes the node, the client and the message.


class StdioCluster(Cluster):
    """A cluster whose nodes exchange messages through the controller, over pipes."""

    def __init__(self, setup: Setup, folder: Path, options: LiveOptions) -> None:
        super().__init__(setup, folder, options)
        assert isinstance(setup.system, StdioSystem)
        self._system = setup.system
        self._launcher = StdioLauncher(self._system, self._said)
        self._services = self._system.new_services(stream(setup.seed, "services"))
        self._latency = stream(setup.seed, "latency")
        self.fabric = self._wires = Wires(stream(setup.seed, "network"), self._log_message)
        self._received: Received  # Set when the clients connect.
        self._accused: set[NodeId] = set()
        self._log = MessageLog(folder)

    async def open(self) -> None:
        await self.hosts.open()
        await self._start_all(self._launcher)

    async def close(self) -> None:
        await super().close()
        self._launcher.close()
        self._log.close()

    def connect(self, node: NodeId, received: Received) -> Line:
        """Return the clients' connection to a node. `received` gets the responses of all nodes."""
        self._received = received
        return Line(partial(self._send, node))

    async def start(self, node: NodeId, *, serves: bool = False) -> Outcome:
        await self._supervisor.restart(self._nodes[node], self._launcher, self.origin)
        return Outcome(True)

    async def wipe(self, node: NodeId) -> Outcome:
        member = self._nodes[node]
        return Outcome(True, "", {"files": await member.host.call(host_files.remove, member.data)})

    async def crash(self, node: NodeId, *, torn: bool) -> Outcome:
        """Kill a node. Its writes are not tracked, so none of them is lost."""
        return await self.kill(node)

    async def set_clock(self, action: ClockFault) -> Outcome:
        return Outcome(False, f"{self._system.name!r} does not support clock faults")

    async def dump(self, node: NodeId, limit: float = RESPONSE_TIMEOUT_S) -> Dump | None:
        """Return None, because the protocol has no request for a node's state."""
        return None

    async def notes(self) -> Sequence[RunNote]:
        """Return a note if link faults had no effect because the nodes never used the links."""
        return (RunNote(NoteCode.LINKS_UNUSED, IDLE),) * self._wires.are_idle

    # --- messages

    def _send(self, node: NodeId, client: NodeId, body: Body) -> None:
        """A client asks."""
        line = json.encode(Envelope(client, node, body))
        asked = partial(self._asked, node, client, body, line)
        self._wires.carry((CLIENTS, node), 0, Parcel(client, line, asked))

    def _asked(self, node: NodeId, client: NodeId, body: Body, line: bytes) -> bool:
        """A request has arrived; where the program is down, it is refused as a connection is."""
        if self._tell(node, body, line):
            return True
        answer = {"type": "error", "code": DOWN, "text": f"{node} is down"}
        answer["in_reply_to"] = body["msg_id"]
        asyncio.get_running_loop().call_soon(self._received, node, client, answer)
        return False

    def _tell(self, node: NodeId, body: Body, line: bytes, *, at_once: bool = False) -> bool:
        """A message has arrived; nobody hears it where the program is down."""
        if self._nodes[node].running is None:
            return False
        self._launcher.stdin[node].hear(line, at_once=at_once)
        self.awaited.named(node, RECEIVES, str(body.get("type")))
        return True

    def _said(self, member: Member, line: bytes) -> None:
        """A program has written a line."""
        try:
            message = json.decode(line, type=Envelope)
        except UNREADABLE as error:
            self._accuse(member, line, str(error))
            return
        if message.dest != HARNESS:
            self.awaited.named(member.name, SENDS, str(message.body.get("type")))
            if not self._pass_on(member.name, message, line):
                self._accuse(member, line, f"there is no node {message.dest!r}")
        else:
            member.resolve_request(message.body)

    def _pass_on(self, source: NodeId, message: Envelope, line: bytes) -> bool:
        """Take a message to whom it is for; False where there is no such name. `source` wrote it,
        and may have done so in a client's name, whose request it passes on."""
        to = message.dest
        if to in self._nodes:
            is_answer = source in self._services
            arrive = partial(self._tell, to, message.body, line, at_once=is_answer)
            parcel = Parcel(source, line, arrive)
            self._wires.carry((source, to), self._delay(), parcel)
        elif to in self._services:
            parcel = Parcel(source, line, lambda: self._serve(message))
            self._wires.carry((source, to), self._delay(), parcel)
        elif to.startswith("c"):
            parcel = Parcel(source, line, lambda: self._answer(source, message))
            self._wires.carry((source, CLIENTS), 0, parcel)
        else:
            return False
        return True

    def _answer(self, source: NodeId, message: Envelope) -> bool:
        """An answer has arrived at a client."""
        self._received(source, message.dest, message.body)
        return True

    def _serve(self, request: Envelope) -> bool:
        """A request has arrived at a service."""
        service, body = self._services[request.dest], request.body
        reply = {**service.answer(request.src, body), "in_reply_to": body.get("msg_id")}
        answer = Envelope(request.dest, request.src, reply)
        self._pass_on(request.dest, answer, json.encode(answer))
        return True

    def _log_message(self, parcel: Parcel, sent: Nanos, ended: Nanos, is_lost: bool) -> None:
        """Write down what became of a message, once the run has started."""
        if self.origin:
            start = self.origin + self._options.warmup + self.stood
            self._log.write(sent - start, ended - start, parcel.by, parcel.line, is_lost=is_lost)

    def _delay(self) -> Nanos:
        return self._system.latency(self._latency)

    def _accuse(self, member: Member, line: bytes, why: str) -> None:
        """A program wrote what is no message: the run says so, once of each node."""
        text = (
            f"node {member.name} wrote a line that is no message ({why}): "
            f"{shortened(line.decode(errors='replace'))!r}. Standard output is for messages, "
            "standard error for everything else"
        )
        error = InfrastructureError(text, code=ErrorCode.NODE_PROTOCOL_ERROR, node=member.name)
        if not member.fail_request(error) and member.name not in self._accused:
            self.node_failures.append(error.info)
        self._accused.add(member.name)


class StdioLauncher:
    """The `HandshakeLauncher` of stdio programs. `on_line` receives each line that they write.

    Attributes:
        stdin: The standard input of each node's latest process.
    """

    def __init__(self, system: StdioSystem, on_line: Callable[[Member, bytes], None]) -> None:
        self._system = system
        self._on_line = on_line
        program, *arguments = system.program
        if Path(program).is_file():  # Otherwise it is looked up in PATH.
            program = str(Path(program).absolute())
        self._command = (program, *arguments)
        self.stdin: dict[NodeId, Ears] = {}

    async def reset(self, member: Member) -> None:
        await member.host.call(host_files.remove, member.data)

    async def launch(self, member: Member) -> Running:
        await member.host.call(host_files.make, member.data)
        environment = {DATA: member.data, **modules(self._command)}
        child_stdin, stdin_fd = os.pipe()
        stdout_fd, child_stdout = os.pipe()
        stdout, stdin = os.fdopen(stdout_fd, "rb", 0), os.fdopen(stdin_fd, "wb", 0)
        try:
            running = await member.start(
                environment, argv=self._command, stdio=(child_stdin, child_stdout)
            )
        except BaseException:
            stdout.close()
            stdin.close()
            raise
        finally:
            os.close(child_stdin)
            os.close(child_stdout)
        loop = asyncio.get_running_loop()
        pipe, _ = await loop.connect_write_pipe(asyncio.BaseProtocol, stdin)
        self.stdin[member.name] = Ears(pipe)
        await loop.connect_read_pipe(lambda: Mouth(partial(self._on_line, member)), stdout)
        return running

    async def configure(self, member: Member) -> None:
        await self._handshake(member, self._system.greetings(member.name)[:1])

    async def activate(self, member: Member, origin: Nanos) -> None:
        await self._handshake(member, self._system.greetings(member.name)[1:])
        self.stdin[member.name].open()

    async def ran_out_of_space(self, member: Member, exit_code: int) -> bool:
        return False  # Stdio programs do not support disk faults.

    def close(self) -> None:
        """Close the standard input of all nodes."""
        for stdin in self.stdin.values():
            stdin.close()

    async def _handshake(self, member: Member, requests: Sequence[Body]) -> None:
        """Send requests one at a time. Raise InfrastructureError if one fails."""
        for msg_id, body in enumerate(requests, 1):
            line = json.encode(Envelope(HARNESS, member.name, {**body, "msg_id": msg_id}))
            kind = repr(body["type"])
            send = partial(self.stdin[member.name].greet, line)
            try:
                reply: Body = await member.request(send, READY_TIMEOUT_S)
            except TimeoutError:
                event = f"did not answer {kind} in {READY_TIMEOUT_S:.0f} s"
                raise await member.error(ErrorCode.NODE_START_TIMEOUT, event) from None
            if reply.get("type") == "error":
                raise await member.error(
                    ErrorCode.NODE_START_FAILED, f"answered {kind} with an error: {reply}"
                )


class Line:
    """The clients' connection with a node, as Clients have it."""

    def __init__(self, send: Callable[[NodeId, Body], None]) -> None:
        self.send = send

    async def up(self) -> None:
        """Nothing to wait for: a pipe is always there."""

    def close(self) -> None:
        """There is nothing to close."""


class Mouth(asyncio.Protocol):
    """What a program writes, line by line."""

    def __init__(self, heard: Callable[[bytes], None]) -> None:
        self._heard = heard
        self._rest = b""

    def data_received(self, data: bytes) -> None:
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            if line.strip():
                self._heard(line)


class Ears:
    """What a program reads. Until it has answered all greetings, messages wait; but for those that
    it may need for its answer, once it has been greeted."""

    def __init__(self, pipe: asyncio.WriteTransport) -> None:
        self._pipe = pipe
        self._is_greeted = False
        self._waiting: list[bytes] | None = []

    def greet(self, line: bytes) -> None:
        """Write a line at once."""
        self._is_greeted = True
        if not self._pipe.is_closing():
            self._pipe.write(line + b"\n")

    def hear(self, line: bytes, *, at_once: bool) -> None:
        """Write a line, or keep it until `open`."""
        if self._waiting is None or (at_once and self._is_greeted):
            self.greet(line)
        else:
            self._waiting.append(line)

    def open(self) -> None:
        """Write all that has waited."""
        waiting, self._waiting = self._waiting or (), None
        for line in waiting:
            self.greet(line)

    def close(self) -> None:
        """Close the pipe."""
        self._pipe.abort()


class Parcel(NamedTuple):
    """A message on its way, a `line` written `by` somebody. `arrive` is called when it arrives, be
    it never, later or twice; it returns whether anybody heard it."""

    by: NodeId
    line: bytes
    arrive: Callable[[], bool]


class Wires(Fabric):
    """A fabric in the controller's memory, where nothing has an address. `log` takes what became of
    each message: when it was sent, when it arrived or was lost (readings of the monotonic clock),
    and whether it was lost."""

    kind = "pipes"

    def __init__(self, rng: Random, log: Callable[[Parcel, Nanos, Nanos, bool], None]) -> None:
        self._random, self._log = rng.random, log
        self._disturbances = Disturbances()
        self._last: dict[Link, Nanos] = {}  # latest arrival so far, of links that are disturbed
        self._used: set[Link] = set()
        self._disturbed: set[Link] = set()
        self._between = 0

    def carry(self, link: Link, latency: Nanos, parcel: Parcel) -> None:
        """Take a message to the link's other end."""
        self._between += CLIENTS not in link
        self._used.add(link)
        now = time.monotonic_ns()
        at = now + latency
        copies: Sequence[int] = [0]
        if shapes := self._disturbances.rules(*link).shapes:
            at, copies, overtaken = bent(shapes, at, self._random)
            if not overtaken:  # as in TCP
                self._last[link] = at = max(at, self._last.get(link, 0))
        if not copies:
            self._log(parcel, now, at, True)
        for late in copies:
            if at + late > now:
                delay = (at + late - now) / SECOND
                asyncio.get_running_loop().call_later(delay, self._arrive, link, parcel, now)
            else:
                self._arrive(link, parcel, now)

    def _arrive(self, link: Link, parcel: Parcel, sent: Nanos) -> None:
        rules = self._disturbances.rules(*link)
        rules.drop()
        ended = time.monotonic_ns()
        is_heard = not rules.cuts and parcel.arrive()
        self._log(parcel, sent, ended, not is_heard)

    async def disturb(self, action: Cut | Shape) -> None:
        """Put it in force, on all its links."""
        self._disturbed.update(action.links)
        self._disturbances.disturb(action)

    async def mend(self, tag: str) -> dict[str, int]:
        """End what is in force under this tag; its counts. What is late arrives when it was to."""
        links = self._disturbances.in_force[tag].action.links
        counts = self._disturbances.mend(tag)
        # A program that does without a link is not to blame that its fault changed nothing.
        return counts or ({"unused": len(links)} if self._used.isdisjoint(links) else {})

    @property
    def are_idle(self) -> bool:
        """Whether links were disturbed, and none of them was ever used."""
        return bool(self._disturbed) and self._used.isdisjoint(self._disturbed)

    async def traffic(self) -> dict[str, int]:
        """How many messages were sent from nodes to nodes and services, and back."""
        return {"messages_between_nodes": self._between}
