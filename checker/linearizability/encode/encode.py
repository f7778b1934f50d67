"""From a history to what a search works on: for each key, tasks whose times are event ranks.

The lines become whole numbers (harness/history/interning.py), unless they were read as such. Two
kernels sort them into keys and classes (sort.py). This file tells the kernels what the model makes
of the lines and in which order the events happened, and it says what is unfit.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from msgspec import UNSET

from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.linearizability.encode import partition
from weaklink.checker.linearizability.encode.op_classes import KEY, PROCESS, F, Objects, identify
from weaklink.checker.linearizability.encode.operations import Encoded, Event, Tasks, in_turn
from weaklink.checker.linearizability.encode.partition import INVOKED, UNSURE, Keys, Meaning
from weaklink.checker.models.base import DIFFERED, READS, UNKNOWN, Head, Model, freeze, tag, unfit
from weaklink.checker.models.register import refused_cas
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.interning import ABSENT, CodedLines, Lines, code_lines, decoded
from weaklink.harness.history.op import Op


def encode(history: History, model: Model, split: str | None, early: int = 0) -> Encoded:
    """The history's operations as tasks, one list a key. Reads count as called `early` ns before
    they were. Raises Unfit where an operation means nothing to the model."""
    try:
        return _encode(history, model, bool(split), early)
    except RecursionError:
        raise Unfit("a value in it is nested too deeply") from None


def unanswered(history: History, model: Model, ats: Iterable[int]) -> dict[int, Head]:
    """What the operations invoked at these places would be to a model if they had no answers.
    Those that would mean nothing to it are left out."""
    asked = {}
    for at in ats:
        op = history.ops[at]
        with suppress(Unfit):
            head = _name(model, at, op), freeze(op.value), UNKNOWN
            head = _owned(op.process, head) if model.owned else head
            asked[at] = join(op.key, head) if model.keyed else head
    return {at: head for at, head in asked.items() if not unfit(model, [head])}


def join(key: Any, head: Head) -> Head:
    """An operation for a model that takes those of all keys: its value and result with the key."""
    f, value, result = head
    key = None if key is UNSET else freeze(key)
    return f, (key, value), result if result is UNKNOWN else (key, result)


def _owned(process: Any, head: Head) -> Head:
    return head[0], (process, head[1]), head[2]


def _encode(history: History, model: Model, is_split: bool, early: int) -> Encoded:
    coded = history.coded or code_lines(history.ops, history.partner, identify)
    names, asked, meaning = _meaning(coded, model, is_split)
    found = partition.sort(coded.lines, meaning, _order(history, coded, model, is_split, early))
    objects = Objects(coded.objects)
    keys = [_key(code, objects) for code in found.keys]
    as_sorted = Keys(found.columns, names + asked, objects)
    tasks: Sequence[Tasks] = as_sorted
    is_joined = model.keyed and not is_split
    if asked or model.owned or is_joined:
        told = [it.with_classes(_heads(it.classes, model, len(names), is_joined)) for it in tasks]
        keys = [key for key, of_key in zip(keys, told, strict=True) if of_key]
        tasks = [of_key for of_key in told if of_key]
    is_of_one = not is_split and not is_joined
    if found.is_doubtful or (is_of_one and len(set(as_sorted.classes.column(KEY))) > 1):
        _ask_operations(history, model, tasks, is_of_one)
    are_texts = not model.texts or set(map(type, objects)) <= {str}
    if found.is_doubtful or tasks is not as_sorted or model.defines(Model.unfit) or not are_texts:
        _ask_classes(model, tasks)
    return Encoded(tuple(keys), tasks, found.ops, found.oks)


def _key(code: int, objects: Objects) -> Any:
    return None if code == ABSENT else decoded(code, ABSENT, objects)


# What lines mean to a model.


def _meaning(
    coded: CodedLines, model: Model, is_split: bool
) -> tuple[list[str], list[str], Meaning]:
    """The names of classes, the names after them, and what the kernel needs to know. Those after
    them are of refusals that the model must be asked about. It is not asked about a register's
    compare-and-set, since there may be millions."""
    done = [model.aliases.get(word, word) for word in coded.fs]
    names = [f for f in dict.fromkeys(done) if model.fs is None or f in model.fs]
    place = {f: i for i, f in enumerate(names)}
    asked, refused = [], {}
    if getattr(model.refused, "__func__", None) is refused_cas:
        names, refused = [*names, "refused"], {"cas": len(names)}
    elif model.defines(Model.refused):
        asked, refused = names, {f: len(names) + i for f, i in place.items()}
    fs: list[int] = []
    for f in done:
        texts = 0 if f not in model.texts else 2 if f == "cas" else 1
        fs += place.get(f, -1), refused.get(f, -1), _answer(model, f), texts
    tells = [  # a refusal without a reason is a failed comparison if it says what it saw
        int(reason in model.refusals)
        for error in coded.errors
        for reason in (error, DIFFERED if error is None else error)
    ]
    flags = int(model.owned), int(is_split)
    return names, asked, Meaning(fs, tells, place.get("cas", -2), *flags)


def _answer(model: Model, f: str) -> int:
    if f in model.repeats:
        return partition.IGNORED
    return (
        partition.FREE
        if f not in model.echoes
        else partition.FORETOLD
        if f in READS
        else partition.ECHOED
    )


def _heads(classes: Any, model: Model, first_asked: int, is_joined: bool) -> list[Head | None]:
    """A key's Coded classes as the model takes them; None for a refusal that tells nothing."""
    heads = []
    for head, f, process, key in zip(classes, *map(classes.column, (F, PROCESS, KEY)), strict=True):
        if f >= first_asked:
            head = model.refused(*head)
        if head is not None and model.owned:
            head = _owned(decoded(process, ABSENT, classes.objects), head)
        if head is not None and is_joined:
            head = join(_key(key, classes.objects), head)
        heads.append(head)
    return heads


# In which order events happened.


def _order(
    history: History, coded: CodedLines, model: Model, is_split: bool, early: int
) -> list[int]:
    """The lines that may not stand in the order of their events, in that order. At equal times
    calls come first, then the lines that are `in_turn`, then returns. Else the file decides."""
    if not history.timed and not early:
        return []
    times = history.tied() if history.in_order and not early else dict(enumerate(history.times))
    lines = coded.lines
    place = {line: 0 if lines.type[line] == INVOKED else 2 for line in times}
    if early:
        is_read = [model.aliases.get(f, f) == "read" for f in coded.fs]
        for line in times:
            times[line] -= early * (place[line] == 0 and is_read[lines.f[line]])
    else:
        place |= dict.fromkeys(in_turn(_events(lines, times, is_split)), 1)
    return sorted(sorted(times, key=place.__getitem__), key=times.__getitem__)


def _events(lines: Lines, times: dict[int, int], is_split: bool) -> Iterator[Event]:
    """The calls and returns of clients among the lines that have these times."""
    for line, time in times.items():
        type_ = lines.type[line]
        if type_ != UNSURE:
            call = line if type_ == INVOKED else lines.partner[line]
            yield line, time, is_split and lines.key[call], lines.process[line], type_ == INVOKED


# What is unfit. The kernel only says that something may be: 1 and 1.0 are two values to it.


def _ask_operations(
    history: History, model: Model, tasks: Sequence[Tasks], is_of_one: bool
) -> None:
    """Raises Unfit for the first operation that the model does not know or that is answered of
    another key, and where a model `is_of_one` key and the tasks are of several."""
    ops, partner = history.ops, history.partner
    ats = {at for of_key in tasks for at in of_key.lists()[3]}
    for at in history.invoked:
        op, done = ops[at], ops[max(at, partner[at])]
        _name(model, at, op)
        if at in ats and done is not op and done.key is not UNSET and done.key != op.key:
            of = "without a key" if op.key is UNSET else f"of key {op.key!r}"
            raise Unfit(f"operation {at}: called {of}, answered of key {done.key!r}")
    count = len({tag(freeze(ops[at].key)) for at in ats}) if is_of_one else 1
    if count > 1:
        raise Unfit(f"the history has {count} keys and the model is of one: split by key")


def _name(model: Model, at: int, op: Op) -> str:
    """The model's name for what an operation does. Raises Unfit if it cannot take the operation."""
    f = model.aliases.get(op.f, op.f)
    if model.fs is not None and f not in model.fs:
        raise Unfit(f"operation {at}: the model has no {op.f!r}; it knows {_known(model)}")
    if f == "cas" and not (type(op.value) in (list, tuple) and len(op.value) == 2):
        raise Unfit(f"operation {op.index}: a cas takes [old, new], not {op.value!r}")
    return f


def _known(model: Model) -> str:
    """The operations that a model knows, in words: "append, read (or get)"."""
    also: dict[str, list[str]] = {}
    for word, f in sorted(model.aliases.items()):
        also.setdefault(f, []).append(word)
    return ", ".join(
        f"{f} (or {' or '.join(also[f])})" if f in also else f for f in sorted(model.fs or ())
    )


def _ask_classes(model: Model, tasks: Sequence[Tasks]) -> None:
    """Raises Unfit for an operation that means nothing: its answer is not that of what was asked,
    or the model says so."""
    for of_key in tasks:
        problem = _misanswered(model, of_key.classes) or unfit(model, of_key.classes)
        if problem:
            c, why = problem
            raise Unfit(f"operation {of_key[of_key.lists()[2].index(c)].at}: {why}")


def _misanswered(model: Model, heads: Sequence[Head]) -> tuple[int, str] | None:
    """The place of the first head whose answer should echo its argument and does not, and what to
    say. A read that was called with `[key, nil]`, as jepsen.independent does it, is one."""
    for c, (f, value, result) in enumerate(heads if model.echoes else ()):
        if f not in model.echoes or result is UNKNOWN or (value if f in READS else result) is None:
            continue
        may_have_key = f in READS and type(value) is tuple and len(value) == 2
        if (value != result and value is not result) or (may_have_key and value[1] is None):
            hint = "; if values are [key, value], split them by key (--split key)" * may_have_key
            called, answered = formatting.value(value), formatting.value(result)
            return c, f"{f} was called with {called} and answered ok with {answered}{hint}"
    return None
