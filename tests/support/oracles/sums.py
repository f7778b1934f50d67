"""Brute-force oracles for the reads of counters, balances and sets."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations, permutations

from weaklink.checker.properties.sum_changes import Amount
from weaklink.harness.history.history import Call


def precedes(first: Call, second: Call) -> bool:
    """Return whether `first` succeeded before `second` began."""
    return first.is_ok and first.end_time < second.invoke.time


def list_subset_sums(amounts: Sequence[int]) -> set[int]:
    """Return the sum of every subset."""
    return {sum(part) for size in range(len(amounts) + 1) for part in combinations(amounts, size)}


def is_pair_explained(updates: Sequence[Amount], before: Amount, after: Amount) -> bool:
    """Return whether the certain updates and some possible ones make the change between reads."""
    change = after.value - before.value
    possible = []
    for call, amount in updates:
        if call.is_failed or precedes(call, before.call) or precedes(after.call, call):
            continue
        if precedes(before.call, call) and precedes(call, after.call):
            change -= amount
        else:
            possible.append(amount)
    return change in list_subset_sums(possible)


def are_all_pairs_explained(updates: Sequence[Amount], reads: Sequence[Amount]) -> bool:
    """Return whether every two reads that do not overlap obey the rule of sum_changes.py."""
    return all(
        is_pair_explained(updates, before, after)
        for before, after in permutations(reads, 2)
        if precedes(before.call, after.call)
    )


def is_set_read_fresh(read: Call, calls: Sequence[Call]) -> bool:
    """Return whether a read of a set reflects every update that preceded it."""
    for add in calls:
        if add.invoke.f != "add" or not precedes(add, read):
            continue
        element = add.invoke.value
        removes = [c for c in calls if c.invoke.f == "remove" and c.invoke.value == element]
        if element in read.result:
            if any(precedes(add, remove) and precedes(remove, read) for remove in removes):
                return False
        elif all(remove.is_failed or precedes(read, remove) for remove in removes):
            return False
    return True
