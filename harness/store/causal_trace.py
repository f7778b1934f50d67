"""A trail: the steps of a simulated run that led to its failure. `trail.json` keeps it.

A step is one call of a core: a message, a timer, a start or an operation, and what came of it.
A run has thousands. A trail has the few that are worth reading:

- the step that broke the invariant, or those that answered the contradicting operations;
- the chain of messages that led to each of these;
- the steps in which a node reached a number that the invariant names, such as an entry or a term;
- restarts, each with the last thing that the node wrote before;
- the latest steps that ran code which seldom runs.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.contracts.state_machine import (
    Compact,
    Complete,
    Effect,
    Note,
    Observe,
    Persist,
    Send,
    Snapshot,
)
from weaklink.harness.history.formatting import request, say, several
from weaklink.harness.history.history import Call
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.store.run_directory import decoded

FILE = "trail.json"
MESSAGE, TIMER, START, INVOKE = "message", "timer", "start", "invoke"  # what a core is given

MOST = 20  # steps of a trail
CHAIN = 6  # steps back from message to message
FEW = 6  # steps that are chosen by a guess of one kind
OPERATIONS = 4  # whose messages are followed
SELDOM = 0.03  # code runs seldom in less than this share of the steps
COMMON = 0.3  # code that runs in more than this share is not named
EFFECTS, CHANGES, FUNCTIONS, ITEMS = 5, 8, 14, 3  # that are shown of one step, or of one list
WIDE = 260  # characters of a message or record
_ANY = re.compile(r"\[.*?\]")  # the key in a field's name


class Length(int):
    """How many items a collection in a core has."""


class Traced(Struct):
    """A step as it was seen. `given` is the message, the timer's name, the stored records or the
    operation. `cause` is the number of the step that sent the message. `changes` has the old and
    the new value of each field of the core that changed. `arrived` has those of the `effects`, by
    their place, whose message arrived; a step that `is_late` was too near the end to tell."""

    time: Nanos
    node: NodeId
    kind: str
    given: Any
    source: NodeId = ""
    cause: int | None = None
    effects: Sequence[Effect] = ()
    changes: Mapping[str, tuple[Any, Any]] = {}
    functions: Sequence[str] = ()
    arrived: set[int] = set()
    is_late: bool = False


class Step(Struct, frozen=True):
    """A step in words: what the node `got`, what it `did` in this order, what `changed` in it, and
    which of its functions `ran`. A message came from `source`, which `sent` it at that time, in the
    step with the number `cause` if the trail has it. `why` says why the step is shown; the one of
    `rank` 1 matters most. `logged` are its log entries."""

    number: int
    time: Nanos
    node: NodeId
    got: str
    did: tuple[str, ...]
    changed: tuple[str, ...]
    ran: tuple[str, ...]
    rank: int
    why: str = ""
    source: NodeId = ""
    sent: Nanos | None = None
    cause: int | None = None
    logged: tuple[str, ...] = ()


class Trail(Struct, frozen=True):
    """The steps that were chosen. A second run showed them, which did the same as the first."""

    steps: tuple[Step, ...]


def load_trail(folder: Path) -> Trail | None:
    """A run's trail; None where it has none. Raises UserError."""
    return decoded(folder / FILE, Trail) if (folder / FILE).exists() else None


def to_invariant(steps: Sequence[Traced], last: int, what: str) -> dict[int, str]:
    """The steps that led to a broken invariant, each with why it is shown. It held before the
    `last` one, and `what` says what is wrong."""
    words = re.findall(r"[\w-]+", what)
    nodes = {steps[last].node} | {step.node for step in steps}.intersection(words)
    chosen = {last: f"after this step: {what}"}
    _add(chosen, _chain(steps, last))
    _add(chosen, _restarts(steps, nodes))
    _add(chosen, islice(_reaching(steps, set(words), nodes), FEW))
    _add(chosen, _seldom(steps, nodes, chosen))
    return chosen


def to_operations(
    steps: Sequence[Traced], calls: Sequence[Call], seen: Sequence[Op]
) -> dict[int, str]:
    """The steps that led to these operations' answers and to what clients have `seen`, each with
    why it is shown. The first operation is the one that cannot be placed."""
    chosen: dict[int, str] = {}
    for i, step in enumerate(steps):
        if any(_sees(step, op) for op in seen):
            _add(
                chosen, [(i, "the check points at what is seen here"), *islice(_chain(steps, i), 1)]
            )
    for call in calls[:OPERATIONS]:
        last = next((i for i, step in enumerate(steps) if _completes(step, call)), None)
        if last is None:
            continue
        is_first = call is calls[0]
        _add(chosen, [(last, "the check points at this answer" if is_first else "")])
        _add(chosen, islice(_chain(steps, last), 4 if is_first else 1))
        _add(chosen, islice(_requests(steps, call, last), 4 if is_first else 2))
        if is_first:
            _add(chosen, islice(_touching(steps[:last], call, steps[last].source), 2))
    before = steps[: max(chosen, default=0) + 1]
    nodes = {steps[i].node for i in chosen}
    _add(chosen, _restarts(before, nodes))
    seldom = _seldom(before, nodes, chosen)
    _add(chosen, islice(((i, why) for i, why in seldom if steps[i].node in nodes), FEW))
    return chosen


def in_words(steps: Sequence[Traced], chosen: Mapping[int, str]) -> tuple[Step, ...]:
    """The chosen steps in order, numbered from 1. What seldom changes is said first."""
    numbers = {i: number for number, i in enumerate(sorted(chosen), 1)}
    often = _how_often(steps)
    changing = Counter(_ANY.sub("", name) for step in steps for name in step.changes)
    begun = {step.given.index: step.given for step in steps if step.kind == INVOKE}
    told = []
    for i, number in numbers.items():
        step = steps[i]
        names = sorted(step.changes, key=lambda n: (_is_detail(n), changing[_ANY.sub("", n)]))
        changed = [f"{n} {' → '.join(show(v, 70) for v in step.changes[n])}" for n in names]
        rarest = sorted(step.functions, key=often.__getitem__)[:FUNCTIONS]
        ran = [f for f in step.functions if f in rarest and often[f] <= max(COMMON * len(steps), 9)]
        told.append(
            Step(
                number,
                step.time,
                step.node,
                _got(step),
                _few(_did(step, begun), EFFECTS),
                _few(changed, CHANGES),
                tuple(ran),
                list(chosen).index(i) + 1,
                chosen[i],
                step.source,
                None if step.cause is None else steps[step.cause].time,
                None if step.cause is None else numbers.get(step.cause),
                _few(_log_entries(step), EFFECTS),
            )
        )
    return tuple(told)


# Which steps


def _add(chosen: dict[int, str], more: Iterable[tuple[int, str]]) -> None:
    for i, why in more:
        if len(chosen) >= MOST:
            return
        chosen.setdefault(i, why)


def _chain(steps: Sequence[Traced], last: int) -> Iterator[tuple[int, str]]:
    """The step that sent a step's message, the step that sent that one's, and so on."""
    for _ in range(CHAIN):
        cause = steps[last].cause
        if cause is None:
            return
        last = cause
        yield last, ""


def _completes(step: Traced, call: Call) -> bool:
    return any(type(e) is Complete and e.op.index == call.invoke.index for e in step.effects)


def _sees(step: Traced, line: Op) -> bool:
    lines = (effect.op for effect in step.effects if type(effect) is Observe)
    return step.time == line.time and any(op.f == line.f for op in lines)


def _requests(steps: Sequence[Traced], call: Call, last: int) -> Iterator[tuple[int, str]]:
    """The steps in which a node got a message of an operation's client, each with the step that
    sent it; the latest first."""
    for i in range(last, -1, -1):
        if steps[i].time < call.invoke.time:
            return
        if steps[i].source == steps[last].node and (steps[i].effects or steps[i].changes):
            yield i, ""
            if (cause := steps[i].cause) is not None:
                yield cause, ""


def _touching(steps: Sequence[Traced], call: Call, node: NodeId) -> Iterator[tuple[int, str]]:
    """The steps in which a node changed what it has under an operation's key, the latest first."""
    part = f"[{call.invoke.key}]"
    for i in reversed(range(len(steps))):
        if steps[i].node == node and any(part in name for name in steps[i].changes):
            yield i, ""  # no claim: the number may be a version's


def _restarts(steps: Sequence[Traced], nodes: set[NodeId]) -> Iterator[tuple[int, str]]:
    """The last restart of each of these nodes, and the last step before it that wrote to disk."""
    starts = {s.node: i for i, s in enumerate(steps) if s.kind == START and s.node in nodes}
    for node, start in starts.items():
        if steps[start].changes:  # from what it was before
            yield start, "a restart"
            wrote = (i for i in range(start - 1, -1, -1) if _writes(steps[i], node))
            yield from ((i, "its last write before the restart") for i in islice(wrote, 1))


def _writes(step: Traced, node: NodeId) -> bool:
    kinds = Persist | Snapshot | Compact
    return step.node == node and any(isinstance(effect, kinds) for effect in step.effects)


def _reaching(
    steps: Sequence[Traced], words: set[str], nodes: set[NodeId]
) -> Iterator[tuple[int, str]]:
    """The steps in which a field reached or fell below a number among these words, unless it does
    so often: first the steps of these nodes, then the others, the latest first. A small number
    counts only for a field that is named among the words, too."""
    numbers = {int(word) for word in words if word.isdecimal() and len(word) < 20}
    found: dict[tuple[NodeId, str, int], list[int]] = {}
    for i, step in enumerate(steps):
        for name, (old, new) in step.changes.items():
            if type(old) in (int, Length) and type(new) is type(old):
                for number in numbers:
                    is_meant = number > 9 or name.rpartition(".")[2] in words
                    if is_meant and min(old, new) < number <= max(old, new) < 10 * number:
                        found.setdefault((step.node, name, number), []).append(i)
    whys = {
        i: f"{name} {'reaches' if steps[i].changes[name][1] >= number else 'falls below'} {number}"
        for (_, name, number), times in reversed(found.items())
        for i in (times if len(times) <= 3 else ())
    }
    for i in sorted(whys, key=lambda i: (steps[i].node not in nodes, -i)):
        yield i, whys[i]


def _seldom(
    steps: Sequence[Traced], nodes: set[NodeId], chosen: Iterable[int]
) -> Iterator[tuple[int, str]]:
    """Steps that ran code which seldom runs, and which no step that is shown has run. The latest
    come first; those of other nodes than these count as five times as old."""
    often = _how_often(steps)
    left = {f for f, count in often.items() if count <= max(SELDOM * len(steps), 2)}
    left -= {f for i in chosen for f in steps[i].functions}
    age = {i: (len(steps) - i) * (1 if s.node in nodes else 5) for i, s in enumerate(steps)}
    for i in sorted(age, key=age.__getitem__):
        if left.intersection(steps[i].functions) and _matters(steps[i]):
            left -= set(steps[i].functions)
            yield i, ""


def _matters(step: Traced) -> bool:
    """Whether a step changed a node. Restarts are chosen by themselves."""
    return step.kind != START and bool(step.changes)


def _how_often(steps: Sequence[Traced]) -> Counter[str]:
    return Counter(function for step in steps for function in step.functions)


# In words


def _is_detail(field: str) -> bool:
    return "[" in field or field.count(".") > 2


def _got(step: Traced) -> str:
    if step.kind == MESSAGE:
        return f"gets {show(step.given)} from {step.source}"
    if step.kind == TIMER:
        return f"timer {step.given!r} fires"
    if step.kind == INVOKE:
        return f"begins {request(step.given).what}"
    if not step.given:
        return "starts with an empty disk"
    last = {type(record): record for record in step.given}
    kinds = ", ".join(show(record, 160) for record in last.values())
    return f"starts from its disk, whose last records are {kinds}"


def _did(step: Traced, begun: Mapping[int, Op]) -> list[str]:
    """A step's effects, but for timers and log entries. A message that goes to several nodes is
    said once."""
    did: list[str] = []
    said = ""
    for place, effect in enumerate(step.effects):
        if isinstance(effect, Send):
            to = (
                effect.to
                if place in step.arrived or step.is_late
                else f"{effect.to} (not received)"
            )
            sends = f"sends {show(effect.message)} to "
            did.append(f"{did.pop()}, {to}" if sends == said else sends + to)
            said = sends
            continue
        said = ""
        if isinstance(effect, Persist):
            did.append(f"writes and syncs {show(effect.record)}")
        elif isinstance(effect, Snapshot | Compact):
            did.append(f"replaces its disk's contents with {show(effect.record)}")
        elif isinstance(effect, Complete):
            phrase = say(Call(begun.get(effect.op.index, effect.op), effect.op))
            did.append(f"completes {phrase.what}, which {phrase.came}".rstrip(","))
        elif isinstance(effect, Observe):
            did.append(f"sees {request(effect.op).what}")
    return did


def _log_entries(step: Traced) -> list[str]:
    notes = (effect for effect in step.effects if isinstance(effect, Note))
    return [f"logs {note.what} {show(note.data)}" for note in notes]


def _few(texts: Sequence[str], most: int) -> tuple[str, ...]:
    more = len(texts) - most
    return (*texts[:most], f"and {more} more") if more > 1 else tuple(texts)


def show(value: Any, room: int = WIDE) -> str:
    """A message, record or field in one line. Fields that have their default are left out.

    >>> show(Send("n2", (1, 2, 3, 4, 5))), show({"b", "a"}), show(Length(2))
    ('Send(to=n2, message=[1, … 3 more, 5])', '{a, b}', '2 items')
    """
    for depth in (5, 3, 2, 1):
        if len(text := _shown(value, depth)) <= room:
            return text
    return text[: room - 1] + "…"


def _shown(value: Any, depth: int) -> str:
    if isinstance(value, Length):
        return several(value, "item")
    if isinstance(value, bytes):
        return f"{len(value)} bytes"
    if value is None or isinstance(value, str | int | float):
        return str(value)[:60] or '""'
    if isinstance(value, Struct):
        names, defaults = value.__struct_fields__, value.__struct_defaults__
        usual = dict(zip(reversed(names), reversed(defaults), strict=False))
        fields = [(name, getattr(value, name)) for name in names]
        parts = (f"{n}={_shown(v, depth - 1)}" for n, v in fields if usual.get(n, ...) != v)
        return f"{type(value).__name__}({', '.join(parts) if depth > 0 else '…'})"
    if isinstance(value, Mapping):
        pairs = [f"{k}: {_shown(v, depth - 1)}" for k, v in islice(value.items(), 2 * ITEMS)]
        more = [f"… {len(value) - len(pairs)} more"] if len(value) > len(pairs) else []
        return "{" + ", ".join(pairs + more) + "}"
    if isinstance(value, set | frozenset):
        return "{" + ", ".join(sorted(_shown(item, depth - 1) for item in value)) + "}"
    if not isinstance(value, list | tuple):
        return type(value).__name__
    if len(value) > ITEMS + 1 or (len(value) > 2 and isinstance(value[0], Struct)):
        first, last = _shown(value[0], depth - 1), _shown(value[-1], depth - 1)
        return f"[{first}, … {len(value) - 2} more, {last}]"
    return f"[{', '.join(_shown(item, depth - 1) for item in value)}]"
