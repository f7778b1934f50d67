"""The lectures' queue: producers make sequential znodes, consumers take the lowest by delete.

The items of `key` are the znodes `/queue-<key>/item-0000000001` and so on. A put creates one; its
number is its place. A take asks for all items, reads the lowest and deletes it: whose delete is
answered ok has taken it, whose delete finds no such znode has lost it to another and asks anew. A
take that finds nothing watches for a new item a while, then asks once more after a sync, and fails
as empty. Where a put or a delete has no answer it is not tried again, and the completion (info)
says which item it was about.

What this promises: an item is taken by one only, also where there are several consumers, and items
are *deleted* in the order of their numbers, since whoever deletes one had looked at a state in
which it was the lowest, and lower ones never come. It says nothing of when the consumers are done
with their items; and an item goes with its consumer, if that dies or has no answer.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from itertools import count
from random import Random
from typing import Any

from msgspec import Struct

from weaklink.checker.zookeeper_recipes.queue import QueueRecipeChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.base.options import Count, Duration, Probability
from weaklink.harness.client.composite_ops import (
    AwaitEvent,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.generator.base import bit_indices
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import INFO, OK, WATCH, Op, fail, info, invoke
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

TakeAttempt = Generator[Any, Any, Op | None]  # the end of a take; None: not this item

REQUIRED_OPERATIONS = frozenset({"create", "delete", "getChildren", "getData", "sync"})
SEQUENCE_DIGITS = 10  # digits of a sequential znode's number
MAX_DRAIN_FAILURES = 50  # of the takes at the end, of one queue, that came out neither ok nor empty
EMPTY_QUEUE_CODE = "no-node"  # the code of a take that found no item


class QueueRecipeSettings(Struct, frozen=True):
    """`empty_wait` is how long a take waits for an item where there is none, `retry_timeout` how long an
    operation is tried again, `op_timeout` the time for a whole one, in ns."""

    empty_wait: Nanos
    retry_timeout: Nanos
    op_timeout: Nanos


class QueueRecipeClient(RecipeClient):
    """A client that puts and takes items."""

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
        """Carry out one operation."""
        self.clear_mailbox()
        deadline = now + self.settings.retry_timeout
        return (yield from self.put(op, deadline) if op.f == "put" else self.take(op, deadline))

    # --- producers

    def put(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Ok with [number, value], at the item's czxid."""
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
        """Create a new item."""
        created: Op = yield SubOp("create", [f"{queue_path(op.key)}/item-", op.value, "s"])
        return created

    # --- consumers

    def take(self, op: Op, deadline: Nanos) -> RecipeCoroutine:
        """Ok with [number, value], at the zxid of the delete; fails with no-node where, after a
        sync, there was nothing to take."""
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
        return fail(op, ["busy", "others were faster, or it could not be asked"])

    def list_items(self, op: Op, sync: bool) -> RecipeSubroutine:
        """List the items: with a watch, or after a sync in the same session."""
        path = queue_path(op.key)
        if not sync:
            children: Op = yield SubOp("getChildren", [path, True])
            return children
        synced: Op = yield SubOp("sync", path)
        children = yield SubOp("getChildren", path)
        if synced.type != OK or synced.session != children.session:
            return fail(op, ["unavailable", "no sync and look in one session"])
        return children

    def take_first(self, op: Op, items: Sequence[str]) -> TakeAttempt:
        """Take the lowest: the completion, or None where another was faster."""
        return (yield from self.take_item(op, f"{queue_path(op.key)}/{items[0]}"))

    def take_item(self, op: Op, path: str) -> TakeAttempt:
        """Take this item: the completion, or None where it was gone."""
        response: Op = yield SubOp("getData", path)
        if response.type != OK:
            already_taken = response.code == "no-node"
            return None if already_taken else fail(op, ["unavailable", "it could not be read"])
        item = [sequence_number(path), response.value[0]]
        deleted: Op = yield SubOp("delete", [path, ANY_VERSION])
        if deleted.type == INFO:
            return info(op, deleted.error, value=item, node=deleted.node, session=deleted.session)
        if deleted.type == OK:
            return complete_ok(op, item, deleted)
        return None if deleted.code == "no-node" else propagate_failure(op, deleted)


def _is_wakeup_event(event: Op) -> bool:
    """Whether something may have been put, or the watch has ended with its session."""
    return is_session_end(event) or event.f == WATCH


def queue_path(key: Any) -> str:
    """The parent of a queue's items."""
    return f"/queue-{key}"


def sequence_number(path: str) -> int:
    """The number in an item's path."""
    return int(znode_name(path)[-SEQUENCE_DIGITS:])


class QueueDrainGenerator:
    """The end of a run: one thread takes from each queue until it is empty."""

    def __init__(self, keys: Sequence[int]) -> None:
        self._attempts_left = dict.fromkeys(keys, MAX_DRAIN_FAILURES)

    def __call__(self, ctx: gen.Context) -> Op | None:
        """The thread's next take."""
        process = next(ctx.processes[bit] for bit in bit_indices(ctx.free))
        key = next(iter(self._attempts_left), None)
        return None if key is None else invoke("take", process=process, key=key)

    def on_event(self, event: Op) -> None:
        """Note whether the queue is empty."""
        if (
            event.f != "take"
            or event.type in ("invoke", OK)
            or event.key not in self._attempts_left
        ):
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
    keys, put_ratio = numbered_keys(options.keys), options.put_ratio
    settings = QueueRecipeSettings(
        options.wait, options.retry_timeout, options.retry_timeout + 60 * SECOND
    )
    values = count(1)

    def next_op(ctx: gen.Context) -> Op:
        key = keys[int(rng.random() * len(keys))]
        if rng.random() < put_ratio:
            return invoke("put", next(values), key=key)
        return invoke("take", key=key)

    drain = QueueDrainGenerator(keys)
    return Workload(
        name="queue",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.to_generator(next_op),
        final_generator=gen.on_threads([0], FeedbackGenerator(drain, gen.to_generator(drain))),
        checkers={"queue": QueueRecipeChecker()},
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(QueueRecipeClient, settings),
        workload_operations=frozenset({"put", "take"}),
    )
