"""Transactions over lists on the ZooKeeper-like service: read with versions, then one multi.

A transaction reads the znode `/list-<key>` of each of its keys, and then asks for one multi: what
it appended to is written on the condition that the znode still has the version that was read, and
what it only read is checked to have it (a znode that is not there is created, empty). So at the
multi's place in the order all that was read is still true, and the transaction took effect there.
Where another was faster it is done anew; where the multi has no answer it may have happened.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.transactions import STRICTEST, Transactions
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Probability
from weaklink.harness.client.composite_ops import Do, Recipe, Running, Sleep
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail
from weaklink.workloads.transactions import MAX_TXN_LENGTH, IsolationLevels, Transacting
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    FASTER,
    Clients,
    Step,
    done,
    ended,
)
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

NEEDS = frozenset({"create", "getData", "setData", "multi"})


class Rules(Struct, frozen=True):
    """`patience` is how long a transaction is tried again, in ns."""

    patience: Nanos


class Lists(Recipe):
    """A client of lists."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Rules) -> None:
        super().__init__(inner, rules.patience + 60 * SECOND)
        self.rules = rules

    def run(self, op: Op, now: Nanos) -> Running:
        """One transaction; fails as busy when its patience is at an end."""
        until = now + self.rules.patience
        while True:
            reads: dict[Any, Op] = {}
            for key in dict.fromkeys(key for _, key, _ in op.value):
                reads[key] = yield from self.look(list_path(key))
            refused = [
                answer
                for answer in reads.values()
                if answer.type != OK and answer.code != "no-node"
            ]
            if not refused:
                results, lists = carry_out(op.value, reads)
                wrote: Op = yield from self.commit(self.steps(reads, lists))
                if wrote.type == OK:
                    return done(op, results, wrote)
                if wrote.type == INFO or wrote.code not in FASTER:
                    return ended(op, wrote)
            if self.now >= until:
                return fail(op, refused[0].error if refused else ["busy", "others were faster"])
            yield Sleep(AGAIN if refused else 0)

    def look(self, path: str) -> Step:
        """Read a list, with its version."""
        answer: Op = yield Do("getData", path)
        return answer

    def steps(self, reads: Mapping[Any, Op], lists: Mapping[Any, Sequence[Any]]) -> list[Any]:
        """The parts of the multi: writes for the `lists` that are new, checks for the others."""
        steps: list[Any] = []
        for key, answer in reads.items():
            path = list_path(key)
            if answer.type != OK:
                steps.append(["create", path, list(lists.get(key, ()))])
            elif key in lists:
                steps.append(["setData", path, list(lists[key]), answer.value[1]["version"]])
            else:
                steps.append(["check", path, answer.value[1]["version"]])
        return steps

    def commit(self, steps: list[Any]) -> Step:
        """Carry out all steps, or none."""
        wrote: Op = yield Do("multi", steps)
        return wrote


def carry_out(
    parts: Sequence[Any], reads: Mapping[Any, Op]
) -> tuple[list[Any], dict[Any, list[Any]]]:
    """The answer to a transaction, given the `reads` of its keys' lists, and the lists that it has
    changed."""
    lists = {
        key: list(answer.value[0]) if answer.type == OK else [] for key, answer in reads.items()
    }
    results, changed = [], {}
    for f, key, value in parts:
        if f == "append":
            lists[key] = [*lists[key], value]
            changed[key] = lists[key]
        results.append([f, key, value if f == "append" else lists[key]])
    return results, changed


def list_path(key: Any) -> str:
    """The znode of a list."""
    return f"/list-{key}"


class ListAppendOptions(RecipeOptions):
    """Run optimistic transactions over lists of znodes, and check their isolation level.

    Attributes:
        keys: The number of lists.
        read_ratio: The fraction of micro-operations that are reads.
        retry_timeout: How long a transaction is retried.
        level: The isolation level to check. Separate several with commas.
    """

    keys: Count = 8
    read_ratio: Probability = 0.5
    retry_timeout: Duration = 5 * SECOND
    level: IsolationLevels = STRICTEST


def list_append(options: ListAppendOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of transactions that read and append."""
    client = Transacting(options.keys, options.read_ratio, MAX_TXN_LENGTH, rng)
    return Workload(
        name="list-append",
        needs=NEEDS,
        generator=gen.lift(client),
        final=client.finals(),
        checkers={"transactions": Transactions(options.level)},
        system_options=options.system_options(),
        wrap=Clients(Lists, Rules(options.retry_timeout)),
        asks=frozenset({"txn"}),
    )
