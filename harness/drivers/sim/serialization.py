"""What a system of the user's own sends and persists, as real processes would have it: encoded and
decoded. So nodes share nothing. What no process could do with its effects is named."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InvariantViolated
from weaklink.harness.contracts.state_machine import Effect, Send, SetTimer
from weaklink.harness.contracts.system import StateMachineSystem
from weaklink.harness.drivers.sim.cluster import Written
from weaklink.harness.history.node_state import NodeId

Wire = Callable[[NodeId, Iterable[Effect] | None], Iterable[Effect]]


def wire_of(system: StateMachineSystem) -> Wire | None:
    """None for a bundled system, which keeps to the rules: it runs a sixth faster without."""
    if system.is_bundled:
        return None
    encode = msgpack.Encoder().encode
    messages, records = (msgpack.Decoder(kind) for kind in (system.message, system.record))

    def through(me: NodeId, effects: Iterable[Effect] | None) -> list[Effect]:
        if not isinstance(effects, Iterable):
            what = "None" if effects is None else f"a {type(effects).__name__}"
            raise InvariantViolated(
                f"{me} returned {what} where a list of effects is expected",
                code=ErrorCode.INVALID_EFFECT,
                node=me,
            )
        return [apart(me, effect) for effect in effects]

    def apart(me: NodeId, effect: Effect) -> Effect:
        if isinstance(effect, Send):
            return replace(effect, message=read(me, "sends", messages, effect.message))
        if isinstance(effect, Written):
            return replace(effect, record=read(me, "persists", records, effect.record))
        if isinstance(effect, SetTimer) and not (
            isinstance(effect.delay, int) and effect.delay >= 0
        ):
            what = f"{me} sets the timer {effect.name!r} to {effect.delay!r}"
            raise InvariantViolated(
                f"{what}: expected whole ns from 0 on, such as SECOND // 10",
                code=ErrorCode.INVALID_EFFECT,
                node=me,
            )
        if not isinstance(effect, Effect):
            what = f"{me} returned a {type(effect).__name__} among its effects"
            raise InvariantViolated(
                f"{what}: expected Send, Persist, SetTimer and the like",
                code=ErrorCode.INVALID_EFFECT,
                node=me,
            )
        return effect

    def read(me: NodeId, does: str, decoder: Any, value: Any) -> Any:
        try:
            return decoder.decode(encode(value))
        except Exception as error:  # whatever it is, a node that is a process would end of it
            what = f"{me} {does} a {type(value).__name__} that its type does not allow"
            raise InvariantViolated(
                f"{what}: {error}", code=ErrorCode.INVALID_EFFECT, node=me
            ) from error

    return through
