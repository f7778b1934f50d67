"""Validate a custom system's effects, and pass its messages and records through serialization.

Encoding and decoding each value, as real processes would, keeps simulated nodes from sharing
objects. An effect that the live driver could not execute is reported as a violation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from msgspec import msgpack
from msgspec.structs import replace

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.drivers.sim.state import DiskWrite
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.state_machine import Effect, Send, SetTimer
from weaklink.harness.interfaces.system import StateMachineSystem

EffectRoundTrip = Callable[[NodeId, Iterable[Effect] | None], Iterable[Effect]]


def make_effect_round_trip(system: StateMachineSystem) -> EffectRoundTrip | None:
    """Return a function that validates a simulated node's output, or None if unneeded.

    The output is a list of effects, such as messages to send and records to persist. The function
    encodes and decodes each message and record, as a real network or disk would.

    Systems that ship with Weaklink need no validation, and run a sixth faster without it.
    """
    if system.is_bundled:
        return None
    encode = msgpack.Encoder().encode
    message_decoder = msgpack.Decoder(system.message)
    record_decoder = msgpack.Decoder(system.record)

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
                f"{problem}: expected a non-negative integer of nanoseconds, such as SECOND // 10",
                code=ErrorCode.INVALID_EFFECT,
                node=node_id,
            )
        if not isinstance(effect, Effect):
            problem = f"{node_id} returned a {type(effect).__name__} among its effects"
            raise InvariantViolationError(
                f"{problem}: expected an effect such as Send, Persist or SetTimer",
                code=ErrorCode.INVALID_EFFECT,
                node=node_id,
            )
        return effect

    def round_trip_value(node_id: NodeId, verb: str, decoder: Any, value: Any) -> Any:
        try:
            return decoder.decode(encode(value))
        except Exception as error:  # Any exception here would crash a real node.
            problem = (
                f"{node_id} {verb} a {type(value).__name__} that does not match the system's "
                "declared type"
            )
            raise InvariantViolationError(
                f"{problem}: {error}", code=ErrorCode.INVALID_EFFECT, node=node_id
            ) from error

    return round_trip_effects
