"""The `zookeeper-list-append` workload: optimistic transactions over lists stored in znodes.

A transaction reads the znode `/list-<key>` for each of its keys, and then sends one multi. The
multi writes each modified list on the condition that its version is unchanged, and checks the
version of each list that was only read. A missing znode is created instead. If the multi succeeds,
all reads were still valid at its zxid, so the transaction took effect there. After a conflict the
transaction starts over. If the multi gets no response, the outcome is indeterminate.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any

from msgspec import UNSET, Struct

from weaklink.checker.transactions import DEFAULT_LEVEL, TransactionChecker
from weaklink.harness.base.durations import SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Probability
from weaklink.harness.clients.composite_ops import RecipeClient, RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload
from weaklink.workloads.keys import (
    TRANSACTION_WRITES_PER_KEY,
    KeyPool,
    KeyPoolOptions,
    WritesPerKey,
)
from weaklink.workloads.level_option import IsolationLevels
from weaklink.workloads.transactions import MAX_TXN_LENGTH, TxnOpGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    CONFLICT_CODES,
    RETRY_DELAY,
    RecipeClientWrapper,
    RecipeSubroutine,
    complete_ok,
    propagate_failure,
)
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

REQUIRED_OPERATIONS = frozenset({"create", "getData", "setData", "multi"})


class ListAppendSettings(Struct, frozen=True):
    """How long a transaction is retried, in nanoseconds."""

    retry_timeout: Nanos


class ListAppendClient(RecipeClient):
    """A client that runs list-append transactions with versioned reads and one multi."""

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: ListAppendSettings,
    ) -> None:
        super().__init__(inner, settings.retry_timeout + 60 * SECOND)
        self.settings = settings

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run one transaction, and retry conflicts and failed reads until the retry timeout."""
        deadline = now + self.settings.retry_timeout
        while True:
            reads: dict[Any, Op] = {}
            for key in dict.fromkeys(key for _, key, _ in op.value):
                reads[key] = yield from self.read_versioned(list_path(key))
            failed_reads = [
                response
                for response in reads.values()
                if response.type != OK and response.code != "no-node"
            ]
            if not failed_reads:
                results, lists = apply_micro_ops(op.value, reads)
                commit_result: Op = yield from self.commit(self.build_multi_ops(reads, lists))
                if commit_result.type == OK:
                    return complete_ok(op, results, commit_result)
                if commit_result.type == INFO or commit_result.code not in CONFLICT_CODES:
                    return propagate_failure(op, commit_result)
            if self.now >= deadline:
                return fail(
                    op,
                    failed_reads[0].error if failed_reads else ["busy", "every attempt conflicted"],
                )
            yield RecipeSleep(RETRY_DELAY if failed_reads else 0)

    def read_versioned(self, path: str) -> RecipeSubroutine:
        """Read a list's znode, and return the response, which has its elements and version."""
        response: Op = yield SubOp("getData", path)
        return response

    def build_multi_ops(
        self, reads: Mapping[Any, Op], lists: Mapping[Any, Sequence[Any]]
    ) -> list[Any]:
        """Return the operations of the ZooKeeper `multi` that commits a transaction.

        There is one operation for each key that was read. A missing znode is created. A modified
        list is written if its version is unchanged. An unmodified list only has its version
        checked.

        Args:
            reads: The `getData` response for each key.
            lists: The new contents of the modified lists, by key.
        """
        multi_ops: list[Any] = []
        for key, response in reads.items():
            path = list_path(key)
            if response.type != OK:
                multi_ops.append(["create", path, list(lists.get(key, ()))])
            elif key in lists:
                multi_ops.append(["setData", path, list(lists[key]), response.value[1]["version"]])
            else:
                multi_ops.append(["check", path, response.value[1]["version"]])
        return multi_ops

    def commit(self, multi_ops: list[Any]) -> RecipeSubroutine:
        """Apply `multi_ops` atomically, and return the result."""
        commit_result: Op = yield SubOp("multi", multi_ops)
        return commit_result


def apply_micro_ops(
    micro_ops: Sequence[Any], reads: Mapping[Any, Op]
) -> tuple[list[Any], dict[Any, list[Any]]]:
    """Evaluate a transaction locally against `reads`, the `getData` result for each key.

    Returns:
        The micro-operations with their read values filled in, and the modified lists by key.
    """
    lists = {
        key: list(response.value[0]) if response.type == OK else []
        for key, response in reads.items()
    }
    results = []
    changed = {}
    for f, key, value in micro_ops:
        if f == "append":
            lists[key] = [*lists[key], value]
            changed[key] = lists[key]
        results.append([f, key, value if f == "append" else lists[key]])
    return results, changed


def list_path(key: Any) -> str:
    """Return the path of the znode that stores the list `key`."""
    return f"/list-{key}"


class ListAppendOptions(RecipeOptions):
    """Run optimistic transactions over lists of znodes, and check their isolation level.

    Attributes:
        keys: The number of lists that are active at a time.
        writes_per_key: Replace a key after this many acknowledged writes, as in `append`.
        read_ratio: The fraction of micro-operations that are reads.
        retry_timeout: How long a transaction is retried.
        level: The isolation level to check. Separate several with commas.
    """

    keys: Count = 8
    writes_per_key: WritesPerKey = UNSET
    read_ratio: Probability = 0.5
    retry_timeout: Duration = 5 * SECOND
    level: IsolationLevels = DEFAULT_LEVEL


def list_append(options: ListAppendOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of transactions that read and append."""
    pool_options = KeyPoolOptions(keys=options.keys, writes_per_key=options.writes_per_key)
    pool = KeyPool(pool_options, TRANSACTION_WRITES_PER_KEY, rng)
    txn_generator = TxnOpGenerator(pool, options.read_ratio, MAX_TXN_LENGTH, rng)
    return Workload(
        name="zookeeper-list-append",
        required_operations=REQUIRED_OPERATIONS,
        generator=txn_generator.make_transactions(),
        final_generator=txn_generator.make_final_reads(),
        checkpoint_reads=lambda: txn_generator.make_checkpoint(nodes),
        judges_checkpoints=True,
        checkers={"transactions": TransactionChecker(options.level)},
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(
            ListAppendClient, ListAppendSettings(options.retry_timeout)
        ),
        workload_operations=frozenset({"txn"}),
        service_sequence=txn_generator.make_service_sequence(),
    )
