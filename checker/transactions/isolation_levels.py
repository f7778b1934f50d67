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

from weaklink.harness.base.errors import suggest_spelling

READ_UNCOMMITTED = "read uncommitted"
READ_COMMITTED = "read committed"
MONOTONIC_ATOMIC_VIEW = "monotonic atomic view"
READ_ATOMIC = "read atomic"
CAUSAL = "causal"
PARALLEL_SNAPSHOT = "parallel snapshot isolation"
PREFIX = "prefix"
SNAPSHOT = "snapshot isolation"
REPEATABLE_READ = "repeatable read"
SERIALIZABLE = "serializable"

# each with the levels right below it: what holds for a level holds for these
WEAKER_LEVELS = {
    READ_UNCOMMITTED: (),
    READ_COMMITTED: (READ_UNCOMMITTED,),
    MONOTONIC_ATOMIC_VIEW: (READ_COMMITTED,),
    READ_ATOMIC: (MONOTONIC_ATOMIC_VIEW,),
    CAUSAL: (READ_ATOMIC,),
    PARALLEL_SNAPSHOT: (CAUSAL,),
    PREFIX: (CAUSAL,),
    SNAPSHOT: (PARALLEL_SNAPSHOT, PREFIX),
    REPEATABLE_READ: (SNAPSHOT,),
    SERIALIZABLE: (REPEATABLE_READ,),
}
ALIASES = {
    READ_UNCOMMITTED: ("pl-1",),
    READ_COMMITTED: ("pl-2",),
    MONOTONIC_ATOMIC_VIEW: ("mav",),
    READ_ATOMIC: ("ra",),
    CAUSAL: ("tcc", "causal cerone", "transactional causal consistency"),
    PARALLEL_SNAPSHOT: ("psi", "parallel si", "pl-2+", "consistent view"),
    PREFIX: ("consistent prefix", "pc"),
    SNAPSHOT: ("si", "pl-si", "snapshot"),
    REPEATABLE_READ: ("pl-2.99",),
    SERIALIZABLE: ("pl-3", "serializability", "conflict serializable"),
}

NO_ORDER, SESSION_ORDER, REAL_TIME_ORDER = "", "strong session", "strong"
ORDERS = (NO_ORDER, SESSION_ORDER, REAL_TIME_ORDER)  # each implies those before it


class IsolationLevel(Struct, frozen=True):
    """A level, and which order besides the data's counts: PLAIN none, SESSION that of each session,
    STRONG real time too."""

    isolation: str
    order: str = NO_ORDER

    @property
    def name(self) -> str:
        """The level as users call it.

        >>> IsolationLevel(SERIALIZABLE, REAL_TIME_ORDER).name, IsolationLevel(CAUSAL, SESSION_ORDER).name
        ('strict serializable', 'strong session causal')
        """
        return (
            "strict serializable"
            if self == STRICT_SERIALIZABLE
            else f"{self.order} {self.isolation}".strip()
        )


def _normalize_name(name: str) -> str:
    """A name without capitals, hyphens and underscores."""
    return " ".join(name.lower().replace("_", " ").replace("-", " ").split())


LEVELS = tuple(IsolationLevel(name, order) for order in ORDERS for name in WEAKER_LEVELS)
STRICT_SERIALIZABLE = IsolationLevel(SERIALIZABLE, REAL_TIME_ORDER)
# This is none of LEVELS: it neither follows from serializable nor implies it.
LINEARIZABLE_KEYS = IsolationLevel("linearizable for each key")

_LEVELS_BY_NAME = {
    _normalize_name(f"{one.order} {name}"): one
    for one in LEVELS
    for name in (one.isolation, *ALIASES[one.isolation])
}
_LEVELS_BY_NAME |= dict.fromkeys(
    ("strict", STRICT_SERIALIZABLE.name, "strict serializability", "pl ss"), STRICT_SERIALIZABLE
)
_LEVELS_BY_NAME |= dict.fromkeys(("linearizable keys", LINEARIZABLE_KEYS.name), LINEARIZABLE_KEYS)


def parse_level(name: str) -> IsolationLevel:
    """The level of this name, or of this alias in the words of SQL, Elle or Adya. Raises ValueError
    for any other.

    >>> parse_level("strict-serializable") == parse_level("strong PL-3") == IsolationLevel(SERIALIZABLE, REAL_TIME_ORDER)
    True
    >>> parse_level("strong-session-snapshot-isolation").name, parse_level("REPEATABLE READ").name
    ('strong session snapshot isolation', 'repeatable read')
    """
    if _normalize_name(name) in _LEVELS_BY_NAME:
        return _LEVELS_BY_NAME[_normalize_name(name)]
    known_names = [*(level.name for level in LEVELS), "linearizable keys"]
    raise ValueError(f"unknown level {name!r}: {suggest_spelling(name, known_names)}")


@cache
def implied_levels(level: IsolationLevel) -> tuple[IsolationLevel, ...]:
    """The levels that hold where this one does, itself first.

    >>> [each.name for each in implied_levels(IsolationLevel(READ_ATOMIC))]
    ['read atomic', 'monotonic atomic view', 'read committed', 'read uncommitted']
    """
    levels = {level: None}
    for order in reversed(ORDERS[: ORDERS.index(level.order) + 1]):
        todo = [level.isolation]
        for name in todo:
            levels[IsolationLevel(name, order)] = None
            todo += WEAKER_LEVELS[name]
    return tuple(levels)
