"""Operations in a plan's own words: templates in which values are drawn anew for each operation.

`{unique}` is a number that no other operation has, `{1..5}` one of these, `{red|green}` one of
these words, and `{order.id}` what an earlier `order` had as its `id`, or was answered. A value is
called as the field of JSON that it fills, or by a name that it is given: `{amount=1..100}`. The
same word within one operation is the same value.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Mapping
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import nearest

UNIQUE = "unique"
DRAWN = re.compile(
    r"\{(?:([a-z_]\w*)=)?(unique|-?\d+\.\.-?\d+|[\w-]+(?:\|[\w-]+)+|[a-z][\w-]*\.\w+)\}"
)
REMEMBERED = 1_000  # operations of a kind that later ones may take a value of
COUNT = "count"  # {order.count}: how many there were


class Operation(Struct, frozen=True):
    """A kind of operation: its `call` with plain names in braces, and by name what is drawn."""

    name: str
    call: Any
    draws: Mapping[str, str]
    weight: float = 1.0

    @property
    def sources(self) -> frozenset[str]:
        """The kinds of earlier operations that it needs one of."""
        return frozenset(word.partition(".")[0] for word in self.draws.values() if is_earlier(word))

    @property
    def fields(self) -> frozenset[str]:
        """The names of what it has: what is drawn, and what is kept of its answer."""
        return frozenset((*self.draws, *self.call.get("keep", ())))

    def check(self, word: str, where: str) -> None:
        """Raises ValueError for a word such as order.id whose field it does not have."""
        name = word.partition(".")[2]
        if name not in self.fields:
            has = f"it has {', '.join(sorted(self.fields)) or 'none'}; `keep` adds to them"
            raise ValueError(f"{where}: {{{word}}}: {self.name} has no {name!r}: {has}")


def is_earlier(word: str) -> bool:
    """Whether a word stands for something of an earlier operation.

    >>> is_earlier("order.id"), is_earlier("1..5"), is_earlier("a|b")
    (True, False, False)
    """
    return "." in word and ".." not in word


def operations(given: Mapping[str, Any]) -> dict[str, Operation]:
    """The operations that a plan describes, by name. Raises ValueError."""
    if not isinstance(given, Mapping) or not given:
        raise ValueError(f"operations: expected requests by name, got {given!r}")
    found = {name: _operation(name, call) for name, call in given.items()}
    for name, one in found.items():
        for source in sorted(one.sources - found.keys()):
            hint = nearest(source, set(found))
            raise ValueError(f"operations.{name}: there is no operation {source!r}: {hint}")
        for word in filter(is_earlier, one.draws.values()):
            found[word.partition(".")[0]].check(word, f"operations.{name}")
    if all(one.sources for one in found.values()):
        raise ValueError("operations: each waits for another one: none can be the first")
    return found


def _operation(name: str, call: Any) -> Operation:
    if not re.fullmatch(r"[a-z][\w-]*", str(name)):
        raise ValueError(f"operations.{name}: expected a name such as order")
    if not isinstance(call, Mapping):
        raise ValueError(f"operations.{name}: expected a request such as {{post: /orders}}")
    weight = call.get("weight", 1)
    if isinstance(weight, bool) or not isinstance(weight, (int, float)) or weight <= 0:
        raise ValueError(f"operations.{name}.weight: expected more than 0, got {weight!r}")
    draws: dict[str, str] = {}
    named = _named({key: part for key, part in call.items() if key != "weight"}, draws, "")
    return Operation(name, named, draws, float(weight))


def _named(template: Any, draws: dict[str, str], field: str) -> Any:
    """The template with a name for each word that is drawn, which `draws` then has."""
    if isinstance(template, Mapping):
        return {
            _named(key, draws, ""): _named(part, draws, str(key)) for key, part in template.items()
        }
    if isinstance(template, list):
        return [_named(part, draws, "") for part in template]
    if not isinstance(template, str):
        return template
    alone = DRAWN.fullmatch(template)

    def name(match: re.Match[str]) -> str:
        own, word = match.groups()
        known = next((name for name, drawn in draws.items() if drawn == word), None)
        if own is None and known is not None:
            return f"{{{known}}}"
        of_field = field if alone and re.fullmatch(r"[^\W\d]\w*", field) else ""
        called = own or of_field or re.sub(r"\W+", "_", word).strip("_")
        called = f"_{called}" if called[0].isdigit() else called
        while draws.get(called, word) != word:
            called += "_"
        draws[called] = word
        return f"{{{called}}}"

    return DRAWN.sub(name, template)


class Drawer:
    """Draws operations of these kinds, by their weights, and remembers what came of them."""

    def __init__(self, kinds: Mapping[str, Operation], rng: Random) -> None:
        self._kinds, self._rng = kinds, rng
        needed = frozenset().union(*(kind.sources for kind in kinds.values()))
        self._known: dict[str, deque[Mapping[str, Any]]] = {
            name: deque(maxlen=REMEMBERED) for name in needed
        }
        self._unique = 0

    def draw(self) -> tuple[str, dict[str, Any]]:
        """A kind of which all that it needs is there, and its values by name."""
        able = [k for k in self._kinds.values() if all(self._known[s] for s in k.sources)]
        kind = self._rng.choices(able, [one.weight for one in able])[0]
        earlier = {source: self._rng.choice(self._known[source]) for source in sorted(kind.sources)}
        self._unique += 1
        values = {name: self._value(word, earlier) for name, word in kind.draws.items()}
        return kind.name, values

    def _value(self, word: str, earlier: Mapping[str, Mapping[str, Any]]) -> Any:
        if word == UNIQUE:
            return self._unique
        if is_earlier(word):
            source, _, name = word.partition(".")
            return earlier[source].get(name)
        if "|" in word:
            return self._rng.choice(word.split("|"))
        first, last = map(int, word.split(".."))
        return self._rng.randint(min(first, last), max(first, last))

    def remember(self, name: str, values: Any) -> None:
        """An operation was answered ok, with these values."""
        if name in self._known and isinstance(values, Mapping):
            self._known[name].append(values)
