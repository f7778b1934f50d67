"""A simulated run once more, with a look at each step of its cores shortly before the failure.

The same seed gives the same run, so the first run pays nothing for this.
"""

from __future__ import annotations

import sys
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from random import Random
from types import CodeType, FrameType
from typing import Any, cast

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.contracts.driver import Ending, Setup, Steps
from weaklink.harness.contracts.state_machine import ClientCore, Core, Effect, Send
from weaklink.harness.contracts.system import (
    DelegatingSystem,
    Invariants,
    StateMachineSystem,
)
from weaklink.harness.drivers.sim.driver import SimRun
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import Dump, NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.store.causal_trace import (
    INVOKE,
    MESSAGE,
    OPERATIONS,
    START,
    TIMER,
    Length,
    Traced,
    Trail,
    in_words,
    to_invariant,
    to_operations,
)

EVENTS = 8_000  # about so many before the failure are watched
DEEP = 4  # levels of a core's parts whose fields are compared
SMALL = 12  # items of a collection that are compared one by one
FLIGHT = 50 * MS  # a message that takes longer counts as not received
FLYING = 200  # messages on one link whose senders are remembered

Fields = dict[str, Any]  # by their paths: "raft.log.base"


class _Enough(BaseException):
    """Ends the run; no core may catch it."""


def retrace(
    setup: Setup, steps: Steps, first: Ending, calls: Sequence[Call], seen: Sequence[Op]
) -> Trail | None:
    """Run a test again whose `first` run broke an invariant, or else had these contradicting
    operations, on which these `seen` lines bear. Returns the steps that led there; None where the
    invariant held this time."""
    end = first.figures["simulated_end"]
    before = (end + 1) * EVENTS // max(first.figures["events"], 1)
    spans = [(end - before, end)]
    if not first.violation:
        ends = [(call.completion or call.invoke).time for call in calls[:OPERATIONS]]
        spans = [(max(c.invoke.time, t - before), t) for c, t in zip(calls, ends, strict=False)]
        spans.append((ends[0] - before, ends[0]))
        spans += [(op.time - before // 4, op.time) for op in seen]
    tracer = _Tracer(setup, steps, spans)
    try:
        violation = tracer.run.drive(lambda status: None).violation
    except _Enough:
        violation = None
    except (Exception, SystemExit):  # what a core raised in the first run, too
        if not first.violation:
            raise
        violation = first.violation
    traced = tracer.steps
    if first.violation and not violation:
        return None
    if violation and traced:
        chosen = to_invariant(traced, tracer.suspect, violation.message)
        for step in traced:  # it may have ended sooner, since it was checked more often
            step.is_late |= step.time > traced[-1].time - FLIGHT
    else:
        chosen = to_operations(traced, calls, seen)
    return Trail(in_words(traced, chosen))


class _Tracer(DelegatingSystem):
    """Stands in for a system and its invariants. Within `spans` of time it keeps the `steps` of all
    cores, and checks the invariants after each. `suspect` is the last step that they saw."""

    def __init__(self, setup: Setup, steps: Steps, spans: Sequence[tuple[Nanos, Nanos]]) -> None:
        assert isinstance(setup.system, StateMachineSystem)
        super().__init__(setup.system)
        self._wrap_client = setup.wrap_client
        self._invariants = setup.system.invariants()
        self._spans, self._end = spans, max(end for _, end in spans)
        self.steps: list[Traced] = []
        self.suspect = 0
        self._unchecked: dict[NodeId, int] = {}  # the last step of each node
        self._cores: dict[NodeId, Any] = {}  # the last incarnation of each
        self._fields: dict[NodeId, Fields] = {}  # after its last step, if that was watched
        self._flying: dict[tuple[NodeId, NodeId], deque[tuple[int, int]]] = {}  # step and effect
        self._names: dict[CodeType, str] = {}
        traced = replace(setup, system=self, wrap_client=self._tap_client, folder=None)
        self.run = SimRun(traced, steps)

    def node(self, me: NodeId, rng: Random) -> _Tap:
        """See System."""
        return _Tap(self, me, self.inner.node(me, rng))

    def _tap_client(self, client: ClientCore, name: NodeId, rng: Random) -> _Tap:
        return _Tap(
            self, name, self._wrap_client(client, name, rng) if self._wrap_client else client
        )

    def invariants(self) -> Invariants:
        """See System."""
        return self

    def check(self, cores: Mapping[NodeId, Core]) -> None:
        """See Invariants. A node that waits for its disk is not among the cores, so several steps
        may be new at once. They are added one by one: the latest first, since it did not wait."""
        fresh = sorted(cores.keys() & self._unchecked, key=self._unchecked.__getitem__)
        while True:
            if fresh:
                self.suspect = self._unchecked.pop(fresh.pop())
            seen = {name: cast(_Tap, tap).core for name, tap in cores.items() if name not in fresh}
            self._invariants.check(seen)
            if not fresh:
                return

    def step(self, tap: _Tap, step: Traced, now: Nanos, call: Callable[[], Any]) -> Any:
        """Call a core, and return its effects. Restarts are always watched."""
        me, step.time = tap.me, self.run.time()
        if step.time > self._end:
            self.run.check()
            raise _Enough
        old, self._cores[me] = self._cores.get(me), tap.core
        if step.kind != START and not any(a <= step.time <= b for a, b in self._spans):
            self._fields.pop(me, None)
            return call()
        if step.kind != START and self._unchecked:
            self.run.check()
        step.is_late = not any(a <= step.time <= b - FLIGHT for a, b in self._spans)
        core = (
            tap.core if me in self.run.cluster.nodes else None
        )  # a client's fields only repeat its op
        before = self._fields.get(me) or _fields(old if step.kind == START else core)
        step.cause = self._sender(step) if step.kind == MESSAGE else None
        number = len(self.steps)
        self.steps.append(step)
        try:
            effects = self._profiled(step, call)
        except BaseException:
            self.suspect = number
            raise
        after = self._fields[me] = _fields(core)
        step.changes = _changes(before, after, now) if before else {}
        if me in self.run.cluster.nodes:
            self._unchecked[me] = number
        for place, effect in enumerate(step.effects):
            if type(effect) is Send:
                link = self._flying.setdefault((me, effect.to), deque(maxlen=FLYING))
                link.append((number, place))
        return effects

    def _sender(self, step: Traced) -> int | None:
        """The step that sent this one's message. Bundled systems get the very object that was sent;
        others get a copy, which is taken for that of the oldest equal message still on its way."""
        link = self._flying.get((step.source, step.node), ())
        sent = [(i, place, cast(Send, self.steps[i].effects[place]).message) for i, place in link]
        found = [(i, place) for i, place, message in sent if message is step.given]
        found = found or [(i, place) for i, place, message in sent if message == step.given]
        if not found:
            return None
        i, place = next((f for f in found if f[1] not in self.steps[f[0]].arrived), found[-1])
        self.steps[i].arrived.add(place)
        return i

    def _profiled(self, step: Traced, call: Callable[[], Any]) -> Any:
        """Call a core, and note its effects and the functions that it runs."""
        ran: dict[str, None] = {}
        names = self._names

        def note(frame: FrameType, event: str, _: Any) -> None:
            if event == "call":
                code = frame.f_code
                ran[names[code] if code in names else names.setdefault(code, _name(frame))] = None

        profile = sys.getprofile()
        sys.setprofile(note)
        try:
            effects = call()
            if isinstance(effects, Iterable):  # the driver says what is wrong with others
                effects = step.effects = list(effects)
            return effects
        finally:
            sys.setprofile(profile)
            step.functions = [name for name in ran if name]


class _Tap:
    """A node's or a client's core, called through the tracer."""

    def __init__(self, tracer: _Tracer, me: NodeId, core: Any) -> None:
        self._tracer, self.me, self.core = tracer, me, core

    def start(self, stored: Sequence[Any], now: Nanos) -> Iterable[Effect]:
        """See Core."""
        return self._call(START, stored, now, lambda: self.core.start(stored, now))

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """See ClientCore."""
        return self._call(INVOKE, op, now, lambda: self.core.invoke(op, now))

    def receive(self, source: NodeId, message: Any, now: Nanos) -> Iterable[Effect]:
        """See Core."""
        core = self.core
        return self._call(MESSAGE, message, now, lambda: core.receive(source, message, now), source)

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """See Core."""
        return self._call(TIMER, name, now, lambda: self.core.timer(name, now))

    def dump(self) -> Dump | None:
        """See Core."""
        return cast(Core, self.core).dump()

    def _call(
        self, kind: str, given: Any, now: Nanos, call: Callable[[], Any], source: NodeId = ""
    ) -> Iterable[Effect]:
        step = Traced(0, self.me, kind, given, source)
        return cast(Iterable[Effect], self._tracer.step(self, step, now, call))


def _name(frame: FrameType) -> str:
    """What a function of the system is called; "" for properties, and for other people's code."""
    code, module = frame.f_code, str(frame.f_globals.get("__name__"))
    is_ours = module.startswith("weaklink.harness.") or "site-packages" in code.co_filename
    is_ours = is_ours and not module.startswith(("weaklink.systems.", "weaklink.workloads."))
    if is_ours or module.partition(".")[0] in sys.stdlib_module_names or "<" in code.co_qualname:
        return ""
    owner = frame.f_globals.get(code.co_qualname.partition(".")[0])
    is_plain = code.co_name.startswith("__") or isinstance(
        getattr(owner, code.co_name, None), property
    )
    return "" if is_plain else code.co_qualname


def _fields(core: Any) -> Fields:
    """What a core holds, as far as it can be compared cheaply. Of a long collection that is its
    length."""
    fields: Fields = {}
    seen = {id(core)}
    parts = deque([("", core, 0)] if core is not None else [])
    while parts:
        path, part, depth = parts.popleft()
        for name, value in _attributes(part):
            where = f"{path}[{name}]" if type(part) is dict else f"{path}.{name}"
            if value is None or isinstance(value, int | str | float | bytes | tuple | frozenset):
                fields[where] = value
            elif isinstance(value, Struct) and value.__struct_config__.frozen:
                fields[where] = value
            elif isinstance(value, set) and len(value) <= SMALL:
                fields[where] = frozenset(value)
            elif isinstance(value, list | deque | array | set):
                fields[where] = Length(len(value))
            elif isinstance(value, dict) and (len(value) > SMALL or depth >= DEEP):
                fields[where] = Length(len(value))
            elif depth < DEEP and not callable(value) and id(value) not in seen:
                seen.add(id(value))
                parts.append((where, value, depth + 1))
    return fields


def _attributes(part: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(part, dict):
        return part.items()
    if isinstance(part, Random):
        return ()
    with suppress(TypeError):
        return list(vars(part).items())
    names = getattr(part, "__struct_fields__", None) or getattr(part, "__slots__", ())
    return [(name, getattr(part, name, None)) for name in names]


def _changes(before: Fields, after: Fields, now: Nanos) -> dict[str, tuple[Any, Any]]:
    """The fields that differ, with both values; but not those that only note the time."""
    changes = {}
    for name in {**before, **after}:
        old, new = before.get(name), after.get(name)
        if old is not new and old != new and (new != now or not now):
            changes[name.removeprefix(".")] = (old, new)
    return changes
