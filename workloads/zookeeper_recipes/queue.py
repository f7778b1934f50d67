"""The `zookeeper-queue` recipe: producers create sequential znodes, and consumers delete them.

The items of `key` are the znodes `/queue-<key>/item-0000000001` and so on. A put creates one, and
its sequence number is its position. A take lists the items, reads the lowest and deletes it. The
consumer whose delete succeeds owns the item, and the others start over. A take that finds no items
watches for a while, lists them once more after a sync, and then fails as empty. A create or delete
that gets no response is not retried; its info completion identifies the item.

The recipe guarantees that each item is taken at most once, even with several consumers. Items are
also *deleted* in sequence order, because a consumer deletes an item only after seeing it as the
lowest, and no lower item can appear later. It does not guarantee the order in which consumers
finish processing. An item is lost if its consumer crashes or gets no response.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.zookeeper.recipes.queue import QueueRecipeChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Probability
from weaklink.harness.clients.composite_ops import (
    AwaitEvent,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, WATCH, Op, fail, info, invoke
from weaklink.harness.interfaces.service_check import ServiceSequence, ServiceStep, ServiceSteps
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload, numbered_keys
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    ANY_VERSION,
    RETRY_DELAY,
    RecipeClientWrapper,
    RecipeSubroutine,
    complete_ok,
    is_session_end,
    propagate_failure,
)
from weaklink.workloads.zookeeper_recipes.lock import znode_name
from weaklink.workloads.zookeeper_recipes.options import RecipeOptions

TakeAttempt = Generator[Any, Any, Op | None]  # Returns the take's completion, or None to retry.

REQUIRED_OPERATIONS = frozenset({"create", "delete", "getChildren", "getData", "sync"})
SEQUENCE_DIGITS = 10
MAX_DRAIN_FAILURES = 50  # Per queue. Counts final takes that fail, or repeat an item.
EMPTY_QUEUE_CODE = "no-node"  # The error code of a take that found no item.


class QueueRecipeSettings(Struct, frozen=True):
    """The settings of queue clients. All times are in nanoseconds.

    Attributes:
        empty_wait: How long a take waits for an item if the queue is empty.
        retry_timeout: How long an operation is retried.
        op_timeout: The time limit for a whole operation.
    """

    empty_wait: Nanos
    retry_timeout: Nanos
    op_timeout: Nanos


class QueueRecipeClient(RecipeClient):
    """A client that puts and takes items.

    Only seeded bugs use `rng`.
    """

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: QueueRecipeSettings,
    ) -> None:
        super().__init__(inner, settings.op_timeout)
        self.rng = rng
        self.settings = settings

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        """Put an item into the queue or take one from it, depending on `op.f`."""
        self.clear_mailbox()
        deadline = now + self.settings.retry_timeout
        return (yield from self.put(op, deadline) if op.f == "put" else self.take(op, deadline))

    # --- producers

    def put(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Add `op.value` to the queue, retrying until `deadline`, and return the result.

        On success, the result's value is `[sequence_number, value]`. Its `position` field is the
        zxid (ZooKeeper transaction ID) that created the item.
        """
        created = yield from self.create_item(op)
        while created.type != OK and self.now < deadline:
            if created.code == "no-node":
                yield SubOp("create", [queue_path(op.key), None])
            elif created.type == INFO:
                return info(op, created.error, node=created.node, session=created.session)
            else:
                yield RecipeSleep(RETRY_DELAY)
            created = yield from self.create_item(op)
        if created.type != OK:
            return propagate_failure(op, created)
        return complete_ok(op, [sequence_number(created.value[0]), op.value], created)

    def create_item(self, op: Op) -> RecipeSubroutine:
        """Create a sequential znode that holds `op.value`, and return the response."""
        created: Op = yield SubOp("create", [f"{queue_path(op.key)}/item-", op.value, "s"])
        return created

    # --- consumers

    def take(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Remove the first item from the queue, and return the completion of `op`.

        On success, the completion's value is `[sequence_number, value]`. Its `position` is the zxid
        that deleted the item.

        If the queue is empty, wait briefly for an item, and then sync to rule out a stale view. If
        the queue is still empty, fail with `no-node`.
        """
        wait_until = self.now + self.settings.empty_wait
        while self.now < deadline:
            children = yield from self.list_items(op, self.now >= wait_until)
            if children.type != OK and children.code != "no-node":
                yield RecipeSleep(RETRY_DELAY)
                continue
            items = sorted(children.value[0], key=sequence_number) if children.type == OK else []
            if items:
                taken = yield from self.take_first(op, items)
                if taken is not None:
                    return taken
            elif self.now < wait_until:
                yield AwaitEvent(_is_wakeup_event, wait_until - self.now)
            else:
                return fail(
                    op, [EMPTY_QUEUE_CODE, "the queue was empty"], position=children.position
                )
        return fail(op, ["busy", "every attempt conflicted, or the service was unavailable"])

    def list_items(self, op: Op, sync: bool) -> RecipeSubroutine:
        """List the znodes in the queue `op.key`, and return the `getChildren` response.

        If `sync` is true, sync first so that the list is up to date. Otherwise set a watch.
        """
        path = queue_path(op.key)
        if not sync:
            children: Op = yield SubOp("getChildren", [path, True])
            return children
        synced: Op = yield SubOp("sync", path)
        children = yield SubOp("getChildren", path)
        if synced.type != OK or synced.session != children.session:
            return fail(op, ["unavailable", "could not sync and list the items within one session"])
        return children

    def take_first(self, op: Op, items: Sequence[str]) -> TakeAttempt:
        """Take the first of `items`. Return the completion, or None if it was already taken."""
        return (yield from self.take_item(op, f"{queue_path(op.key)}/{items[0]}"))

    def take_item(self, op: Op, path: str) -> TakeAttempt:
        """Read and delete the item at `path`. Return the completion, or None if it was gone."""
        response: Op = yield SubOp("getData", path)
        if response.type != OK:
            already_taken = response.code == "no-node"
            return None if already_taken else fail(op, ["unavailable", "could not read the item"])
        item = [sequence_number(path), response.value[0]]
        deleted: Op = yield SubOp("delete", [path, ANY_VERSION])
        if deleted.type == INFO:
            return info(op, deleted.error, value=item, node=deleted.node, session=deleted.session)
        if deleted.type == OK:
            return complete_ok(op, item, deleted)
        return None if deleted.code == "no-node" else propagate_failure(op, deleted)


def _is_wakeup_event(event: Op) -> bool:
    return is_session_end(event) or event.f == WATCH


def queue_path(key: Any) -> str:
    """Return the path of the parent of a queue's items."""
    return f"/queue-{key}"


def sequence_number(path: str) -> int:
    """Return the sequence number at the end of an item's path."""
    return int(znode_name(path)[-SEQUENCE_DIGITS:])


class QueueDrainGenerator:
    """Generates takes from a single thread, until each queue is empty."""

    def __init__(self, keys: Sequence[int]) -> None:
        self._attempts_left = dict.fromkeys(keys, MAX_DRAIN_FAILURES)
        self._taken: set[tuple[Any, str]] = set()

    def __call__(self, ctx: gen.Context) -> Op | None:
        """Return the next take, or None when no queue remains to be drained."""
        process = next(ctx.processes[bit] for bit in bit_indices(ctx.free))
        key = next(iter(self._attempts_left), None)
        return None if key is None else invoke("take", process=process, key=key)

    def on_event(self, event: Op) -> None:
        """Stop draining a queue once it is empty, or once too many takes got no new item."""
        if event.f != "take" or event.type == "invoke" or event.key not in self._attempts_left:
            return
        item = (event.key, str(event.value))
        if event.type == OK and item not in self._taken:
            self._taken.add(item)
            return
        self._attempts_left[event.key] -= 1
        if event.code == EMPTY_QUEUE_CODE or not self._attempts_left[event.key]:
            del self._attempts_left[event.key]


class QueueRecipeOptions(RecipeOptions):
    """Put items into queues of sequential znodes, and take them in order.

    Attributes:
        keys: The number of queues.
        put_ratio: The fraction of operations that put an item.
        wait: How long a take waits for an item if the queue is empty.
        retry_timeout: How long an operation is retried.
    """

    keys: Count = 2
    put_ratio: Probability = 0.5
    wait: Duration = 500 * MS
    retry_timeout: Duration = 5 * SECOND


def queue(options: QueueRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of producers and consumers."""
    keys = numbered_keys(options.keys)
    put_ratio = options.put_ratio
    settings = QueueRecipeSettings(
        options.wait, options.retry_timeout, options.retry_timeout + 60 * SECOND
    )
    values = count(1)

    def next_op(ctx: gen.Context) -> Op:
        key = keys[int(rng.random() * len(keys))]
        if rng.random() < put_ratio:
            return invoke("put", next(values), key=key)
        return invoke("take", key=key)

    def check_service(key: int) -> ServiceSteps:
        # The next drain takes the remaining items, and shows whether this one is among them.
        yield ServiceStep(lambda: invoke("put", next(values), key=key))
        yield ServiceStep(invoke("take", key=key))

    def make_drain() -> gen.Generator:
        drain = QueueDrainGenerator(keys)
        return gen.on_threads([0], FeedbackGenerator(drain, gen.to_generator(drain)))

    return Workload(
        name="zookeeper-queue",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.to_generator(next_op),
        final_generator=make_drain(),
        checkpoint_reads=make_drain,
        checkers={"queue": QueueRecipeChecker()},
        judges_checkpoints=True,
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(QueueRecipeClient, settings),
        workload_operations=frozenset({"put", "take"}),
        service_sequence=ServiceSequence(check_service, lambda: keys),
    )
