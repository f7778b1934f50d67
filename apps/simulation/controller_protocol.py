"""The wire format of the controller's calls to the interpreter, and of the returned commands."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.drivers.live.platforms.host import ProcessSpec
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import (
    CheckHealthCommand,
    CompareReplicasCommand,
    DriverCommand,
    DumpStacksCommand,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    WakeCommand,
)
from weaklink.harness.plan.schema import Plan

# The environment variable that passes the user's PYTHONPATH to the controller.
USER_PYTHONPATH_VAR = "WEAKLINK_PYTHONPATH"


class NativeServerSpec(ProcessSpec, frozen=True, kw_only=True):
    """A native server to attach to the simulation. `init_argv` is that of its `LaunchSpec`."""

    init_argv: tuple[str, ...]


class DebuggedPlan(Plan):
    """The plan of a replay with `--debug`.

    Every controller imports this module, so receiving such a plan does not change the run.

    Attributes:
        stop_at: A node, and the time at which to stop it for a debugger.
    """

    stop_at: tuple[str, Nanos] | None = None


class InterpreterCall(Struct, frozen=True, array_like=True):
    """A call of an interpreter method, with the current time and the operation, if any."""

    method: str
    now: Nanos
    op: Op | None = None


class WireCommand(Struct, frozen=True, array_like=True):
    """The compact encoding of a `DriverCommand`.

    With an `op`, `thread_or_time` is the client thread, or -1 for the nemesis. Without one, it is
    the time to wake up at, or a key of `_PLAIN_COMMANDS`.
    """

    thread_or_time: int
    op: Op | None = None


_PLAIN_COMMANDS: dict[int, DriverCommand] = {
    -1: StopCommand(),
    -2: CompareReplicasCommand(),
    -3: CheckHealthCommand(),
}
_PLAIN_COMMAND_NUMBERS = {type(command): number for number, command in _PLAIN_COMMANDS.items()}

encode = msgspec.msgpack.Encoder().encode
decode_call = msgspec.msgpack.Decoder(InterpreterCall).decode
_decode_wire_commands = msgspec.msgpack.Decoder(list[WireCommand]).decode


def encode_commands(commands: Sequence[DriverCommand]) -> bytes:
    return encode(
        [_to_wire(command) for command in commands if not isinstance(command, DumpStacksCommand)]
    )


def _to_wire(command: DriverCommand) -> WireCommand:
    """Convert a driver command to the compact form in which it is sent between processes."""
    if isinstance(command, InvokeCommand):
        return WireCommand(command.thread, command.op)
    if isinstance(command, InjectCommand):
        return WireCommand(-1, command.op)
    if isinstance(command, WakeCommand):
        return WireCommand(command.time)
    return WireCommand(_PLAIN_COMMAND_NUMBERS[type(command)])


def decode_commands(data: bytes) -> list[DriverCommand]:
    return [_from_wire(wire) for wire in _decode_wire_commands(data)]


def _from_wire(wire: WireCommand) -> DriverCommand:
    """Convert a command from the compact form in which it was sent between processes."""
    if wire.op is None:
        return _PLAIN_COMMANDS.get(wire.thread_or_time) or WakeCommand(wire.thread_or_time)
    return (
        InjectCommand(wire.op)
        if wire.thread_or_time < 0
        else InvokeCommand(wire.thread_or_time, wire.op)
    )
