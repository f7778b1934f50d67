"""The base class of mutations, and the client wrapper that applies them.

Each operation passes through the mutation, which decides what is sent to the system and what the
client receives:

    class SkipRequest(Mutation):
        def intercept(self, op, now):
            if now >= self.start_time and not self.effect:
                self.effect = f"{op.f} was not sent"
                return ok(op, op.value)
            return (yield op)
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from functools import partial
from random import Random
from typing import Any

from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.rng import random_stream
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.driver import ClientWrapper, DriverConfig
from weaklink.harness.interfaces.state_machine import (
    ClientStateMachine,
    CompleteOp,
    Effect,
    Message,
)
from weaklink.harness.plan.schema import Plan

# Yields requests to the system, receives their completions, and returns the client's completion.
Interception = Generator[Op, Op, Op]


class Mutation:
    """An anomaly that is injected once per run. All clients of the run share the instance.

    Attributes:
        start_time: The anomaly is injected at the first opportunity after this time, which is
            chosen at random between 10% and 50% of the time limit.
        effect: A description of what was injected. Empty until then.
    """

    def __init__(self, plan: Plan) -> None:
        self.start_time = round(random_stream(plan.seed, "lie").uniform(0.1, 0.5) * plan.time_limit)
        self.effect = ""

    def intercept(self, op: Op, now: Nanos) -> Interception:
        """Handle one client operation, possibly injecting the anomaly.

        This generator yields each request to send to the system, receives its completion, and
        returns the completion to record. By default it forwards `op` unchanged.
        """
        return (yield op)

    def install(self, config: DriverConfig) -> DriverConfig:
        """Return a copy of `config` whose clients are wrapped by this mutation."""
        wrap_client = partial(self._wrap_client, config.wrap_client)
        return replace(config, wrap_client=wrap_client)

    def _wrap_client(
        self, inner: ClientWrapper | None, client: ClientStateMachine, name: NodeId, rng: Random
    ) -> ClientStateMachine:
        return MutatingClient(inner(client, name, rng) if inner else client, self)


class MutatingClient:
    """Wraps a client state machine, and passes its operations through a mutation.

    Several processes may share one instance.
    """

    def __init__(self, inner: ClientStateMachine, mutation: Mutation) -> None:
        self._inner = inner
        self._mutation = mutation
        self._pending: dict[Any, Interception] = {}  # By process.

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Pass a new operation to the mutation, which decides what the wrapped client sends."""
        return self._resume(self._mutation.intercept(op, now), None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Forward a message to the wrapped client, letting the mutation alter completions."""
        return self._intercept_completions(self._inner.receive(source, message, now), now)

    def on_timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Forward a timer to the wrapped client, letting the mutation alter completions."""
        return self._intercept_completions(self._inner.on_timer(name, now), now)

    def _resume(self, interception: Interception, response: Op | None, now: Nanos) -> list[Effect]:
        """Send `response` into the mutation's generator, and return the resulting effects.

        The generator either yields another request for the wrapped client, or returns the
        operation's completion.
        """
        try:
            request = interception.send(response)  # type: ignore[arg-type]
        except StopIteration as stop:
            return [CompleteOp(stop.value)]
        self._pending[request.process] = interception
        return self._intercept_completions(self._inner.invoke(request, now), now)

    def _intercept_completions(self, effects: Iterable[Effect], now: Nanos) -> list[Effect]:
        """Return the wrapped client's `effects`, after the mutation has altered results.

        The mutation is the anomaly being injected, such as a stale read. It may replace each effect
        that completes an operation with a different result or with another request. All other
        effects are kept.
        """
        forwarded: list[Effect] = []
        for effect in effects:
            if isinstance(effect, CompleteOp):
                interception = self._pending.pop(effect.op.process)
                forwarded += self._resume(interception, effect.op, now)
            else:
                forwarded.append(effect)
        return forwarded
