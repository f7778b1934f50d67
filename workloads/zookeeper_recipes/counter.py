"""The `zookeeper-counter` and `zookeeper-counter-herd` workloads: an optimistic counter.

An increment reads the znode `/counter-<key>`, and writes the next value on the condition that the
version is unchanged. On a conflict it starts over. No increment is therefore lost or applied twice,
and each knows the value that it produced. If a `setData` gets no response, the increment may have
taken effect. It is not retried, and its info completion records the value that it would have
produced.

A read is a `sync` followed by a `getData` in the same session, so it sees every increment that
completed before it began.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.zookeeper.recipes.counter import CounterRecipeChecker
from weaklink.checker.zookeeper.recipes.herd_effect import CounterRetryChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Period, Probability
from weaklink.harness.clients.composite_ops import RecipeClient, RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, Op, fail, info, invoke, ok
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload, numbered_keys
from weaklink.workloads.register import retry_final_reads
from weaklink.workloads.zookeeper_recipes.critical_section import (
    CONFLICT_CODES,
    RETRY_DELAY,
    RecipeClientWrapper,
    RecipeSubroutine,
    complete_ok,
    create_if_missing,
    propagate_failure,
)
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

REQUIRED_OPERATIONS = frozenset({"create", "getData", "setData", "sync"})


class CounterRecipeSettings(Struct, frozen=True):
    """The settings of counter clients. All times are in nanoseconds.

    Attributes:
        retry_timeout: How long an operation is retried.
        think_time: The delay between an increment's read and its write.
        op_timeout: The time limit for a whole operation.
        waits_for_turn: Whether `retry_timeout` starts again whenever another client has won.
    """

    retry_timeout: Nanos
    think_time: Nanos
    op_timeout: Nanos
    waits_for_turn: bool = False


class CounterRecipeClient(RecipeClient):
    """A client that increments and reads counters."""

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: CounterRecipeSettings,
    ) -> None:
        super().__init__(inner, settings.op_timeout)
        self.settings = settings
        self.total_requests = 0  # Summed over all of this client's increments.

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Run a counter operation: `increment`, `read`, `prepare` or `requests`.

        `prepare` creates the counter's znode. `requests` returns how many ZooKeeper requests this
        client's increments have needed.
        """
        if op.f == "increment":
            completion = yield from self.increment(op, now + self.settings.retry_timeout)
            self.total_requests += self.request_count
            return completion
        if op.f == "read":
            return (yield from self.read(op, now + self.settings.retry_timeout))
        if op.f == "prepare":
            return (yield from create_if_missing(op, counter_path(op.key), 0))
        yield RecipeSleep(0)
        return ok(op, self.total_requests)

    def increment(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Increment the counter by reading it and then writing it conditionally.

        A conflict with another client is retried until `deadline`, after which `op` fails as
        `busy`. On success, the completion has the new value and the zxid of the write.
        """
        path = counter_path(op.key)
        highest = 0
        while True:
            read_result = yield from self.read_versioned(path)
            if read_result.type != OK and read_result.code != "no-node":
                if self.now >= deadline:
                    return fail(op, read_result.error)
                yield RecipeSleep(RETRY_DELAY)
                continue
            if self.settings.think_time:
                yield RecipeSleep(self.settings.think_time)
            value = 1 + (read_result.value[0] if read_result.type == OK else 0)
            if self.settings.waits_for_turn and value > highest:
                highest = value
                deadline = self.now + self.settings.retry_timeout
            write_result = yield from self.write_if_unchanged(path, value, read_result)
            if write_result.type == OK:
                return complete_ok(op, value, write_result)
            if write_result.type == INFO:
                return info(
                    op,
                    write_result.error,
                    value=value,
                    node=write_result.node,
                    session=write_result.session,
                )
            if write_result.code not in CONFLICT_CODES:
                return propagate_failure(op, write_result)
            if self.now >= deadline:
                return fail(op, ["busy", "every attempt conflicted with another client"])

    def read_versioned(self, path: str) -> RecipeSubroutine:
        """Read the counter's znode, and return the response, which has its value and version."""
        read_result: Op = yield SubOp("getData", path)
        return read_result

    def write_if_unchanged(self, path: str, value: int, read_result: Op) -> RecipeSubroutine:
        """Write `value` to the counter's znode, unless another client wrote it first.

        `read_result` is the response to an earlier read of `path`. If that read found the znode,
        the write requires the same version. Otherwise the znode is created. Returns the response to
        the write.
        """
        if read_result.type == OK:
            write_result: Op = yield SubOp(
                "setData", [path, value, read_result.value[1]["version"]]
            )
        else:
            write_result = yield SubOp("create", [path, value])
        return write_result

    def read(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Sync and read the counter, so that the result includes all completed increments."""
        path = counter_path(op.key)
        while True:
            synced: Op = yield SubOp("sync", path)
            read_result: Op = yield SubOp("getData", path)
            exists = read_result.type == OK
            is_definite = exists or read_result.code == "no-node"
            if synced.type == OK and is_definite and read_result.session == synced.session:
                return complete_ok(op, read_result.value[0] if exists else 0, read_result)
            if self.now >= deadline:
                return fail(op, ["unavailable", "could not sync and read within one session"])
            yield RecipeSleep(RETRY_DELAY)


def counter_path(key: Any) -> str:
    return f"/counter-{key}"


class CounterRecipeOptions(RecipeOptions):
    """Increment counters with a read and a conditional write.

    Attributes:
        keys: The number of counters.
        read_ratio: The fraction of operations that are reads.
        retry_timeout: How long an operation is retried.
    """

    keys: Count = 2
    read_ratio: Probability = 0.2
    retry_timeout: Duration = 5 * SECOND


def counter(options: CounterRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of increments and reads."""
    keys = numbered_keys(options.keys)
    read_ratio = options.read_ratio
    timeout = options.retry_timeout

    def next_op(ctx: gen.Context) -> Op:
        f = "read" if rng.random() < read_ratio else "increment"
        return invoke(f, key=keys[int(rng.random() * len(keys))])

    def check_service(key: int) -> ServiceSteps:
        yield ServiceStep(invoke("increment", key=key))
        yield ServiceStep(invoke("read", key=key))

    return Workload(
        name="zookeeper-counter",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.to_generator(next_op),
        final_generator=retry_final_reads([invoke("read", key=key) for key in keys]),
        checkers={"counter": CounterRecipeChecker()},
        judges_checkpoints=True,
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(
            CounterRecipeClient, CounterRecipeSettings(timeout, 0, timeout + 60 * SECOND)
        ),
        workload_operations=frozenset({"increment", "read"}),
        service_sequence=ServiceSequence(check_service, lambda: keys),
    )


class CounterHerdOptions(RecipeOptions):
    """Make all clients increment one counter at the same time, and count the retries.

    Attributes:
        think_time: The time between a client's read and its write. The count is exact only if all
            other clients read within this time.
    """

    session: Period = 60 * SECOND
    think_time: Duration = 200 * MS


def counter_herd(options: CounterHerdOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload in which every client increments once."""
    settings = CounterRecipeSettings(
        60 * SECOND, options.think_time, 100_000 * SECOND, waits_for_turn=True
    )
    ops = [invoke(f, key=1) for f in ("increment", "requests")]
    return Workload(
        name="zookeeper-counter-herd",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.then(invoke("prepare", key=1), gen.each_thread(ops)),
        final_generator=retry_final_reads([invoke("read", key=1)]),
        checkers={"counter": CounterRecipeChecker(), "retries": CounterRetryChecker()},
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(CounterRecipeClient, settings),
        workload_operations=frozenset({"increment", "requests"}),
    )
