"""From a history to what a search works on: for each key, tasks whose times are event ranks."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker import wording
from weaklink.checker.calls import Unfit
from weaklink.checker.compiled import may_pay, pays
from weaklink.checker.encode.tasks import FOREVER, LOST, Encoded, Event, Tasks, in_turn
from weaklink.checker.model import DIFFERED, READS, UNKNOWN, Head, Model, freeze, tag, unfit
from weaklink.harness.history import History
from weaklink.harness.op import FAIL, INFO, INVOKE, OK, Op

WORK = 6  # microseconds that Python takes to encode a line


def encode(history: History, model: Model, split: str | None, early: int = 0) -> Encoded:
    """The history's operations as tasks, one list a key; reads as if they had been called `early`
    ns before they were. Raises Unfit where the model does not know an operation."""
    try:
        if may_pay(WORK * len(history.ops)) and _is_for_kernel(len(history.ops)):
            from weaklink.checker.encode.by_columns import by_columns

            encoded = by_columns(history, model, split, early)
            if encoded is not None:
                return encoded
        return _meaningful(model, one_by_one(history, model, split, early))
    except RecursionError:
        raise Unfit("a value in it is nested too deeply") from None


def _is_for_kernel(lines: int) -> bool:
    from weaklink.checker.kernels.sort import sort, sort_interned

    return any(pays(kernel, WORK * lines) for kernel in (sort_interned, sort))


def one_by_one(history: History, model: Model, split: str | None, early: int = 0) -> Encoded:
    """Encode a history by a plain loop, which says what is unfit."""
    ops, partner = history.ops, history.partner
    oks = 0
    heads = _Heads(model, is_joined=not split and model.keyed)
    keys: dict[Any, _Key] = {}
    seen: set[Any] = set()
    plain, differ = _PLAIN, heads.differ
    last, current = None, None  # the key of the last operation, which is mostly that of the next
    for at in history.invoked:
        op, j = ops[at], partner[at]
        done = ops[j] if j >= 0 else LOST
        type_ = done.type
        if op.key is not last or current is None:
            last = op.key
            key = last if type(last) in _PLAIN else tag(freeze(last))
            where = key if split else None
            if where not in keys:
                keys[where] = _Key(None if last is UNSET or not split else freeze(last))
            current = keys[where]
            add_class, add_at, add_end = (
                current.class_of.append,
                current.at.append,
                current.ends.append,
            )
            known = current.known
        name: Any
        if type_ == OK:
            oks += 1
            value, result = op.value, done.value
            if type(value) in plain and type(result) in plain and not differ:
                name = op.f, value, result
            else:
                name = None if differ else _name(op, done, type_)
        else:
            name = None if differ else _name(op, done, type_)
            if type_ != FAIL:
                j = -1
        c = known.get(name, NEW)
        if c == NEW:
            c = current.learn(name, heads.head(at, op, done, name))
        if c == NOTHING:
            continue
        if done.key is not UNSET and done.key != last:
            of = "without a key" if last is UNSET else f"of key {last!r}"
            raise Unfit(f"operation {at}: called {of}, answered of key {done.key!r}")
        if not split:
            seen.add(key)
        add_class(c)
        add_at(at)
        add_end(j)
    if len(seen) > 1 and not split and not heads.is_joined:
        raise Unfit(f"the history has {len(seen)} keys and the model is of one: split by key")
    present = sorted((key for key in keys.values() if key.at), key=lambda key: key.at[0])
    times = history.times
    in_order = not history.timed or (history.in_order and len(set(times)) == len(times))
    if in_order and not early:
        tasks = tuple([key.tasks() for key in present])
    else:
        turns = set[int]() if early else in_turn(_events(history, split))
        tasks = tuple([key.tasks(_Times(times, turns, early)) for key in present])
    return Encoded(tuple([key.key for key in present]), tasks, len(history.invoked), oks)


def unanswered(history: History, model: Model, ats: Iterable[int]) -> dict[int, Head]:
    """What the operations invoked at these places would be to a model if they had no answers.
    Those that would mean nothing to it are left out."""
    heads = _Heads(model, is_joined=model.keyed)
    asked = {}
    for at in ats:
        with suppress(Unfit):
            asked[at] = heads.head(at, history.ops[at], LOST, None)
    return {at: head for at, head in asked.items() if head and not unfit(model, [head])}


def _events(history: History, split: str | None) -> Iterator[Event]:
    """The calls and returns of clients, as `in_turn` takes them."""
    ops, partner = history.ops, history.partner
    for line, op in enumerate(ops):
        if op.is_client and op.type != INFO:
            call = op if op.type == INVOKE else ops[partner[line]]
            key = tag(freeze(call.key)) if split else None
            yield line, op.time, key, op.process, op.type == INVOKE


class _Times(Struct, frozen=True):
    """When lines are, those that are in turn there, and by how much reads are called earlier."""

    times: Sequence[int]
    turns: set[int]
    early: int


NEW, NOTHING = -2, -1  # for classes: one that is not known yet; what certainly did not take effect
_PLAIN = frozenset([int, str, type(None), type(UNSET)])
_ODD: Any = object()


class _Heads:
    """What operations are to a model."""

    def __init__(self, model: Model, *, is_joined: bool) -> None:
        self._model = model
        self._fs = model.fs
        self._aliases = model.aliases
        self._is_owned = model.owned
        self.is_joined = is_joined
        self.differ = is_joined or self._is_owned  # though named alike
        # the operations that are, where they are answered, what they are named
        self._repeats = model.repeats
        fs = frozenset() if self._fs is None or self.differ else frozenset(self._fs)
        self._direct: frozenset[str] = fs - self._aliases.keys() - self._repeats - {"cas"}

    def head(self, at: int, op: Op, done: Op, name: Any) -> Head | None:
        """f, argument and result of an operation, or None if it certainly did not take effect; its
        name, where it has one, holds these as they are frozen."""
        if name is not None and op.f in self._direct and done.type == OK:
            return name  # type: ignore[no-any-return]
        head = self._head(at, op, done, name)
        if head is not None and self._is_owned:
            head = head[0], (op.process, head[1]), head[2]
        return join(op.key, head) if head is not None and self.is_joined else head

    def _head(self, at: int, op: Op, done: Op, name: Any) -> Head | None:
        f = self._aliases.get(op.f, op.f)
        if self._fs is not None and f not in self._fs:
            it_knows = known(self._model)
            raise Unfit(f"operation {at}: the model has no {op.f!r}; it knows {it_knows}")
        value = name[1] if name else freeze(op.value)
        if f == "cas" and not (type(value) is tuple and len(value) == 2):
            raise Unfit(f"operation {op.index}: a cas takes [old, new], not {op.value!r}")
        if done.type == OK:
            if f in self._repeats:
                return f, value, None
            return f, value, name[2] if name else freeze(done.value)
        if done.type == FAIL:
            return refused(f, value, done, self._model)
        return f, value, UNKNOWN


def _name(op: Op, done: Op, type_: str) -> Any:
    """Something that is equal only for operations that are the same to a model, where that is soon
    said: where values are plain, or lists of such; else None."""
    value = op.value
    if type(value) not in _PLAIN:
        value = _plainly(value)
        if value is _ODD:
            return None
    if type_ == OK:
        result = done.value
        if type(result) not in _PLAIN:
            result = _plainly(result)
            if result is _ODD:
                return None
        return op.f, value, result
    if type_ == FAIL:
        error, observed = done.error, done.observed
        is_plain = type(error) in _PLAIN and type(observed) in _PLAIN
        return (op.f, value, error, observed) if is_plain else None
    return op.f, value


def _plainly(value: Any) -> Any:
    kind = type(value)
    if kind is not list and kind is not tuple:
        return _ODD
    if len(value) == 2:  # of a compare-and-set
        a, b = value
        return (a, b) if type(a) in _PLAIN and type(b) in _PLAIN else _ODD
    return tuple(value) if _PLAIN.issuperset(map(type, value)) else _ODD


def _meaningful(model: Model, encoded: Encoded) -> Encoded:
    """Return what was encoded. Raises Unfit for an operation that means nothing: the model says so,
    or its answer is not that of what was asked."""
    for tasks in encoded.tasks:
        problem = meaningless(model, tasks.classes)
        if problem:
            c, why = problem
            raise Unfit(f"operation {tasks[tasks.lists()[2].index(c)].at}: {why}")
    return encoded


def meaningless(model: Model, heads: Sequence[Head]) -> tuple[int, str] | None:
    """The place of the first head that means nothing, and why it does."""
    echoes = model.echoes
    odd = [
        c
        for c, (f, value, result) in enumerate(heads)
        if f in echoes
        and result is not UNKNOWN
        and (value if f in READS else result) is not None
        and ((value != result and value is not result) or (f in READS and _is_of_key(value)))
    ]
    if odd:
        return odd[0], _say_odd(*heads[odd[0]])
    return unfit(model, heads)


def _is_of_key(value: Any) -> bool:
    """Whether a read was called with `[key, nil]`, as jepsen.independent does it."""
    return type(value) is tuple and len(value) == 2 and value[1] is None


def _say_odd(f: str, value: Any, result: Any) -> str:
    hint = ""
    if f in READS and type(value) is tuple and len(value) == 2:
        hint = "; if values are [key, value], split them by key (--split key)"
    called, answered = wording.value(value), wording.value(result)
    return f"{f} was called with {called} and answered ok with {answered}{hint}"


def join(key: Any, head: tuple[str, Any, Any]) -> tuple[str, Any, Any]:
    """An operation for a model that takes those of all keys: its value and result with the key."""
    f, value, result = head
    key = None if key is UNSET else freeze(key)
    return f, (key, value), result if result is UNKNOWN else (key, result)


def known(model: Model) -> str:
    """The operations that a model knows, in words: "append, read (or get)"."""
    also: dict[str, list[str]] = {}
    for word, f in sorted(model.aliases.items()):
        also.setdefault(f, []).append(word)
    return ", ".join(
        f"{f} (or {' or '.join(also[f])})" if f in also else f for f in sorted(model.fs or ())
    )


def refused(f: str, value: Any, done: Any, model: Model) -> tuple[str, Any, Any] | None:
    """What a refusal tells: only one by comparison tells anything, or one that the model knows (a
    busy replica or another version says nothing about the value). One without a reason is one by
    comparison where it says what it saw."""
    error = done.error
    code = error[0] if isinstance(error, (list, tuple)) and error else error
    if code is UNSET or code is None:
        code = None if done.observed is UNSET else DIFFERED
    if not isinstance(code, str | None) or code not in model.refusals:
        return None
    observed = UNKNOWN if done.observed is UNSET else freeze(done.observed)
    return model.refused(f, value, observed)


class _Key:
    """One key's operations as they come: of each its class, `class_of`, and the lines on which it
    was called, `at`, and answered, `ends` (-1: on none)."""

    __slots__ = ("_heads", "_number", "at", "class_of", "ends", "key", "known")

    def __init__(self, key: Any) -> None:
        self.key = key
        self.class_of: list[int] = []
        self.at: list[int] = []
        self.ends: list[int] = []
        self._heads: list[Head] = []
        self._number: dict[Any, int] = {}  # the class of a head
        self.known: dict[Any, int] = {}  # the class of what is named alike

    def learn(self, name: Any, head: Head | None) -> int:
        """The class of a head, which may be a new one; it is what operations of this name are."""
        c = NOTHING
        if head is not None:
            f, value, result = head
            tagged = head
            if type(value) is not int or type(result) is not int:
                tagged = f, tag(value), tag(result)
            c = self._number.setdefault(tagged, len(self._heads))
            if c == len(self._heads):
                self._heads.append(head)
        if name is not None:
            self.known[name] = c
        return c

    def tasks(self, times: _Times | None = None) -> Tasks:
        """The tasks by call, in the order of the file or, where `times` are given, of these."""
        lines = self._sorted(times) if times else sorted(self.at + [i for i in self.ends if i >= 0])
        rank = dict(zip(lines, range(len(lines)), strict=True))
        rank[-1] = FOREVER
        calls = [rank[at] for at in self.at]
        rets = [rank[end] for end in self.ends]
        if times is None:
            return Tasks(calls, rets, self.class_of, self.at, self._heads)
        order = sorted(range(len(calls)), key=calls.__getitem__)
        call, ret, class_of, at = (
            [column[i] for i in order] for column in (calls, rets, self.class_of, self.at)
        )
        return Tasks(call, ret, class_of, at, self._heads)

    def _sorted(self, by: _Times) -> list[int]:
        """The lines of calls and of returns. At equal times calls come before returns, those that
        are in turn between them, and then the order of the file counts."""
        heads = self._heads
        events = [
            (by.times[at] - by.early * (heads[c][0] == "read"), int(at in by.turns), at)
            for at, c in zip(self.at, self.class_of, strict=True)
        ]
        events += [(by.times[end], 2 - (end in by.turns), end) for end in self.ends if end >= 0]
        return [line for _, _, line in sorted(events)]
