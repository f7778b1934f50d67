"""Hold programs at the file operations that trigger faults, and record those operations.

A node's tracker (disks/tracker.py) keeps a thread in a matching system call while the
generator hears of it. If no fault starts, the call continues. Otherwise the thread gets SIGSTOP,
which stops its process before the thread executes another instruction:

- A creation, rename or deletion is executed first.
- A sync is not. The kernel repeats the call when the process continues.

The fault is injected once the thread has stopped. Unlike a thread that waits in a system call, a
stopped one can be paused, and its process's other threads do not run on.
"""

from __future__ import annotations

import asyncio
import marshal
import os
import signal
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.disks import file_calls, seccomp, seccomp_filter, tracker_names
from weaklink.harness.drivers.live.nodes.member import ClusterMember
from weaklink.harness.drivers.live.platforms.host import HostGroup, ProcessHandle, ProcessSpec
from weaklink.harness.drivers.live.processes import libc, process_tree
from weaklink.harness.history.nemesis_pairing import find_package_name
from weaklink.harness.history.op import Op
from weaklink.harness.results.file_events import FileEvent, write_file_events
from weaklink.nemesis.actions import (
    Action,
    DropLinks,
    FailDiskCalls,
    FillDisk,
    KillNode,
    PauseNode,
    PowerFailure,
    ResetConnections,
    ShapeLinks,
    SlowDisk,
)
from weaklink.nemesis.runtime.file_operations import DELETES, RARE, RENAMES, SYNCS, FileOperation
from weaklink.nemesis.runtime.triggers import HOLDING_VERBS, TriggerSet, describe_file_operation

MAX_HOLD = 3 * SECOND  # A fault may be waiting for another one, which needs the held node.
MAX_SIGNAL_DELAY = SECOND // 2
MAX_RECORDED_EVENTS = 100_000
STATE_POLL_INTERVAL_S = 0.001
# These complete without the help of any node. Every other action ends the hold as it begins.
_UnaidedAction = (
    KillNode
    | PowerFailure
    | PauseNode
    | DropLinks
    | ShapeLinks
    | ResetConnections
    | SlowDisk
    | FillDisk
    | FailDiskCalls
)


class _MatchedCall(Struct, eq=False):
    """A system call that matches a trigger. `stopping` is the task that stops its thread."""

    member: ClusterMember
    process: ProcessHandle
    tid: int
    time: Nanos
    description: str  # As in the `trigger` of a nemesis operation.
    stopping: asyncio.Task[None] | None = None


class _Hold(Struct):
    """One fault's claim on a call. `duration` is None until the fault releases it."""

    call: _MatchedCall
    timer: asyncio.TimerHandle
    duration: Nanos | None = None
    has_expired: bool = False


class FileWatcher:
    """The controller's end of the channels to the nodes' trackers.

    Attributes:
        is_attached: Whether the nodes' file operations are intercepted.
    """

    def __init__(self, triggers: TriggerSet, run_directory: Path, *, is_recording: bool) -> None:
        self.is_attached = False
        self._triggers = triggers
        self._run_directory = run_directory
        self._is_recording = is_recording
        self._loop = asyncio.get_running_loop()
        self._has_started = False
        self._now: Callable[[], Nanos] = lambda: 0
        self._channels: set[socket.socket] = set()
        self._events: list[FileEvent] = []
        self._reported_call: _MatchedCall | None = None  # Set while the generator hears of it.
        self._stopped_calls: list[_MatchedCall] = []
        self._holds: dict[str, _Hold] = {}  # By the package of the pending nemesis operation.

    def attach(self, hosts: HostGroup, members: Iterable[ClusterMember]) -> None:
        """Have the nodes start with a tracker, if the run needs one and the hosts allow it.

        Raises:
            InfrastructureError: If a trigger cannot work without a tracker.
        """
        if not (self._is_recording or self._triggers.has_verb(*HOLDING_VERBS)):
            return
        if hosts.kind in ("local", "namespaces"):
            reason = seccomp_filter.explain_unholdable()
        else:
            reason = f"the nodes are not ordinary processes of this machine (hosts: {hosts.kind})"
        if not reason:
            self.is_attached = True
            for member in members:
                member.prepare_process = partial(self._add_tracker, member)
            return
        # A search uses `rare` on any machine. If it never fires, the run says so.
        held = self._triggers.list_triggers(SYNCS, RENAMES, DELETES)
        if triggers := [trigger for trigger in held if not trigger.endswith(f" {RARE}")]:
            raise InfrastructureError(
                f"cannot hold a node for the trigger `{triggers[0]}`: {reason}",
                code=ErrorCode.DISK_FAULTS_UNAVAILABLE,
                hint="Use a `creates`, `writes` or `logs` trigger, which can be polled",
            )

    def start(self, now: Callable[[], Nanos]) -> None:
        """Begin to fire triggers and to record. `now` reads the history's clock."""
        self._now = now
        self._has_started = True

    def close(self) -> None:
        """Disconnect the trackers, which then let every call continue, and save the record."""
        for hold in self._holds.values():
            hold.timer.cancel()
            if hold.call.stopping:
                hold.call.stopping.cancel()
        for channel in list(self._channels):
            self._close_channel(channel)
        if self.is_attached and self._is_recording and self._has_started:
            write_file_events(self._run_directory, self._events)

    # The life of a nemesis operation

    def on_invocation(self, op: Op) -> None:
        """Hold the call that is being reported, if it has triggered this nemesis operation."""
        call = self._reported_call
        if call and isinstance(op.value, dict) and op.value.get("trigger") == call.description:
            package = find_package_name(op)
            timer = self._loop.call_later(MAX_HOLD / SECOND, self._expire, package)
            self._holds[package] = _Hold(call, timer)

    async def wait_until_held(self, op: Op) -> None:
        """Wait until the thread that has triggered an operation, if any, has stopped."""
        hold = self._holds.get(find_package_name(op))
        if hold and hold.call.stopping:
            await hold.call.stopping

    def on_action(self, op: Op, action: Action) -> None:
        """Release the node that is held for `op`, if `action` may need a running node."""
        hold = self._holds.get(find_package_name(op))
        if hold is None:
            return
        if isinstance(action, KillNode | PowerFailure) and action.node == hold.call.member.name:
            hold.timer.cancel()  # However slow the kill is, the node must not continue.
        elif not isinstance(action, _UnaidedAction):
            self._loop.call_soon(self._release, hold)

    def complete_op(self, completion: Op) -> Op:
        """Release the node that is held for an operation, and add the evidence of the hold."""
        hold = self._holds.pop(find_package_name(completion), None)
        if hold is None:
            return completion
        self._release(hold)
        evidence = {"node_held_for": hold.duration}
        if hold.has_expired:
            evidence["hold_expired"] = True
        return replace(completion, value=completion.value | evidence)

    def is_holding(self, member: ClusterMember | None = None) -> bool:
        """Return whether this node, or with None any node, is held for a fault."""
        return any(
            hold.duration is None and member in (None, hold.call.member)
            for hold in self._holds.values()
        )

    def _expire(self, package: str) -> None:
        hold = self._holds[package]
        hold.has_expired = True
        self._release(hold)

    def _release(self, hold: _Hold) -> None:
        if hold.duration is not None:
            return
        hold.duration = self._now() - hold.call.time
        hold.timer.cancel()
        member = hold.call.member
        if self.is_holding(member):
            return
        for call in [call for call in self._stopped_calls if call.member is member]:
            self._stopped_calls.remove(call)
            if member.process is call.process and not member.paused:
                with suppress(ProcessLookupError):
                    os.kill(call.tid, signal.SIGCONT)

    # The channels

    @contextmanager
    def _add_tracker(self, member: ClusterMember, spec: ProcessSpec) -> Iterator[ProcessSpec]:
        channel, tracker_end = socket.socketpair(type=socket.SOCK_SEQPACKET)
        channel.setblocking(False)
        _send(channel, self._triggers.list_triggers(*HOLDING_VERBS), self._is_recording)
        self._channels.add(channel)
        self._loop.add_reader(channel, self._receive, member, member.incarnation, channel)
        with tracker_end:
            fd = tracker_end.fileno()
            yield replace(
                spec,
                argv=seccomp.ensure_tracker(member.directory, spec.argv),
                environment={**spec.environment, tracker_names.CHANNEL_VARIABLE: str(fd)},
                inherited_fds=(fd,),
            )

    def _close_channel(self, channel: socket.socket) -> None:
        self._channels.remove(channel)
        self._loop.remove_reader(channel)
        channel.close()

    def _receive(self, member: ClusterMember, incarnation: int, channel: socket.socket) -> None:
        try:
            message = marshal.loads(channel.recv(file_calls.MAX_MESSAGE_BYTES))
        except (EOFError, ConnectionError):
            self._close_channel(channel)
            return
        match message:
            case (file_calls.RECORD, verb, path):
                if self._has_started and len(self._events) < MAX_RECORDED_EVENTS:
                    self._events.append(FileEvent(self._now(), member.name, verb, path))
            case (file_calls.READ_PATH, number, tid, address):
                path = ""
                with suppress(OSError, OverflowError):
                    path = seccomp.read_path(tid, address)
                _send(channel, number, path)
            case (file_calls.MATCH, number, sent_s, tid, *operation):
                answer = partial(_send, channel, number)
                is_waiting = time.monotonic() - sent_s < file_calls.ANSWER_TIMEOUT_S / 2
                # A node that is shutting down cannot be held: its next fault waits for its exit.
                is_running = member.is_active() and not member.killed
                is_current = self._has_started and incarnation == member.incarnation
                if is_waiting and is_running and is_current:
                    self._fire_triggers(member, tid, FileOperation(*operation), answer)
                else:
                    answer(False)

    def _fire_triggers(
        self,
        member: ClusterMember,
        tid: int,
        operation: FileOperation,
        answer: Callable[[bool], None],
    ) -> None:
        assert member.process is not None
        description = f"{member.name} {describe_file_operation(operation)}"
        call = _MatchedCall(member, member.process, tid, self._now(), description)
        self._reported_call = call
        self._triggers.on_file_operation(member.name, operation)
        self._reported_call = None
        if not any(hold.call is call for hold in self._holds.values()):
            answer(False)
            return
        with suppress(ProcessLookupError):
            libc.signal_thread(tid, signal.SIGSTOP)
        self._stopped_calls.append(call)
        call.stopping = self._loop.create_task(self._await_stop(call, answer))

    async def _await_stop(self, call: _MatchedCall, answer: Callable[[bool], None]) -> None:
        # The signal wakes the thread, which then sleeps uninterruptibly ("D"). Some kernels drop
        # an answer that arrives in between.
        await self._await_state(call.tid, b"DTtZX", call.time + MAX_SIGNAL_DELAY)
        answer(True)
        await self._await_state(call.tid, b"TtZX", call.time + MAX_HOLD)

    async def _await_state(self, tid: int, states: bytes, deadline: Nanos) -> None:
        while self._now() < deadline:
            if process_tree.read_thread_state(tid, tid) in states:
                return
            await asyncio.sleep(STATE_POLL_INTERVAL_S)


def _send(channel: socket.socket, *message: Any) -> None:
    with suppress(OSError):  # The node was killed.
        channel.send(marshal.dumps(message))
