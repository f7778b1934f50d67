"""The isolation levels, their names, and the implications between them.

A transaction has a start and an end, and its writes become visible at its end. Written values are
unique, so every read identifies its writer. There are three kinds of dependency:

- *wr*: a writer ends before its reader starts.
- *ww*: a writer of a key precedes the next writer.
- *rw*: a reader starts before the version that it read is overwritten.

A level holds if some order of each key's writers creates no cycle that this level or a weaker one
forbids. In that order, a transaction that reads a key and then writes it follows the writer whose
value it read.

| Level | Forbidden cycles |
|---|---|
| read uncommitted | ww only |
| read committed | ww and wr |
| monotonic atomic view | reading one write of a transaction, and later missing another |
| read atomic | one rw and one wr |
| causal | one rw and any number of wr |
| parallel snapshot isolation | at most one rw |
| prefix | any over starts and ends, with ww from end to end |
| snapshot isolation | any over starts and ends, with ww from end to start |
| repeatable read, serializable | any |

*Strong session* levels also allow session order wherever a cycle may have wr, and *strong* levels
allow real-time order too. Read uncommitted counts a wr dependency only if that order puts the
reader before the writer. `session_guarantees` defines further levels, for single operations.

Sources: Adya 1999 (PL-1 to PL-3); Cerone, Bernardi and Gotsman, CONCUR 2015; Biswas and Enea,
OOPSLA 2019, whose "read committed" is called monotonic atomic view here.
"""

from __future__ import annotations

from functools import cache

from msgspec import Struct

from weaklink.harness.base.suggestions import find_suggestion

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

# The levels that each level directly implies.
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

NO_ORDER = ""
SESSION_ORDER = "strong session"
REAL_TIME_ORDER = "strong"
ORDERS = (NO_ORDER, SESSION_ORDER, REAL_TIME_ORDER)  # each implies those before it


class IsolationLevel(Struct, frozen=True):
    """An isolation level, with the additional order that it must respect.

    Attributes:
        isolation: The base level, such as SERIALIZABLE.
        order: NO_ORDER, SESSION_ORDER, or REAL_TIME_ORDER (which includes session order).
    """

    isolation: str
    order: str = NO_ORDER

    @property
    def name(self) -> str:
        """The level's display name.

        >>> IsolationLevel(SERIALIZABLE, REAL_TIME_ORDER).name
        'strict serializable'
        >>> IsolationLevel(CAUSAL, SESSION_ORDER).name
        'strong session causal'
        """
        return (
            "strict serializable"
            if self == STRICT_SERIALIZABLE
            else f"{self.order} {self.isolation}".strip()
        )

    def format_name(self, *, is_plain: bool) -> str:
        """Return the name for a history of transactions, or else of plain reads and writes.

        >>> IsolationLevel(CAUSAL, SESSION_ORDER).format_name(is_plain=True)
        'causal'
        """
        if is_plain and self.order == SESSION_ORDER:
            return {CAUSAL: CAUSAL, SERIALIZABLE: "sequential"}.get(self.isolation, self.name)
        return self.name


def _normalize_name(name: str) -> str:
    return " ".join(name.lower().replace("_", " ").replace("-", " ").split())


LEVELS = tuple(IsolationLevel(name, order) for order in ORDERS for name in WEAKER_LEVELS)
STRICT_SERIALIZABLE = IsolationLevel(SERIALIZABLE, REAL_TIME_ORDER)
SEQUENTIAL = IsolationLevel(SERIALIZABLE, SESSION_ORDER)

# The remaining levels are not in LEVELS, because each is checked by itself.
LINEARIZABLE_KEYS = IsolationLevel("linearizable for each key")
READ_YOUR_WRITES = IsolationLevel("read your writes")
MONOTONIC_READS = IsolationLevel("monotonic reads")
MONOTONIC_WRITES = IsolationLevel("monotonic writes")
WRITES_FOLLOW_READS = IsolationLevel("writes follow reads")
PRAM = IsolationLevel("PRAM")
SESSION_LEVELS = (READ_YOUR_WRITES, MONOTONIC_READS, MONOTONIC_WRITES, WRITES_FOLLOW_READS, PRAM)

_LEVELS_BY_NAME = {
    _normalize_name(f"{one.order} {name}"): one
    for one in LEVELS
    for name in (one.isolation, *ALIASES[one.isolation])
}
_LEVELS_BY_NAME |= dict.fromkeys(
    ("strict", STRICT_SERIALIZABLE.name, "strict serializability", "pl ss"), STRICT_SERIALIZABLE
)
_LEVELS_BY_NAME |= dict.fromkeys(
    ("linearizable", "linearizable keys", LINEARIZABLE_KEYS.name), LINEARIZABLE_KEYS
)
_LEVELS_BY_NAME |= {_normalize_name(level.name): level for level in SESSION_LEVELS}
_LEVELS_BY_NAME["sequential"] = SEQUENTIAL

# Elle's other levels, by their names, each with the weakest supported level that implies it.
_UNSUPPORTED_LEVELS = {
    _normalize_name(name): stronger
    for names, stronger in {
        ("cursor-stability", "PL-CS"): PARALLEL_SNAPSHOT,
        ("monotonic-view", "PL-2L"): PARALLEL_SNAPSHOT,
        ("ROLA",): PARALLEL_SNAPSHOT,
        ("monotonic-snapshot-read", "PL-MSR"): SNAPSHOT,
        ("forward-consistent-view", "PL-FCV"): SNAPSHOT,
        ("update-serializable", "PL-3U"): SERIALIZABLE,
        ("view-serializable",): SERIALIZABLE,
        ("session-serializable", "1SR"): STRICT_SERIALIZABLE.name,
    }.items()
    for name in names
}


def parse_level(name: str) -> IsolationLevel:
    """Look up a level by its name, or by an alias from SQL, Elle or Adya.

    Raises:
        ValueError: If the name is unknown.

    >>> parse_level("strict-serializable") == parse_level("strong PL-3") == STRICT_SERIALIZABLE
    True
    >>> parse_level("strong-session-snapshot-isolation").name, parse_level("REPEATABLE READ").name
    ('strong session snapshot isolation', 'repeatable read')
    """
    if _normalize_name(name) in _LEVELS_BY_NAME:
        return _LEVELS_BY_NAME[_normalize_name(name)]
    if stronger := _UNSUPPORTED_LEVELS.get(_normalize_name(name)):
        raise ValueError(
            f"Elle's level {name!r} is not supported. A history that satisfies the stronger level "
            f"{stronger.replace(' ', '-')} satisfies it too, but a violation of that level may be "
            "allowed"
        )
    if suggestion := find_suggestion(name, _LEVELS_BY_NAME):
        raise ValueError(f"unknown level {name!r}: {suggestion.question}")
    known_names = [level.name for level in (*LEVELS, *SESSION_LEVELS)]
    known_names += ["linearizable keys", "sequential"]
    raise ValueError(f"unknown level {name!r}: one of {', '.join(sorted(known_names))}")


def with_session_order(level: IsolationLevel) -> IsolationLevel:
    """Return the strong session variant of a level that respects no order, or else the level."""
    if level in LEVELS and level.order == NO_ORDER:
        return IsolationLevel(level.isolation, SESSION_ORDER)
    return level


@cache
def implied_levels(level: IsolationLevel) -> tuple[IsolationLevel, ...]:
    """Return the levels that `level` implies, starting with itself.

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
