"""The mutations that do not violate a check's guarantee, each with the reason.

The workloads' checks must detect all other mutations. tests/unit/harness/mutation/test_mutations.py
tests every combination.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct

WorkloadOptionValues = Mapping[str, Any]


def _always(options: WorkloadOptionValues) -> bool:
    """Return True: the default condition, for a rule that holds with any workload options."""
    return True


class PermittedMutation(Struct, frozen=True):
    """A mutation that a check is right to accept.

    Attributes:
        check: The checker's own name, which may differ from its key in the workload.
        mutation: The mutation's key in `MUTATIONS`.
        reason: Why the mutation is permitted, for display.
        condition: Returns whether the rule applies, given the workload's options.
    """

    check: str
    mutation: str
    reason: str
    condition: Callable[[WorkloadOptionValues], bool] = _always


def _allows_duplicates(options: WorkloadOptionValues) -> bool:
    return options.get("duplicates") is not False


def _ignores_real_time_order(options: WorkloadOptionValues) -> bool:
    """Return whether the isolation level lets the serial order contradict real-time order."""
    level = str(options.get("level", "strict"))
    return "strict" not in level and "strong" not in level


def _is_weak_isolation(options: WorkloadOptionValues) -> bool:
    """Return whether the isolation level lets transactions see parts of other transactions."""
    return options.get("level") in ("read-committed", "read-uncommitted")


# These checks measure time or message counts, so no mutation is relevant to them.
PERFORMANCE_CHECKS = frozenset({"progress", "herd", "messages", "retries"})

ORDER_ONLY_REASON = "only the order in which writes appear is checked, not when or how often"
OWNERSHIP_ONLY_REASON = "the check verifies which client may write, not the values written"

PERMITTED_MUTATIONS = (
    PermittedMutation("bank", "dropped", "a dropped transfer does not change the total"),
    PermittedMutation("bank", "old", "a stale read of the accounts shows the same total balance"),
    PermittedMutation("bank", "twice", "a repeated transfer does not change the total"),
    PermittedMutation("causal-reverse", "old", ORDER_ONLY_REASON),
    PermittedMutation("causal-reverse", "twice", ORDER_ONLY_REASON),
    PermittedMutation("comments", "old", ORDER_ONLY_REASON),
    PermittedMutation("comments", "twice", ORDER_ONLY_REASON),
    PermittedMutation("leader", "twice", OWNERSHIP_ONLY_REASON),
    PermittedMutation("lock", "twice", OWNERSHIP_ONLY_REASON),
    PermittedMutation("long-fork", "dropped", ORDER_ONLY_REASON),
    PermittedMutation("long-fork", "old", ORDER_ONLY_REASON),
    PermittedMutation("lost-writes", "old", "only the final reads are checked"),
    PermittedMutation(
        "lost-writes",
        "twice",
        "`duplicates: true`",
        lambda options: bool(options.get("duplicates")),
    ),
    PermittedMutation("sequential", "dropped", ORDER_ONLY_REASON),
    PermittedMutation("sequential", "old", ORDER_ONLY_REASON),
    PermittedMutation("sequential", "twice", ORDER_ONLY_REASON),
    PermittedMutation(
        "total-queue", "twice", "a queue may deliver a value twice", _allows_duplicates
    ),
    PermittedMutation(
        "transactions", "dropped", "this isolation level allows lost appends", _is_weak_isolation
    ),
    PermittedMutation(
        "transactions",
        "half",
        "this isolation level allows fractured reads",
        _is_weak_isolation,
    ),
    PermittedMutation(
        "transactions", "old", "this isolation level allows stale reads", _ignores_real_time_order
    ),
    PermittedMutation(
        "unordered-queue", "dropped", "the check only requires that dequeued values were enqueued"
    ),
    PermittedMutation(
        "zookeeper", "twice", "an indeterminate request may have created the duplicate znode"
    ),
)


def explain_why_permitted(
    checkers: Mapping[str, Any], options: WorkloadOptionValues, mutation: str
) -> str:
    """Return why a workload's guarantees allow an injected anomaly, or "" if they do not.

    `mutation` names the anomaly. It is allowed only if every one of `checkers` permits it.

    >>> explain_why_permitted({"bank": None}, {}, "old")
    'a stale read of the accounts shows the same total balance'
    >>> explain_why_permitted({"linearizable": None}, {}, "old")
    ''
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
