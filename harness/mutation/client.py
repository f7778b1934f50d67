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
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import ClientWrapper, Setup
from weaklink.harness.contracts.nemesis import Nemesis
from weaklink.harness.contracts.state_machine import ClientCore, Complete, Effect, Message
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.mutation.op_semantics import ASKS
from weaklink.harness.plan.schema import Plan

Talk = Generator[Op, Op, Op]  # what the system is asked, its answers, and what the client is told


class Lie:
    """One lie in one run, shared by all its clients. `effect` says what it was, and is empty until
    then.

    It is told at the first occasion after a `moment` that is drawn: between a tenth and a half of
    the time in which clients work. `reads` are operations of the system that change nothing, beside
    those that are known.
    """

    words = ""  # what happens, as a table has it
    lacks = ""  # why there is no occasion, where there is none

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        self.moment = round(stream(plan.seed, "lie").uniform(0.1, 0.5) * plan.time_limit)
        self.reads = ASKS | frozenset(reads)
        self.effect = ""

    @classmethod
    def fits(cls, fs: Collection[str], acts: Collection[type]) -> bool:
        """Whether there may be an occasion, where clients do these operations and a nemesis does
        these Actions."""
        return True

    def talk(self, op: Op, now: Nanos) -> Talk:
        """One operation of a client, from its invocation to its completion."""
        return (yield op)

    def nemesis(self, nemesis: Nemesis) -> Nemesis:
        """The run's faults, where the lie is one about them."""
        return nemesis

    def wrap(self, setup: Setup) -> Setup:
        """Insert this mutation outside every client, and around the nemesis. See `SetupHook`."""
        wrap_client = partial(self._wrap_client, setup.wrap_client)
        return replace(setup, nemesis=self.nemesis(setup.nemesis), wrap_client=wrap_client)

    def _wrap_client(
        self, inner: ClientWrapper | None, client: ClientCore, name: NodeId, rng: Random
    ) -> ClientCore:
        return Believer(inner(client, name, rng) if inner else client, self)


class Believer:
    """A ClientCore around another, for which `lie` speaks with it. Several processes may share
    one."""

    def __init__(self, inner: ClientCore, lie: Lie) -> None:
        self._inner, self._lie = inner, lie
        self._open: dict[Any, Talk] = {}  # by process

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin an operation."""
        return self._go_on(self._lie.talk(op, now), None, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """Hand a message to the system's client."""
        return self._passed(self._inner.receive(source, message, now), now)

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """Hand a timer to the system's client."""
        return self._passed(self._inner.timer(name, now), now)

    def _go_on(self, talk: Talk, answer: Op | None, now: Nanos) -> list[Effect]:
        try:
            asked = talk.send(answer)  # type: ignore[arg-type]
        except StopIteration as over:
            return [Complete(over.value)]
        self._open[asked.process] = talk
        return self._passed(self._inner.invoke(asked, now), now)

    def _passed(self, effects: Iterable[Effect], now: Nanos) -> list[Effect]:
        passed: list[Effect] = []
        for effect in effects:
            if isinstance(effect, Complete):
                talk = self._open.pop(effect.op.process)
                passed += self._go_on(talk, effect.op, now)
            else:
                passed.append(effect)
        return passed
