"""Which lies break no promise, and why: a check that lets them pass is right to do so. All others
are noticed by the checks of workloads (tests/unit/harness/mutation/test_mutations.py tells each of
them to each)."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct

WorkloadOptionValues = Mapping[str, Any]


def _always(options: WorkloadOptionValues) -> bool:
    return True


class PermittedMutation(Struct, frozen=True):
    """A lie that a check (by its checker's own name) allows, and why; `condition` the workload's options
    are such."""

    check: str
    mutation: str
    reason: str
    condition: Callable[[WorkloadOptionValues], bool] = _always


def _allows_duplicates(options: WorkloadOptionValues) -> bool:
    return options.get("duplicates") is not False


def _ignores_real_time_order(options: WorkloadOptionValues) -> bool:
    """Whether transactions may be ordered otherwise than they came."""
    level = str(options.get("level", "strict"))
    return "strict" not in level and "strong" not in level


def _is_weak_isolation(options: WorkloadOptionValues) -> bool:
    """Whether transactions may see parts of others."""
    return options.get("level") in ("read-committed", "read-uncommitted")


# Checks of how long something takes, or how many messages: no lie is their matter.
PERFORMANCE_CHECKS = frozenset({"progress", "herd", "messages", "retries"})

ORDER_ONLY_REASON = "it asks in which order writes are seen, not when or how often"
OWNERSHIP_ONLY_REASON = "it asks who may write, not what is written"

PERMITTED_MUTATIONS = (
    PermittedMutation("bank", "dropped", "money that was not moved is still there"),
    PermittedMutation("bank", "old", "the total was the same before"),
    PermittedMutation("bank", "twice", "money that is moved twice stays in the bank"),
    PermittedMutation("causal-reverse", "old", ORDER_ONLY_REASON),
    PermittedMutation("causal-reverse", "twice", ORDER_ONLY_REASON),
    PermittedMutation("comments", "old", ORDER_ONLY_REASON),
    PermittedMutation("comments", "twice", ORDER_ONLY_REASON),
    PermittedMutation("leader", "twice", OWNERSHIP_ONLY_REASON),
    PermittedMutation("lock", "twice", OWNERSHIP_ONLY_REASON),
    PermittedMutation("long-fork", "dropped", ORDER_ONLY_REASON),
    PermittedMutation("long-fork", "old", ORDER_ONLY_REASON),
    PermittedMutation("lost-writes", "old", "only the last reads are judged"),
    PermittedMutation(
        "lost-writes", "twice", "`duplicates: true`", lambda it: bool(it.get("duplicates"))
    ),
    PermittedMutation("sequential", "dropped", ORDER_ONLY_REASON),
    PermittedMutation("sequential", "old", ORDER_ONLY_REASON),
    PermittedMutation("sequential", "twice", ORDER_ONLY_REASON),
    PermittedMutation(
        "total-queue", "twice", "a queue may hand out a value twice", _allows_duplicates
    ),
    PermittedMutation(
        "transactions", "dropped", "at this level an append may be lost", _is_weak_isolation
    ),
    PermittedMutation(
        "transactions",
        "half",
        "at this level transactions may see parts of others",
        _is_weak_isolation,
    ),
    PermittedMutation(
        "transactions", "old", "at this level a transaction may come late", _ignores_real_time_order
    ),
    PermittedMutation(
        "unordered-queue", "dropped", "it asks only whether what comes out was put in"
    ),
    PermittedMutation(
        "zookeeper", "twice", "a request without an answer may have made the second znode"
    ),
)


def explain_why_permitted(
    checkers: Mapping[str, Any], options: WorkloadOptionValues, mutation: str
) -> str:
    """Why none of a workload's checkers would notice a lie; "" where one should.

    >>> explain_why_permitted({"bank": None}, {}, "old"), explain_why_permitted({"linearizable": None}, {}, "old")
    ('the total was the same before', '')
    """
    names = {
        getattr(checker, "name", key) for key, checker in checkers.items()
    } - PERFORMANCE_CHECKS
    reasons = {
        rule.check: rule.reason
        for rule in PERMITTED_MUTATIONS
        if rule.mutation == mutation and rule.condition(options)
    }
    return reasons[min(names)] if names and names <= reasons.keys() else ""
