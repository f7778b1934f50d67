"""What the controller and the interpreter say to one another, as bytes: steps, and the commands
that follow from them."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.driver import (
    DriverCommand,
    InjectCommand,
    InvokeCommand,
    StopCommand,
    WakeCommand,
)
from weaklink.harness.history.op import Op

# the variable by which the controller learns the user's PYTHONPATH
USER_PYTHONPATH_VAR = "WEAKLINK_PYTHONPATH"


class InterpreterCall(Struct, frozen=True, array_like=True):
    """A step of the interpreter: its name, the time, and the operation that it is about."""

    method: str
    now: Nanos
    op: Op | None = None


class WireCommand(Struct, frozen=True, array_like=True):
    """A command: an operation for this thread's client, or (-1) for the nemesis; without an
    operation a time to wake up at, or (-1) the end."""

    thread_or_time: int
    op: Op | None = None


encode = msgspec.msgpack.Encoder().encode
decode_call = msgspec.msgpack.Decoder(InterpreterCall).decode
_decode_wire_commands = msgspec.msgpack.Decoder(list[WireCommand]).decode


def encode_commands(commands: Sequence[DriverCommand]) -> bytes:
    """Commands as bytes."""
    return encode([_to_wire(command) for command in commands])


def _to_wire(command: DriverCommand) -> WireCommand:
    if isinstance(command, InvokeCommand):
        return WireCommand(command.thread, command.op)
    if isinstance(command, InjectCommand):
        return WireCommand(-1, command.op)
    return WireCommand(command.time if isinstance(command, WakeCommand) else -1)


def decode_commands(data: bytes) -> list[DriverCommand]:
    """The commands again."""
    return [_from_wire(wire) for wire in _decode_wire_commands(data)]


def _from_wire(wire: WireCommand) -> DriverCommand:
    if wire.op is None:
        return StopCommand() if wire.thread_or_time < 0 else WakeCommand(wire.thread_or_time)
    return (
        InjectCommand(wire.op)
        if wire.thread_or_time < 0
        else InvokeCommand(wire.thread_or_time, wire.op)
    )
