"""The levels of isolation by name, and what each allows.

A transaction has a start and an end, and what it wrote is there at its end. Values are unique, so
it is known who read whom. *wr*: a writer's end is before its reader's start. *ww*: a writer of a
key is before the next one. *rw*: a reader starts before what it read is overwritten. A level holds
if some order of each key's writers leaves no cycle that it forbids, nor one that a weaker level
forbids.

| level | forbids cycles of |
|---|---|
| read uncommitted | ww |
| read committed | ww, wr |
| monotonic atomic view | who saw one write of a transaction sees the others, or newer ones, then |
| read atomic | one rw, one wr |
| causal | one rw, any wr |
| parallel snapshot isolation | at most one rw |
| prefix | starts and ends, ww from end to end |
| snapshot isolation | starts and ends, ww from end to start |
| repeatable read, serializable | any |

*Strong session* levels have the order of each session too, *strong* ones real time as well,
wherever wr may be. Sources: Adya 1999 (PL-1 to PL-3); Cerone, Bernardi and Gotsman, CONCUR 2015;
Biswas and Enea, OOPSLA 2019, whose "read committed" is monotonic atomic view here.
"""

from __future__ import annotations

from functools import cache

from msgspec import Struct

from weaklink.harness.base.errors import nearest

UNCOMMITTED = "read uncommitted"
COMMITTED = "read committed"
VIEW = "monotonic atomic view"
ATOMIC = "read atomic"
CAUSAL = "causal"
PARALLEL = "parallel snapshot isolation"
PREFIX = "prefix"
SNAPSHOT = "snapshot isolation"
REPEATABLE = "repeatable read"
SERIALIZABLE = "serializable"

# each with the levels right below it: what holds for a level holds for these
WEAKER = {
    UNCOMMITTED: (),
    COMMITTED: (UNCOMMITTED,),
    VIEW: (COMMITTED,),
    ATOMIC: (VIEW,),
    CAUSAL: (ATOMIC,),
    PARALLEL: (CAUSAL,),
    PREFIX: (CAUSAL,),
    SNAPSHOT: (PARALLEL, PREFIX),
    REPEATABLE: (SNAPSHOT,),
    SERIALIZABLE: (REPEATABLE,),
}
ALIASES = {
    UNCOMMITTED: ("pl-1",),
    COMMITTED: ("pl-2",),
    VIEW: ("mav",),
    ATOMIC: ("ra",),
    CAUSAL: ("tcc", "causal cerone", "transactional causal consistency"),
    PARALLEL: ("psi", "parallel si", "pl-2+", "consistent view"),
    PREFIX: ("consistent prefix", "pc"),
    SNAPSHOT: ("si", "pl-si", "snapshot"),
    REPEATABLE: ("pl-2.99",),
    SERIALIZABLE: ("pl-3", "serializability", "conflict serializable"),
}

PLAIN, SESSION, STRONG = "", "strong session", "strong"
ORDERS = (PLAIN, SESSION, STRONG)  # each implies those before it


class Level(Struct, frozen=True):
    """A level, and which order besides the data's counts: PLAIN none, SESSION that of each session,
    STRONG real time too."""

    isolation: str
    order: str = PLAIN

    @property
    def name(self) -> str:
        """The level as users call it.

        >>> Level(SERIALIZABLE, STRONG).name, Level(CAUSAL, SESSION).name
        ('strict serializable', 'strong session causal')
        """
        return "strict serializable" if self == STRICT else f"{self.order} {self.isolation}".strip()


def _words(name: str) -> str:
    """A name without capitals, hyphens and underscores."""
    return " ".join(name.lower().replace("_", " ").replace("-", " ").split())


LEVELS = tuple(Level(name, order) for order in ORDERS for name in WEAKER)
STRICT = Level(SERIALIZABLE, STRONG)
# This is none of LEVELS: it neither follows from serializable nor implies it.
KEYS = Level("linearizable for each key")

_NAMES = {
    _words(f"{one.order} {name}"): one
    for one in LEVELS
    for name in (one.isolation, *ALIASES[one.isolation])
}
_NAMES |= dict.fromkeys(("strict", STRICT.name, "strict serializability", "pl ss"), STRICT)
_NAMES |= dict.fromkeys(("linearizable keys", KEYS.name), KEYS)


def level(name: str) -> Level:
    """The level of this name, or of this alias in the words of SQL, Elle or Adya. Raises ValueError
    for any other.

    >>> level("strict-serializable") == level("strong PL-3") == Level(SERIALIZABLE, STRONG)
    True
    >>> level("strong-session-snapshot-isolation").name, level("REPEATABLE READ").name
    ('strong session snapshot isolation', 'repeatable read')
    """
    if _words(name) in _NAMES:
        return _NAMES[_words(name)]
    known = [*(each.name for each in LEVELS), "linearizable keys"]
    raise ValueError(f"unknown level {name!r}: {nearest(name, known)}")


@cache
def implied(level: Level) -> tuple[Level, ...]:
    """The levels that hold where this one does, itself first.

    >>> [each.name for each in implied(Level(ATOMIC))]
    ['read atomic', 'monotonic atomic view', 'read committed', 'read uncommitted']
    """
    levels = {level: None}
    for each in reversed(ORDERS[: ORDERS.index(level.order) + 1]):
        todo = [level.isolation]
        for name in todo:
            levels[Level(name, each)] = None
            todo += WEAKER[name]
    return tuple(levels)
