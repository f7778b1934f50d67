"""Recover a live node's states and effects by passing its captured inputs to a new state machine.

A state machine is pure and seeded, so this costs nothing during the run. The result is used only if
the new state machine sends the same messages as the real one did.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import msgspec

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.drivers.live.capture.reader import CapturedEvent
from weaklink.harness.drivers.live.capture.writer import DISCARD, RECEIVE, SEND, START, TIMER
from weaklink.harness.interfaces.state_machine import Effect, NodeStateMachine, Send
from weaklink.harness.interfaces.system import StateMachineSystem
from weaklink.harness.recording.focus import TimeWindow


class ReplayMismatchError(Exception):
    """A replayed node did not send what the real one had sent."""


class PayloadDecoder:
    """Decodes the payloads of one system's captured events."""

    def __init__(self, system: StateMachineSystem) -> None:
        self.decode_message = msgspec.msgpack.Decoder(system.message).decode
        self._start_type = tuple[str, list[system.record]]  # type: ignore[name-defined]

    def decode(self, event: CapturedEvent) -> Any:
        """Return an event's payload, whose type depends on the event's kind."""
        if event.kind in (RECEIVE, SEND, DISCARD):
            return self.decode_message(event.body.payload)
        if event.kind == START:
            return msgspec.msgpack.decode(event.body.payload, type=self._start_type)
        return msgspec.msgpack.decode(event.body.payload)


class IncarnationReplay:
    """The replay of one process of a node. All times are those of the capture.

    Args:
        system: Creates the state machine.
        seed: The run's seed.
        describe: Returns the formatted state of a state machine.

    Attributes:
        effects: The effects of each step in the windows, by its time.
        states: The state after each step in the windows, and after the last step before each.
    """

    def __init__(
        self,
        system: StateMachineSystem,
        seed: int | str,
        describe: Callable[[NodeStateMachine], dict[str, str]],
    ) -> None:
        self._system = system
        self._seed = seed
        self._describe = describe
        self._decoder = PayloadDecoder(system)
        self._expected_sends: deque[tuple[Nanos, Send]] = deque()  # With the times of their steps.
        self.effects: dict[Nanos, Sequence[Effect]] = {}
        self.states: dict[Nanos, dict[str, str]] = {}

    def run(self, events: Iterable[CapturedEvent], windows: Sequence[TimeWindow]) -> None:
        """Replay steps, and fill in `effects` and `states`.

        Args:
            events: The process's first steps, and their SEND events.
            windows: Disjoint, ordered windows. The last one does not end before the last step.

        Raises:
            ReplayMismatchError: If the replay differs from the capture.
            Exception: Whatever the state machine raises.
        """
        remaining = deque(windows)
        last_step = None
        for event in events:
            if event.kind == SEND:
                self._verify_send(event)
                continue

            window_start, window_end = remaining[0]
            if window_start <= event.time:
                self._save_state(last_step)
            while window_end < event.time:
                remaining.popleft()
                window_start, window_end = remaining[0]

            effects = list(self._call_state_machine(event))
            for effect in effects:
                if type(effect) is Send:
                    self._expected_sends.append((event.time, effect))
            if window_start <= event.time:
                self.effects[event.time] = effects
            last_step = event.time
        self._save_state(last_step)

    def _save_state(self, step: Nanos | None) -> None:
        if step is not None:
            self.states[step] = self._describe(self._machine)

    def _call_state_machine(self, event: CapturedEvent) -> Iterable[Effect]:
        body = event.body
        payload = self._decoder.decode(event)
        if event.kind == START:
            stream_name, records = payload
            rng = random_stream(self._seed, stream_name)
            self._machine: NodeStateMachine = self._system.node(body.actor, rng)
            return self._machine.start(records, body.now)
        if event.kind == TIMER:
            return self._machine.on_timer(payload, body.now)
        return self._machine.receive(body.peer, payload, body.now)

    def _verify_send(self, event: CapturedEvent) -> None:
        """Compare a captured message with the oldest unmatched Send, as messages leave in order."""
        if not self._expected_sends:
            raise ReplayMismatchError
        step, send = self._expected_sends.popleft()
        if step != event.cause or send.to != event.body.peer:
            raise ReplayMismatchError
        encoded = msgspec.msgpack.encode(send.message)
        if encoded == bytes(event.body.payload):
            return
        # Each process encodes a set in its own order.
        if self._decoder.decode_message(encoded) != self._decoder.decode(event):
            raise ReplayMismatchError
