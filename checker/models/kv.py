"""What a key-value store does with one key."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Mapping
from typing import Any, NamedTuple

from weaklink.checker.models.base import (
    BLIND,
    OBSERVER,
    UNKNOWN,
    UPDATE,
    FrozenMap,
    Head,
    Model,
    freeze,
    same,
    tag,
)
from weaklink.checker.models.collections import AppendList
from weaklink.checker.models.counter import Counter, is_same_number
from weaklink.checker.models.register import CasRegister, is_pair, refused_cas
from weaklink.harness.history import formatting


class KvAppend(Model):
    """One key of a store of strings.

    - `get` (or `read`), answered the string;
    - `put` (or `write`) of a string; `append` of a string to what is there;
    - `cas` of [old, new]: the string was old, and is new;
    - `delete`: nothing is there.

    The empty string is there at first, and after a delete; a get is answered null as well as the
    empty string then. A refused compare-and-set is as a register's.
    """

    name = "kv-append"
    fs = frozenset({"get", "put", "append", "cas", "delete"})
    echoes = frozenset({"get", "put", "append", "cas"})
    texts = frozenset({"put", "append", "cas"})
    refused = refused_cas
    aliases = {"read": "get", "write": "put"}

    def initial(self) -> Any:
        """The empty string."""
        return ""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The string after an operation."""
        if f == "put":
            return value
        if f == "append":
            return state + value
        if f == "delete":
            return ""
        if f == "cas":
            return value[1] if same(state, value[0]) else None
        if f == "refused" and same(state, value[0]):
            return None
        seen = "" if result is None else result
        return state if result is UNKNOWN or same(state, seen) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Gets observe; puts and deletes are blind; appends need the state."""
        if f in ("put", "delete"):
            return BLIND
        if f == "cas":
            return OBSERVER if same(value[0], value[1]) else UPDATE
        return UPDATE if f == "append" and value != "" else OBSERVER

    def lands(self, f: str, value: Any, result: Any) -> Any:
        """A compare-and-set leads to its new string."""
        return value[1] if f == "cas" else None

    def needs(self, f: str, value: Any, result: Any) -> Any:
        """A get needs the string that it was answered, a compare-and-set its old one."""
        if f == "cas":
            return value[0]
        if f != "get" or result is UNKNOWN:
            return None
        return "" if result is None else result


class _Sum(tuple[Any, ...]):
    """The state of a key after an increment. Nobody knows whether the store has 1 or 1.0 then."""


class Kv(CasRegister):
    """One key of a store.

    - `read` (or `get`), answered the value, null where there is none;
    - `write` (or `put`) of a value;
    - `cas` of [old, new]: the value was old, and is new;
    - `delete`: there is none;
    - `append` of an element to a list: none counts as an empty one;
    - `increment` by an amount, answered the new number, or null: none counts as 0. As in a
      counter, the sum 1 is the same as 1.0.

    A key is judged as the plainest thing that has its operations: a register, a list or a counter,
    which is fast (see `of`). A refused compare-and-set is as a register's.
    """

    name = "kv"
    fs = frozenset({"read", "write", "cas", "append", "increment", "delete"})
    echoes = frozenset({"read", "write", "cas", "append"})
    amounts = frozenset({"increment"})
    _counter = Counter()

    def of(self, fs: Iterable[str]) -> Model:
        """The plainest model for a key on which only these operations were done."""
        asked = set(fs)
        if self._initial is None:
            if asked <= CasRegister.fs | {"refused"}:
                return CasRegister()
            for model in (AppendList, Counter):
                if asked <= model.fs:
                    return model()
        return self

    def unfit(self, f: str, value: Any, result: Any) -> str | None:
        """Increments are judged as a counter's are."""
        return self._counter.unfit(f, value, result) if f == "increment" else None

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The key's value after an operation: None counts as an empty list, and as 0."""
        now = state[0]
        if f == "append":
            is_list = now is None or type(now) is tuple
            return ((*(now or ()), value),) if is_list else None
        if f == "increment":
            after = self._counter.step(0 if now is None else now, f, value, result)
            return None if after is None else _Sum((after,))
        if f == "delete":
            return (None,)
        seen = value[0] if f == "cas" else result
        if type(state) is _Sum and is_same_number(seen, now):
            after = super().step((seen,), f, value, result)
            return state if after and self.kind(f, value, result) == OBSERVER else after
        return super().step(state, f, value, result)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Writes and deletes are blind; reads observe; all else needs the state."""
        if f == "delete":
            return BLIND
        return UPDATE if f in ("append", "increment") else super().kind(f, value, result)

    def lands(self, f: str, value: Any, result: Any) -> Any:
        """A compare-and-set leads to its new value, an increment to its answer."""
        if f == "increment":
            return None if result is UNKNOWN or result is None else _Sum((result,))
        return super().lands(f, value, result)


# Many keys as one object, for operations that touch several at once.

SHORT = {"r": "read", "w": "write"}  # as Jepsen's transactions write them


class Part(NamedTuple):
    """What an operation does with one key, of this `name`."""

    name: Hashable
    f: str
    value: Any
    result: Any


class Keys:
    """The states of many keys, by name; hashed and compared by their tags, since a search holds
    hundreds of thousands."""

    __slots__ = ("_hash", "held", "tags")

    def __init__(self, held: dict[Hashable, Any], tags: dict[Hashable, Hashable]) -> None:
        self.held, self.tags = held, tags
        self._hash = hash(frozenset(tags.items()))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Keys) and self._hash == other._hash and self.tags == other.tags

    def __hash__(self) -> int:
        return self._hash

    def __reduce__(self) -> tuple[Any, ...]:
        return Keys, (self.held, self.tags)  # hashes of texts are a process's own

    def __repr__(self) -> str:
        return f"Keys({self.held})"


class Many(Model):
    """Every key is one `single` object; an operation does something with one of them, or with
    several at one moment.

    - any operation of the single model, of the key that the history gives it as `key`;
    - any of them, without a key, of a map {key: value}, answered a map {key: answer};
    - `txn` of [[f, key, value], ...], answered the same list with the answers of reads (and of
      whatever else is answered) filled in; `r` stands for read and `w` for write. The parts happen
      one after the other, with nothing in between. One that was refused did nothing.

    `start` has the states of keys at first; another is as the single model is at first. Where no
    operation touches several keys, each is judged by itself.
    """

    noun = "keys"
    keyed = True

    def __init__(self, single: Model, start: Mapping[Any, Any] | None = None) -> None:
        self._single = single
        self.single = None if start else single  # of a key by itself
        self._fs = single.fs or frozenset()
        self.fs = self._fs | {"txn"}
        self.aliases, self.amounts = single.aliases, single.amounts
        self._words = {**single.aliases, **SHORT}
        self._first = single.initial()
        self._start = dict(start or {})
        self._parts: dict[tuple[str, int, int], tuple[Any, Any, list[Part]]] = {}

    def initial(self) -> Any:
        """No key differs from what it is at first."""
        return Keys({}, {})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """All keys after an operation; in a state are those that differ from what they are at
        first."""
        now: dict[Hashable, Any] = state.held
        for name, part_f, argument, answer in self.parts(f, value, result):
            first = self._start.get(name, self._first)
            before = now.get(name, first)
            after = self._single.step(before, part_f, argument, answer)
            if after is None:
                return None
            if after is not before:
                if now is state.held:
                    now, tags = dict(now), dict(state.tags)
                now[name], tags[name] = after, tag(after)
                if tags[name] == tag(first):
                    del now[name], tags[name]
        return state if now is state.held else Keys(now, tags)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """What only looks at keys observes; all else needs the state, since the other keys stay."""
        looks = all(
            self._single.kind(*part[1:]) == OBSERVER for part in self.parts(f, value, result)
        )
        return OBSERVER if looks else UPDATE

    def refused(self, f: str, value: Any, observed: Any) -> Head | None:
        """What a refusal tells of one key."""
        return None if f == "txn" else self._single.refused(f, value, observed)

    def unfit(self, f: str, value: Any, result: Any) -> str | None:
        """Parts are [f, key, value], and each is right for the single model."""
        outer, argument = value
        if f == "txn" and not _is_txn(argument):
            return "a txn takes [[f, key, value], ...]"
        if f != "txn" and outer is None and not (_is_txn(argument) or _is_map(f, argument)):
            return f"{'cas' if f == 'refused' else f} without a key takes a map {{key: value}}"
        answer = UNKNOWN if result is UNKNOWN else result[1]
        has_parts = f == "txn" or (outer is None and _is_txn(argument))
        if has_parts and answer not in (UNKNOWN, None) and not _is_answer(argument, answer):
            return f"a {f} of [[f, key, value], ...] is answered the same, with what was read"
        for part in self.parts(f, value, result):
            if part.f not in self._fs and part.f != "refused":
                known = ", ".join(sorted(self._fs))
                return f"there is no {part.f!r} in a txn; it knows {known}"
            if part.f == "cas" and not is_pair(part.value):
                return "a cas takes [old, new]"
            if reason := self._single.unfit(*part[1:]):
                return reason
        return None

    def show(self, state: Any) -> str:
        """The keys that differ from what they were at first."""
        shown = super().show
        parts = [f"{formatting.value(key)} = {shown(one)}" for key, one in state.held.items()]
        return "{" + ", ".join(sorted(parts)) + "}" if parts else "as at first"

    def parts(self, f: str, value: Any, result: Any) -> list[Part]:
        """What an operation does with each key, in order; remembered, as it is asked for again in
        every state."""
        held = self._parts.get((f, id(value), id(result)))
        if held is None or held[0] is not value or held[1] is not result:
            held = value, result, self._find_parts(f, value, result)
            self._parts[f, id(value), id(result)] = held
        return held[2]

    def _find_parts(self, f: str, value: Any, result: Any) -> list[Part]:
        outer, argument = value
        answer = UNKNOWN if result is UNKNOWN else result[1]
        if f == "txn" or (outer is None and _is_txn(argument)):
            return self._txn(outer, argument, answer)
        if outer is not None:
            return [Part(tag(outer), f, argument, answer)]
        if argument is None and type(answer) is FrozenMap:
            return [Part(tag(key), f, None, seen) for key, seen in answer]
        answers = dict(answer) if type(answer) is FrozenMap else {}
        return [
            Part(tag(key), f, asked, answers.get(key, UNKNOWN)) for key, asked in argument or ()
        ]

    def _txn(self, outer: Any, asked: Any, answer: Any) -> list[Part]:
        is_told = answer is not UNKNOWN and answer is not None
        answers = answer if is_told else asked
        return [
            Part(
                tag(key if outer is None else (outer, key)),
                self._words.get(f, f),
                argument,
                seen if is_told and f not in self.repeats else UNKNOWN,
            )
            for (f, key, argument), (_, _, seen) in zip(asked, answers, strict=True)
        ]


class MultiRegister(Many):
    """Registers with compare-and-set, a key each, as one object. `initial` is what reads see at
    first: a map of keys to their values, where the others see null, or one value for all keys."""

    name = "multi-register"

    def __init__(self, initial: Any = None) -> None:
        super().__init__(*_starting(CasRegister, initial))


class MultiKv(Many):
    """A store with many keys as one object: each is as in the model kv, but that a read of what was
    never written, or was deleted, is answered null, whatever else is done with that key. `initial`
    is as in MultiRegister."""

    name = "multi-kv"

    def __init__(self, initial: Any = None) -> None:
        super().__init__(*_starting(_Value, initial))


class _Value(Kv):
    """One key of a store, of which nobody knows beforehand that it is a list or a counter."""

    def of(self, fs: Iterable[str]) -> Model:
        """A register where only its operations are asked for."""
        return super().of(fs) if set(fs) <= CasRegister.fs | {"refused"} else self


def _starting(single: Any, initial: Any) -> tuple[Any, dict[Any, Any]]:
    """The model of one key, and the states of keys that have a first value of their own."""
    if not isinstance(initial, Mapping):
        return single(initial), {}
    # In JSON the keys of a map are text, also where the history has numbers.
    numbers = {int(key): it for key, it in initial.items() if re.fullmatch(r"-?\d+", str(key))}
    return single(), {tag(freeze(key)): (freeze(it),) for key, it in {**numbers, **initial}.items()}


def _is_txn(value: Any) -> bool:
    return type(value) is tuple and all(type(part) is tuple and len(part) == 3 for part in value)


def _is_map(f: str, value: Any) -> bool:
    """Whether it is a map of keys, or a read that does not say which."""
    return type(value) is FrozenMap or (f == "read" and value is None)


def _is_answer(asked: Any, answer: Any) -> bool:
    return _is_txn(answer) and [part[:2] for part in answer] == [part[:2] for part in asked]
