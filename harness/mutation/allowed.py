"""Which lies break no promise, and why: a check that lets them pass is right to do so. All others
are noticed by the checks of workloads (tests/unit/harness/mutation/test_mutations.py tells each of
them to each)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct

Options = Mapping[str, Any]


def _always(options: Options) -> bool:
    return True


class Legal(Struct, frozen=True):
    """A lie that a check (by its checker's own name) allows, and why; `when` the workload's options
    are such."""

    check: str
    lie: str
    why: str
    when: Callable[[Options], bool] = _always


def _repeats(options: Options) -> bool:
    return options.get("duplicates") is not False


def _loose(options: Options) -> bool:
    """Whether transactions may be ordered otherwise than they came."""
    level = str(options.get("level", "strict"))
    return "strict" not in level and "strong" not in level


def _lowest(options: Options) -> bool:
    """Whether transactions may see parts of others."""
    return options.get("level") in ("read-committed", "read-uncommitted")


# Checks of how long something takes, or how many messages: no lie is their matter.
OF_COSTS = frozenset({"progress", "herd", "messages", "retries"})

IN_ORDER = "it asks in which order writes are seen, not when or how often"
WHO_HOLDS = "it asks who may write, not what is written"

LEGAL = (
    Legal("bank", "dropped", "money that was not moved is still there"),
    Legal("bank", "old", "the total was the same before"),
    Legal("bank", "twice", "money that is moved twice stays in the bank"),
    Legal("causal-reverse", "old", IN_ORDER),
    Legal("causal-reverse", "twice", IN_ORDER),
    Legal("comments", "old", IN_ORDER),
    Legal("comments", "twice", IN_ORDER),
    Legal("leader", "twice", WHO_HOLDS),
    Legal("lock", "twice", WHO_HOLDS),
    Legal("long-fork", "dropped", IN_ORDER),
    Legal("long-fork", "old", IN_ORDER),
    Legal("lost-writes", "old", "only the last reads are judged"),
    Legal("lost-writes", "twice", "`duplicates: true`", lambda it: bool(it.get("duplicates"))),
    Legal("sequential", "dropped", IN_ORDER),
    Legal("sequential", "old", IN_ORDER),
    Legal("sequential", "twice", IN_ORDER),
    Legal("total-queue", "twice", "a queue may hand out a value twice", _repeats),
    Legal("transactions", "dropped", "at this level an append may be lost", _lowest),
    Legal("transactions", "half", "at this level transactions may see parts of others", _lowest),
    Legal("transactions", "old", "at this level a transaction may come late", _loose),
    Legal("unordered-queue", "dropped", "it asks only whether what comes out was put in"),
    Legal("zookeeper", "twice", "a request without an answer may have made the second znode"),
)


def why_legal(checks: Mapping[str, Any], options: Options, lie: str) -> str:
    """Why none of a workload's checkers would notice a lie; "" where one should.

    >>> why_legal({"bank": None}, {}, "old"), why_legal({"linearizable": None}, {}, "old")
    ('the total was the same before', '')
    """
    names = {getattr(checker, "name", called) for called, checker in checks.items()} - OF_COSTS
    known = {it.check: it.why for it in LEGAL if it.lie == lie and it.when(options)}
    return known[min(names)] if names and names <= known.keys() else ""
