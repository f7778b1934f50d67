"""Replay a recorded run up to some time, and then run the user's command in its guest."""

from __future__ import annotations

import hashlib
import os
import shutil
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import SECOND, Nanos, format_time
from weaklink.harness.base.errors import InfrastructureError, UserError, suggest_spelling
from weaklink.harness.base.project_imports import make_import_variables
from weaklink.harness.base.text import join_truncated
from weaklink.harness.drivers.vm.guest_output import GuestOutput
from weaklink.harness.drivers.vm.guest_run import read_variables
from weaklink.harness.drivers.vm.inputs import FileInput, RecordedFiles
from weaklink.harness.drivers.vm.machine import GuestExit, describe_guest_failure, run_guest
from weaklink.harness.drivers.vm.protocol import GuestMessage, MalformedMessageError, MessageKind
from weaklink.harness.drivers.vm.recording import compute_kernel_digest
from weaklink.harness.drivers.vm.session import messages
from weaklink.harness.drivers.vm.session.console import SessionConsole
from weaklink.harness.drivers.vm.session.files import SessionFiles
from weaklink.harness.drivers.vm.session.processes import NODE_LOG_FILE
from weaklink.harness.history.history import Call, History, encode_jsonl_line
from weaklink.harness.history.op import Op
from weaklink.harness.history.values import values_equal
from weaklink.harness.interfaces.driver import StatusCallback
from weaklink.harness.replay.guest_replay import (
    MAX_CHANGED_FILES_SHOWN,
    RecordedRun,
    explain_difference,
)
from weaklink.harness.replay.packing import load_run_result
from weaklink.harness.replay.stop_point import StopPoint, choose_stop_point
from weaklink.harness.results.replay_result import HistoryDifference, find_first_difference
from weaklink.harness.results.run_directory import load_history

SESSION_MAIN = "weaklink.harness.drivers.vm.session.session_main"
# The controller sends an event well within this time.
MAX_EVENT_DELAY = SECOND

_MESSAGE_DECODER = msgspec.msgpack.Decoder(messages.SessionMessage)


class StoppedReplay(Struct, frozen=True):
    """A replay that has just stopped.

    Attributes:
        point: Where it has stopped.
        nodes: The state of each node.
        variables: The environment variables that describe the chosen node.
        is_identical: Whether the history so far is that of the recording.
        comparison: A sentence that says so, or where and why the replay differed.
    """

    point: StopPoint
    nodes: Sequence[messages.StoppedNode]
    variables: Mapping[str, str]
    is_identical: bool
    comparison: str


class SessionResult(Struct, frozen=True):
    """How the user's command ended.

    Attributes:
        status: Its exit status.
        call: The operation of the anomaly, if the run was resumed and it has completed since.
        has_recurred: Whether that operation has the recorded outcome and result.
    """

    status: int
    call: Call | None = None
    has_recurred: bool = False


class _SessionEndedError(Exception):
    """Ends the guest when the user's command has exited."""

    def __init__(self, status: int) -> None:
        self.status = status


def stop_recorded_run(
    run: RecordedRun,
    at: str,
    node: str,
    command: Sequence[str],
    *,
    on_status: StatusCallback | None,
    on_stop: Callable[[StoppedReplay], None],
) -> SessionResult:
    """Replay a run until it stops, and run a command there with this process's standard streams.

    Args:
        run: The run to repeat.
        at: When to stop; see `choose_stop_point`.
        node: The node in whose namespaces the command runs; see `choose_stop_point`.
        command: A program of this machine and its arguments, or nothing for a shell.
        on_status: Receives progress updates until the stop.
        on_stop: Is called before the command starts.

    Raises:
        UserError: If the run has no such time or node, if a file that it read has changed, or if
            the command uses a variable that the node does not have.
        InfrastructureError: If the guest ends before the command does.
    """
    recording = run.recording
    if recording.clock_origin is None:
        raise UserError("--at: this run ended before its workload started, so it has no clock")
    history = load_history(run.directory, {})
    outcomes = load_run_result(run.directory).results
    point = choose_stop_point(at, node, history, outcomes)
    names = [path.parent.name for path in run.directory.glob(f"*/{NODE_LOG_FILE}")]
    if node and names and node not in names:
        raise UserError(f"--node: unknown node {node!r}; {suggest_spelling(node, names)}")
    _require_recorded_contents(run)

    console = SessionConsole()
    request = _create_request(point, command, console)
    recorded_files = RecordedFiles(recording.inputs, run.open_contents)
    files = SessionFiles(recorded_files, _encode_stop_command(request))
    output = GuestOutput(None, on_status)
    with ExitStack() as stack:

        def start(started: messages.SessionStarted) -> None:
            output.on_status = None
            on_stop(_describe_stop(run, history, output.ops, point, started))
            _require_variables(command, point, started)
            stack.enter_context(console.pass_all_keys())

        session = _Session(recording.clock_origin + point.time, console, output, start)
        try:
            guest_exit = run_guest(
                run.kernel,
                recording.job,
                files,
                session.receive,
                secret_variables=read_variables(recording.secret_names),
                stop=session,
            )
        except _SessionEndedError as ended:
            return _conclude(ended.status, point.call, output.ops)
    problem = f"powered off before the stop. {explain_difference(recording, guest_exit)}"
    failure = guest_exit.failure or describe_guest_failure(problem, guest_exit.console)
    message = f"{failure.message}\n{failure.fields.get('output', '')}".strip()
    raise InfrastructureError(message, code=failure.code)


class _Session:
    """The `GuestStop` that connects a guest to the console. It also receives all messages."""

    def __init__(
        self,
        time: Nanos,
        console: SessionConsole,
        output: GuestOutput,
        on_start: Callable[[messages.SessionStarted], None],
    ) -> None:
        self.time = time
        self._console = console
        self._output = output
        self._on_start = on_start
        self._input_timeout_s: float | None = None

    def receive(self, message: GuestMessage) -> None:
        if message.kind != MessageKind.SESSION:
            self._output.receive(message)
            return
        try:
            content = _MESSAGE_DECODER.decode(message.payload)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise MalformedMessageError(str(error)) from None
        match content:
            case messages.SessionStarted():
                self._on_start(content)
            case messages.CommandOutput():
                self._console.write(content)
            case messages.InputWanted():
                self._input_timeout_s = content.timeout_s
            case messages.CommandExited():
                raise _SessionEndedError(content.status)

    def read_input(self, max_bytes: int) -> bytes:
        if self._input_timeout_s is None:  # The session has not started.
            return b""
        return self._console.read_packet(max_bytes, self._input_timeout_s)


def _require_recorded_contents(run: RecordedRun) -> None:
    """Raise UserError unless the kernel, and each file that the guest read, is as recorded.

    Other files do not matter, because the recording has all that the guest saw of them.
    """
    changed = [
        path
        for path, seen in run.recording.inputs.items()
        if isinstance(seen, FileInput) and seen.digest and not _has_contents(run, path, seen.digest)
    ]
    changed.sort(key=lambda path: path.endswith(".pyc"))
    if compute_kernel_digest(run.kernel) != run.recording.kernel_digest:
        changed.insert(0, "the kernel")
    if changed:
        raise UserError(
            "--at: the run cannot be repeated exactly, because these have changed since: "
            f"{join_truncated(changed, MAX_CHANGED_FILES_SHOWN)}. Restore them, or run the plan "
            "again and stop the new run"
        )


def _has_contents(run: RecordedRun, path: str, digest: str) -> bool:
    with suppress(OSError), run.open_contents(path, digest) as file:
        return hashlib.sha256(file.read()).hexdigest() == digest
    return False


def _create_request(
    point: StopPoint, command: Sequence[str], console: SessionConsole
) -> messages.SessionRequest:
    # JSON cannot express a variable that is not UTF-8.
    environment = {
        name: os.fsencode(value).decode(errors="replace") for name, value in os.environ.items()
    }
    if not command:
        # The user's startup files would take virtual time, and replace the prompt.
        command = ("bash", "--norc") if shutil.which("bash") else ("sh",)
        environment["PS1"] = f"{point.node or 'guest'}# "
    return messages.SessionRequest(
        node=point.node,
        command=tuple(command),
        environment=environment,
        cwd=os.getcwd(),
        window_size=console.window_size,
    )


def _encode_stop_command(request: messages.SessionRequest) -> bytes:
    environment = {
        **read_variables(("LD_LIBRARY_PATH",)),
        **make_import_variables(),
        messages.REQUEST_VARIABLE: msgspec.json.encode(request).decode(),
    }
    command = [sys.executable, "-P", "-m", SESSION_MAIN]
    return msgspec.json.encode({"command": command, "environment": environment})


def _require_variables(
    command: Sequence[str], point: StopPoint, started: messages.SessionStarted
) -> None:
    """Raise UserError if the command uses a variable that has no value at this stop."""
    for name in messages.NODE_VARIABLE_PATTERN.findall(" ".join(command)):
        if name in started.variables:
            continue
        if not point.node:
            raise UserError(f"${name} needs a node: add --node")
        state = "listens on no TCP port" if "NODE_PID" in started.variables else "is down"
        raise UserError(f"${name} has no value: {point.node} {state} at {format_time(point.time)}")


def compare_until(
    recorded: Sequence[Op], replayed: Sequence[Op], time: Nanos
) -> HistoryDifference | None:
    """Return where a replay that has stopped at `time` differs from the start of a history."""
    overdue_count = sum(op.time < time - MAX_EVENT_DELAY for op in recorded)
    expected = recorded[: max(len(replayed), overdue_count)]
    return find_first_difference(map(encode_jsonl_line, expected), map(encode_jsonl_line, replayed))


def _describe_stop(
    run: RecordedRun,
    history: History,
    ops: Sequence[Op],
    point: StopPoint,
    started: messages.SessionStarted,
) -> StoppedReplay:
    comparison = f"identical to the recording so far ({len(ops):,} of {len(history):,} lines)"
    if difference := compare_until(history.ops, ops, point.time):
        cause = explain_difference(run.recording, GuestExit(None, (), ""))
        comparison = f"DIFFERS from the recording at {difference}. {cause}"
    return StoppedReplay(point, started.nodes, started.variables, difference is None, comparison)


def _conclude(status: int, recorded: Call | None, ops: Sequence[Op]) -> SessionResult:
    """Return the result of a session, with what has become of the anomaly's `recorded` call."""
    if recorded is None or recorded.invoke not in ops:
        return SessionResult(status)
    for op in ops[recorded.invoke.index + 1 :]:
        if op.process == recorded.invoke.process:
            call = Call(recorded.invoke, op)
            has_same_result = values_equal(call.result, recorded.result)
            return SessionResult(status, call, call.outcome == recorded.outcome and has_same_result)
    return SessionResult(status)
