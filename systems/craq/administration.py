"""What an administrator may ask the manager for, and what becomes of the layout.

    remove-node   a node's name: it leaves its chain, and is no spare
    add-node      a node's name: it is a spare again, and its chain may be as long as it was
    begin-move    [first slot, last slot, chain]: these are the chain's, or the first of them that
                  are not are on their way
    move-range    the same: all of these are the chain's, and nothing is on its way

Each is asked again until it is so, by an `Administrator`. What was asked for is written into the
layout first, so that a manager that comes after goes on with it.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import MS, Nanos
from weaklink.harness.client.coroutine import Ask, Reply, Script, Sleep
from weaklink.harness.contracts.state_machine import ClientCore, Effect, Message
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op, fail, ok
from weaklink.systems.craq.cluster_config import SLOTS, Layout, Move
from weaklink.systems.craq.message import Administer, Administered

WAIT = 200 * MS  # for an answer, before another manager is asked
PAUSE = 40 * MS  # between two looks whether it is so yet


class Answer(Struct, frozen=True):
    """`done`: it is so; the layout to have next, if it has to change; or why it is `refused`.
    `value` is what is said of it: the nodes that are in a chain, or the slots that are moving."""

    done: bool = False
    next: Layout | None = None
    refused: str = ""
    value: Any = None


def answer(layout: Layout, first: Layout, f: str, value: Any) -> Answer:
    """What to answer to the request `f` under this layout; `first` is the system's first layout."""
    reply = _ANSWERS[f](layout, first, value) if f in _ANSWERS else Answer(refused=f"what is {f}?")
    return replace(reply, value=list(layout.members())) if f.endswith("-node") else reply


def _remove(layout: Layout, first: Layout, node: NodeId) -> Answer:
    number = layout.number_with(node)
    if node in layout.out:
        return Answer(done=number is None)
    wanted = list(layout.wanted)
    if number is not None:
        config = layout.chains[number]
        if not set(config.chain) - {node, config.joining, *layout.out}:
            return Answer(refused=f"{node} is the last of its chain")
        wanted[number] -= 1
    out = (*layout.out, node)
    return Answer(next=replace(layout, version=layout.version + 1, wanted=tuple(wanted), out=out))


def _add(layout: Layout, first: Layout, node: NodeId) -> Answer:
    number = layout.number_with(node)
    if node not in layout.out:
        if number is not None:
            return Answer(done=layout.chains[number].joining != node)
        return Answer(done=not any(layout.is_short(n) for n in range(len(layout.chains))))
    wanted = list(layout.wanted)
    shrunk = [n for n, most in enumerate(first.wanted) if wanted[n] < most]
    if shrunk:  # else it was a spare when it was removed
        wanted[number if number in shrunk else shrunk[0]] += 1
    out = tuple(n for n in layout.out if n != node)
    return Answer(next=replace(layout, version=layout.version + 1, wanted=tuple(wanted), out=out))


def _begin_move(layout: Layout, first: Layout, value: Any) -> Answer:
    if refused := _wrong(layout, value):
        return Answer(refused=refused)
    low, high, target = value
    move = layout.move
    if move is not None:
        is_ours = move.target == target and low <= move.first and move.end <= high + 1
        return Answer(done=True, value=_route(move)) if is_ours else Answer()
    slots = [slot for slot in range(low, high + 1) if layout.owner(slot) != target]
    if not slots:
        return Answer(done=True, value=[])
    start = end = slots[0]
    while end <= high and layout.owner(end) == layout.owner(start):
        end += 1
    begun = layout.moving(start, end, target)
    return Answer(next=begun, value=_route(begun.move))


def _route(move: Move | None) -> list[int]:
    """From which slot to which, from which chain to which."""
    assert move is not None
    return [move.first, move.end - 1, move.source, move.target]


def _move_range(layout: Layout, first: Layout, value: Any) -> Answer:
    reply = _begin_move(layout, first, value)
    return Answer() if layout.move is not None and not reply.refused else reply


def _wrong(layout: Layout, value: Any) -> str:
    try:
        low, high, target = value
        is_right = 0 <= low <= high < SLOTS and 0 <= target < len(layout.chains)
    except (TypeError, ValueError):
        is_right = False
    slots = f"slots 0 to {SLOTS - 1}, chains 0 to {len(layout.chains) - 1}"
    return "" if is_right else f"expected [first slot, last slot, chain], {slots}, got {value!r}"


_ANSWERS: dict[str, Callable[[Layout, Layout, Any], Answer]] = {
    "remove-node": _remove,
    "add-node": _add,
    "begin-move": _begin_move,
    "move-range": _move_range,
}
ADMINISTRATION = frozenset(_ANSWERS)
MOVES = frozenset({"begin-move", "move-range"})  # of which there are none with a lone chain


class Administrator:
    """A script that asks the managers for a change until it is made. It completes with what the
    manager says of it: at last, or, where that is nothing any more, when it began."""

    def __init__(self, managers: Sequence[NodeId]) -> None:
        self._managers = tuple(managers)
        self._turn = 0
        self._id = 0

    def run(self, op: Op, now: Nanos) -> Generator[Ask | Sleep, Reply | None, Op]:
        """Ask until the change is made or refused; see harness.client.coroutine."""
        begun = None
        while True:
            self._id += 1
            manager = self._managers[self._turn]
            reply = yield Ask(manager, Administer(self._id, op.f, op.value), WAIT)
            answer: Administered | None = None if reply is None else reply.message
            if answer is None or not answer.leads:
                self._turn = (self._turn + 1) % len(self._managers)
            elif answer.refused:
                return fail(op, ["refused", answer.refused])
            elif answer.done:
                return ok(op, answer.value or begun or answer.value, node=manager)
            elif answer.value:
                begun = answer.value
            if answer is not None:
                yield Sleep(PAUSE)


class Administrable:
    """A client that may also administer. It does one thing at a time, so both scripts may use the
    one timer."""

    def __init__(self, core: ClientCore, administrator: Script) -> None:
        self._core = core
        self._administrator = administrator
        self._present = core

    def invoke(self, op: Op, now: Nanos) -> Iterable[Effect]:
        """Begin this operation."""
        self._present = self._administrator if op.f in ADMINISTRATION else self._core
        return self._present.invoke(op, now)

    def receive(self, source: NodeId, message: Message, now: Nanos) -> Iterable[Effect]:
        """A message has come: to the present operation."""
        is_administrators = isinstance(message, Administered)
        if is_administrators != (self._present is self._administrator):
            return ()
        return self._present.receive(source, message, now)

    def timer(self, name: str, now: Nanos) -> Iterable[Effect]:
        """The timer has fired."""
        return self._present.timer(name, now)
