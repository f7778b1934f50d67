"""Replay a trace of a correct system, while its monitors see altered steps.

A change to an effect shows a node that did something else. A change to the received message shows
a node that acted without the justification that it really had.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from tests.golden.trace_files import trace_path
from tests.golden.trace_interpreter import TraceInterpreter
from weaklink.harness.base.errors import InvariantViolationError
from weaklink.harness.interfaces.state_machine import Effect, Persist, Send
from weaklink.harness.interfaces.system import StepMonitor


@dataclass
class ObservedStep:
    """A step as its monitor will see it. `machine` is None for a client."""

    name: str
    machine: Any
    source: str
    message: Any
    effects: list[Any]
    now: int


Tampering = Callable[[ObservedStep], None]


class _TamperingInterpreter(TraceInterpreter):
    def __init__(self, tamper: Tampering) -> None:
        super().__init__(lambda system: system)
        self._tamper = tamper

    def _check_step(
        self, monitor: StepMonitor, name: str, source: str, message: Any, effects: list[Effect]
    ) -> None:
        step = ObservedStep(name, self._nodes.get(name), source, message, list(effects), self.now)
        self._tamper(step)
        monitor.check_step(step.source, step.message, step.effects, step.now)


def find_violation(trace: str, tamper: Tampering = lambda step: None) -> str | None:
    """Return the code of the first violation, if any.

    `trace` is the name of a golden trace, or commands that are separated by semicolons.
    """
    commands = trace.split("; ") if ";" in trace else trace_path(trace).read_text().splitlines()
    interpreter = _TamperingInterpreter(tamper)
    try:
        for command in commands:
            if command and command[0] not in " #":
                interpreter.execute(command)
    except InvariantViolationError as error:
        return error.code
    return None


def _change(value: Any, changes: dict[str, Any]) -> Any:
    """Replace fields of a struct. A callable computes the new value from the struct."""
    fields = {name: new(value) if callable(new) else new for name, new in changes.items()}
    return replace(value, **fields)


def change_received(kind: type, **changes: Any) -> Tampering:
    def tamper(step: ObservedStep) -> None:
        if type(step.message) is kind:
            step.message = _change(step.message, changes)

    return tamper


def hide_received(kind: type) -> Tampering:
    def tamper(step: ObservedStep) -> None:
        if type(step.message) is kind:
            step.message = None

    return tamper


def change_output(kind: type, **changes: Any) -> Tampering:
    """Change the messages or records of a type. That may also be the payload of a message."""

    def tamper(step: ObservedStep) -> None:
        for index, effect in enumerate(step.effects):
            field = "message" if isinstance(effect, Send) else "record"
            value: Any = getattr(effect, field, None)
            if type(value) is kind:
                step.effects[index] = replace(effect, **{field: _change(value, changes)})
            elif type(getattr(value, "payload", None)) is kind:
                item = replace(value, payload=_change(value.payload, changes))
                step.effects[index] = replace(effect, message=item)

    return tamper


def drop_output(kind: type) -> Tampering:
    """Drop the messages, payloads or records of a type."""

    def is_kept(effect: Any) -> bool:
        value = getattr(effect, "message", getattr(effect, "record", None))
        return type(getattr(value, "payload", value)) is not kind

    def tamper(step: ObservedStep) -> None:
        step.effects = list(filter(is_kept, step.effects))

    return tamper


def sync_last(kind: type) -> Tampering:
    """Move the writes of a type of record behind the other effects of their step."""

    def tamper(step: ObservedStep) -> None:
        step.effects.sort(
            key=lambda effect: type(effect) is Persist and type(effect.record) is kind
        )

    return tamper


def after(kind: type, action: Callable[[ObservedStep], object]) -> Tampering:
    """Alter each step that handles a message of a type, or its node's state."""

    def tamper(step: ObservedStep) -> None:
        if type(step.message) is kind:
            action(step)

    return tamper


def add_effect(kind: type, make_effect: Callable[[ObservedStep], Effect]) -> Tampering:
    """Add an effect to each step that handles a message of a type."""
    return after(kind, lambda step: step.effects.append(make_effect(step)))
