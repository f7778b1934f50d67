"""A client that may be lied to: what it asks for goes through a lie, which decides what the system
is asked, and what the client is told.

    class Deaf(Lie):
        def talk(self, op, now):
            if now >= self.moment and not self.effect:
                self.effect = f"{op.f} was not sent"
                return ok(op, op.value)
            return (yield op)
"""

from __future__ import annotations

from collections.abc import Collection, Generator, Iterable
from functools import partial
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.contracts.driver import ClientWrapper, DriverConfig
from weaklink.harness.contracts.nemesis import Nemesis
from weaklink.harness.contracts.state_machine import ClientStateMachine, CompleteOp, Effect, Message
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.mutation.op_semantics import READ_OPS
from weaklink.harness.plan.schema import Plan

# what the system is asked, its answers, and what the client is told
Interception = Generator[Op, Op, Op]


class Mutation:
    """One lie in one run, shared by all its clients. `effect` says what it was, and is empty until
    then.

    It is told at the first occasion after a `start_time` that is drawn: between a tenth and a half of
    the time in which clients work. `read_ops` are operations of the system that change nothing, beside
    those that are known.
    """

    description = ""  # what happens, as a table has it
    inapplicable_reason = ""  # why there is no occasion, where there is none

    def __init__(self, plan: Plan, read_ops: Collection[str] = ()) -> None:
        self.start_time = round(random_stream(plan.seed, "lie").uniform(0.1, 0.5) * plan.time_limit)
        self.read_ops = READ_OPS | frozenset(read_ops)
        self.effect = ""

    @classmethod
    def is_applicable(cls, operations: Collection[str], action_types: Collection[type]) -> bool:
        """Whether there may be an occasion, where clients do these operations and a nemesis does
        these Actions."""
        return True

    def intercept(self, op: Op, now: Nanos) -> Interception:
        """One operation of a client, from its invocation to its completion."""
        return (yield op)

    def wrap_nemesis(self, nemesis: Nemesis) -> Nemesis:
        """The run's faults, where the lie is one about them."""
        return nemesis

    def install(self, config: DriverConfig) -> DriverConfig:
        """Insert this mutation outside every client, and around the nemesis. See `SetupHook`."""
        wrap_client = partial(self._wrap_client, config.wrap_client)
        return replace(config, nemesis=self.wrap_nemesis(config.nemesis), wrap_client=wrap_client)

    def _wrap_client(
        self, inner: ClientWrapper | None, client: ClientStateMachine, name: NodeId, rng: Random
    ) -> ClientStateMachine:
        return MutatingClient(inner(client, name, rng) if inner else client, self)


class MutatingClient:
    """A ClientCore around another, for which `lie` speaks with it. Several processes may share
    one."""

    def __init__(self, inner: ClientStateMachine, mutation: Mutation) -> None:
        self._inner, self._mutation = inner, mutation
        self._pending: dict[Any, Interception] = {}  # by process

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin an operation."""
        return self._resume(self._mutation.intercept(op, now), None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Hand a message to the system's client."""
        return self._intercept_completions(self._inner.receive(source, message, now), now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Hand a timer to the system's client."""
        return self._intercept_completions(self._inner.on_timer(name, now), now)

    def _resume(self, interception: Interception, response: Op | None, now: Nanos) -> list[Effect]:
        try:
            request = interception.send(response)  # type: ignore[arg-type]
        except StopIteration as stop:
            return [CompleteOp(stop.value)]
        self._pending[request.process] = interception
        return self._intercept_completions(self._inner.invoke(request, now), now)

    def _intercept_completions(self, effects: Iterable[Effect], now: Nanos) -> list[Effect]:
        forwarded: list[Effect] = []
        for effect in effects:
            if isinstance(effect, CompleteOp):
                interception = self._pending.pop(effect.op.process)
                forwarded += self._resume(interception, effect.op, now)
            else:
                forwarded.append(effect)
        return forwarded
