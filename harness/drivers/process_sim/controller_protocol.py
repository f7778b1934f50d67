"""What the controller and the interpreter say to one another, as bytes: steps, and the commands
that follow from them."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.driver import Command, Inject, Invoke, Stop, Wake
from weaklink.harness.history.op import Op

THEIRS = "WEAKLINK_PYTHONPATH"  # the variable by which the controller learns the user's PYTHONPATH


class Step(Struct, frozen=True, array_like=True):
    """A step of the interpreter: its name, the time, and the operation that it is about."""

    name: str
    now: Nanos
    op: Op | None = None


class Told(Struct, frozen=True, array_like=True):
    """A command: an operation for this thread's client, or (-1) for the nemesis; without an
    operation a time to wake up at, or (-1) the end."""

    number: int
    op: Op | None = None


encode = msgspec.msgpack.Encoder().encode
step = msgspec.msgpack.Decoder(Step).decode
_told = msgspec.msgpack.Decoder(list[Told]).decode


def told(commands: Sequence[Command]) -> bytes:
    """Commands as bytes."""
    return encode([_as_told(command) for command in commands])


def _as_told(command: Command) -> Told:
    if isinstance(command, Invoke):
        return Told(command.thread, command.op)
    if isinstance(command, Inject):
        return Told(-1, command.op)
    return Told(command.at if isinstance(command, Wake) else -1)


def commands(data: bytes) -> list[Command]:
    """The commands again."""
    return [_as_command(one) for one in _told(data)]


def _as_command(one: Told) -> Command:
    if one.op is None:
        return Stop() if one.number < 0 else Wake(one.number)
    return Inject(one.op) if one.number < 0 else Invoke(one.number, one.op)
