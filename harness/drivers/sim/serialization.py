"""What a system of the user's own sends and persists, as real processes would have it: encoded and
decoded. So nodes share nothing. What no process could do with its effects is named."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.contracts.state_machine import Effect, Send, SetTimer
from weaklink.harness.contracts.system import StateMachineSystem
from weaklink.harness.drivers.sim.cluster import DiskWrite
from weaklink.harness.history.node_state import NodeId

EffectRoundTrip = Callable[[NodeId, Iterable[Effect] | None], Iterable[Effect]]


def make_effect_round_trip(system: StateMachineSystem) -> EffectRoundTrip | None:
    """None for a bundled system, which keeps to the rules: it runs a sixth faster without."""
    if system.is_bundled:
        return None
    encode = msgpack.Encoder().encode
    message_decoder, record_decoder = (
        msgpack.Decoder(kind) for kind in (system.message, system.record)
    )

    def round_trip_effects(node_id: NodeId, effects: Iterable[Effect] | None) -> list[Effect]:
        if not isinstance(effects, Iterable):
            problem = "None" if effects is None else f"a {type(effects).__name__}"
            raise InvariantViolationError(
                f"{node_id} returned {problem} where a list of effects is expected",
                code=ErrorCode.INVALID_EFFECT,
                node=node_id,
            )
        return [round_trip_effect(node_id, effect) for effect in effects]

    def round_trip_effect(node_id: NodeId, effect: Effect) -> Effect:
        if isinstance(effect, Send):
            return replace(
                effect, message=round_trip_value(node_id, "sends", message_decoder, effect.message)
            )
        if isinstance(effect, DiskWrite):
            return replace(
                effect, record=round_trip_value(node_id, "persists", record_decoder, effect.record)
            )
        if isinstance(effect, SetTimer) and not (
            isinstance(effect.delay, int) and effect.delay >= 0
        ):
            problem = f"{node_id} sets the timer {effect.name!r} to {effect.delay!r}"
            raise InvariantViolationError(
                f"{problem}: expected whole ns from 0 on, such as SECOND // 10",
                code=ErrorCode.INVALID_EFFECT,
                node=node_id,
            )
        if not isinstance(effect, Effect):
            problem = f"{node_id} returned a {type(effect).__name__} among its effects"
            raise InvariantViolationError(
                f"{problem}: expected Send, Persist, SetTimer and the like",
                code=ErrorCode.INVALID_EFFECT,
                node=node_id,
            )
        return effect

    def round_trip_value(node_id: NodeId, verb: str, decoder: Any, value: Any) -> Any:
        try:
            return decoder.decode(encode(value))
        except Exception as error:  # whatever it is, a node that is a process would end of it
            problem = f"{node_id} {verb} a {type(value).__name__} that its type does not allow"
            raise InvariantViolationError(
                f"{problem}: {error}", code=ErrorCode.INVALID_EFFECT, node=node_id
            ) from error

    return round_trip_effects
