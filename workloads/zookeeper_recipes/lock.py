"""The `zookeeper-lock` and `zookeeper-herd` workloads: clients lock, write and unlock.

Both locks are from the ZooKeeper paper (Hunt et al., 2010, section 2.4).

The simple lock is the ephemeral znode `/lock-<key>`, and the client that creates it holds the lock.
The others call `exists` with a watch, wait for the deletion, and all retry at once. This is the
herd effect.

In the scalable lock, each client creates an ephemeral sequential znode under `/locks-<key>` and
lists the children. The client with the lowest number holds the lock. Every other client watches its
predecessor. When that is deleted it lists the children again, since the predecessor may have given
up without ever holding the lock.

The fencing token is the czxid of the lock's znode. If a create gets no response, the client
abandons its session, and any znode that was created remains until the session expires. The scalable
lock finds such an orphan by its unique name and deletes it, either immediately or when it sees it
later. The simple lock leaves it alone, since the znode could belong to another client by the time
the delete arrives.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.checker.zookeeper.recipes.herd_effect import (
    HerdEffectChecker,
    LockMessageCountChecker,
)
from weaklink.checker.zookeeper.recipes.lock import LockRecipeChecker
from weaklink.checker.zookeeper.recipes.lock_atomicity import LockAtomicityChecker
from weaklink.checker.zookeeper.recipes.lock_progress import LockProgressChecker
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, serialize_duration
from weaklink.harness.base.options import Count, Duration, OptionCode, OptionError, Period
from weaklink.harness.clients.composite_ops import AwaitEvent, RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, OK, WATCH, Op, fail, info, invoke
from weaklink.harness.interfaces.state_machine import ClientStateMachine
from weaklink.harness.interfaces.workload import Workload, numbered_keys
from weaklink.workloads.register import FeedbackGenerator
from weaklink.workloads.zookeeper_recipes.critical_section import (
    ANY_VERSION,
    MAX_STEP_ATTEMPTS,
    PART_NAMES,
    RETRY_DELAY,
    LockHolderClient,
    LockHolderSettings,
    LockOpGenerator,
    RecipeClientWrapper,
    RecipeSubroutine,
    complete_ok,
    create_if_missing,
    final_lock_generator,
    holder_settings_kwargs,
    is_session_end,
    propagate_failure,
)
from weaklink.workloads.zookeeper_recipes.options import HolderOptions, RecipeOptions


class WatchingLockClient(LockHolderClient):
    """The base class of lock clients that wait by watching another client's znode."""

    def wait_for_deletion(self, path: str, deadline: int) -> RecipeSubroutine:
        """Watch the znode at `path`, and wait until the znode is deleted.

        The wait also ends if the session ends, or if `deadline` passes.

        Returns:
            The event that ended the wait, or None if `deadline` passed. If the znode was already
                gone or the watch could not be set, the result is the response to the `exists`
                request.
        """
        response: Op = yield from self.watch_exists(path)
        if response.type != OK or response.value is None:
            return response
        event: Op = yield AwaitEvent(_match_deletion(path), max(0, deadline - self.now))
        if event is not None and is_session_end(event):
            self.mailbox.append(event)  # Requeue the event, so that `session_lost` sees it.
        return event

    def watch_exists(self, path: str) -> RecipeSubroutine:
        """Call `exists` on `path` with a watch, and return the response."""
        response: Op = yield SubOp("exists", [path, True])
        return response


class SimpleLock(WatchingLockClient):
    """A lock that is a single ephemeral znode. All waiters retry when it is deleted."""

    def acquire(self, op: Op) -> RecipeCoroutine:
        """Take the lock by creating its znode. If it is held, wait for its deletion and retry.

        Fails as `busy` after the retry timeout.
        """
        self.reset_session()
        path = simple_lock_path(op.key)
        deadline = self.now + self.settings.retry_timeout
        while self.now < deadline:
            self.discard_watch_events()
            created: Op = yield SubOp("create", [path, self.client_id, "e"])
            if created.type == OK:
                self.session = created.session
                return self.complete_acquire(op, created.value[1]["czxid"], created)
            if created.type != INFO and created.code != "node-exists":
                return propagate_failure(op, created)
            if (yield from self.wait_for_deletion(path, deadline)) is None:
                break
        return fail(op, ["busy", "timed out waiting for the lock"])

    def release(self, op: Op) -> RecipeCoroutine:
        """Release the lock by deleting its znode.

        If this client's session has ended, the release fails without deleting anything, because the
        znode may now belong to another client.
        """
        for _ in range(MAX_STEP_ATTEMPTS):
            if self.session_lost:
                return _fail_lost_release(op)
            deleted: Op = yield SubOp("delete", [simple_lock_path(op.key), ANY_VERSION])
            if deleted.type != FAIL or deleted.code == "no-node":
                return _complete_release(op, deleted, self.request_count)
            yield RecipeSleep(RETRY_DELAY)  # The delete failed, so the client still holds the lock.
        return info(op, deleted.error)


class ScalableLock(WatchingLockClient):
    """A lock whose clients queue as sequential znodes, each watching only its predecessor."""

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: LockHolderSettings,
    ) -> None:
        super().__init__(inner, client_id, rng, settings)
        self.own_path = ""  # The path of this client's znode in the queue.
        self.attempt = 0  # Counts create requests, to give each znode a unique name.

    def parent_path(self, key: Any) -> str:
        """Return the path of the parent znode of the lock's queue."""
        return lock_queue_path(key)

    def sort_by_sequence(self, names: list[str]) -> list[str]:
        """Return the znode names in queue order."""
        return sorted(names, key=_sequence_suffix)

    def acquire(self, op: Op) -> RecipeCoroutine:
        """Take the lock by joining its queue of znodes, and waiting to be first in that queue.

        After the retry timeout, leave the queue and fail as `busy`.
        """
        self.reset_session()
        deadline = self.now + self.settings.retry_timeout
        created = yield from self.enqueue(op.key, deadline)
        if created.type != OK:
            return propagate_failure(op, created)
        (self.own_path, stat) = created.value
        self.session = created.session
        while self.now < deadline:
            self.discard_watch_events()
            children: Op = yield SubOp("getChildren", self.parent_path(op.key))
            if children.type == OK:
                yield from self.delete_znodes(
                    op.key, self.find_orphans(children.value[0]), children
                )
                order = self.sort_by_sequence(children.value[0])
                if znode_name(self.own_path) not in order:
                    return fail(
                        op, ["unavailable", "the session ended, and the client's znode was deleted"]
                    )
                if znode_name(self.own_path) == order[0]:
                    return self.complete_acquire(op, stat["czxid"], children)
                predecessor = self.predecessor(order, order.index(znode_name(self.own_path)))
                yield from self.wait_for_deletion(
                    f"{self.parent_path(op.key)}/{predecessor}", deadline
                )
            else:
                yield RecipeSleep(RETRY_DELAY)
            if self.session_lost:
                return fail(op, ["unavailable", "the session ended while waiting for the lock"])
        return (yield from self.abandon_wait(op))

    def prepare(self, op: Op) -> RecipeCoroutine:
        """Create the znode under which clients queue for the lock, if it is missing."""
        return (yield from create_if_missing(op, self.parent_path(op.key)))

    def enqueue(self, key: Any, deadline: int) -> RecipeSubroutine:
        """Join the queue of the lock `key` by creating a sequential znode; return the response.

        The queue's parent znode is created if it is missing. Failures are retried until `deadline`.
        """
        prefix = self.next_prefix(key)
        created: Op = yield SubOp("create", [prefix, None, "es"])
        while created.type != OK and self.now < deadline:
            if created.code == "no-node":
                yield SubOp("create", [self.parent_path(key), None])
            elif created.type == INFO:
                yield from self.remove_indeterminate_create(key, prefix)
            else:
                yield RecipeSleep(RETRY_DELAY)
            prefix = self.next_prefix(key)
            created = yield SubOp("create", [prefix, None, "es"])
        return created

    def next_prefix(self, key: Any) -> str:
        """Return a path prefix for a sequential znode that is unique to this client and attempt."""
        self.attempt += 1
        return f"{self.parent_path(key)}/{self.client_id}.{self.attempt}-"

    def remove_indeterminate_create(self, key: Any, prefix: str) -> RecipeSubroutine:
        """Delete any znode that was left by a create request that got no response.

        Such a znode belongs to an abandoned session, and would block the queue of the lock `key`
        until that session expires. `prefix` is the path that the request used. A sync is sent
        first, because the current server may lag behind the server that received the request.
        """
        for _ in range(MAX_STEP_ATTEMPTS):
            response: Op = yield SubOp("sync", self.parent_path(key))
            if response.type == OK:
                response = yield SubOp("getChildren", self.parent_path(key))
            if response.type == OK:
                break
            yield RecipeSleep(RETRY_DELAY)
        if response.type != OK:
            return response
        return (
            yield from self.delete_znodes(
                key, [n for n in response.value[0] if n.startswith(znode_name(prefix))], response
            )
        )

    def find_orphans(self, names: list[str]) -> list[str]:
        """Return the znodes in `names` that this client created, other than its current one.

        They were left by earlier attempts to take the lock, because a create can take effect long
        after it was sent.
        """
        return [
            name for name in names if self.is_own_znode(name) and name != znode_name(self.own_path)
        ]

    def is_own_znode(self, name: str) -> bool:
        """Return whether this client created the znode `name`."""
        return name.startswith(f"{self.client_id}.")

    def delete_znodes(self, key: Any, names: list[str], last_result: Op) -> RecipeSubroutine:
        """Delete the znodes `names` from the queue of the lock `key`.

        Returns the response to the last delete, or `last_result` if `names` is empty.
        """
        for name in names:
            last_result = yield SubOp("delete", [f"{self.parent_path(key)}/{name}", ANY_VERSION])
        return last_result

    def predecessor(self, order: list[str], index: int) -> str:
        """Return the name of the znode just ahead of `order[index]` in the lock's queue.

        A waiting client watches that znode. `order` lists the znode names in queue order.
        """
        return order[index - 1]

    def abandon_wait(self, op: Op) -> RecipeCoroutine:
        """Leave the queue after a timeout, and fail the acquire as `busy`.

        A leftover znode would block the queue for as long as its session lives, so a failed delete
        is retried.
        """
        for _ in range(MAX_STEP_ATTEMPTS):
            deleted: Op = yield SubOp("delete", [self.own_path, ANY_VERSION])
            if deleted.type == INFO:
                return info(op, deleted.error)
            if deleted.type == OK or deleted.code == "no-node" or self.session_lost:
                return fail(op, ["busy", "timed out waiting for the lock"])
            yield RecipeSleep(RETRY_DELAY)
        return info(op, deleted.error)  # An info retires the client, which ends its session.

    def release(self, op: Op) -> RecipeCoroutine:
        """Delete the client's znode. Its name is unique, so the delete is safe to retry."""
        maybe_deleted = False
        for _ in range(MAX_STEP_ATTEMPTS):
            deleted: Op = yield SubOp("delete", [self.own_path, ANY_VERSION])
            if deleted.type == OK or (deleted.code == "no-node" and not maybe_deleted):
                return _complete_release(op, deleted, self.request_count)
            if deleted.code == "no-node":  # Removed by an earlier attempt, or by session expiry.
                return complete_ok(
                    op, {"requests": self.request_count}, Op(-1, -1, -1, OK, "delete")
                )
            maybe_deleted = maybe_deleted or deleted.type == INFO
            yield RecipeSleep(RETRY_DELAY)
        return info(op, deleted.error)


def simple_lock_path(key: Any) -> str:
    return f"/lock-{key}"


def lock_queue_path(key: Any) -> str:
    """Return the path of the parent of a scalable lock's znodes."""
    return f"/locks-{key}"


def znode_name(path: str) -> str:
    """Return the last component of a znode's path."""
    return path.rpartition("/")[2]


def _sequence_suffix(name: str) -> str:
    return name[-10:]


def _match_deletion(path: str) -> Callable[[Op], bool]:
    """Return a predicate for the events that end a wait for the deletion of `path`.

    The predicate accepts a `deleted` or `changed` watch event for `path`, and the end of the
    session. A `changed` event means that the znode was deleted and recreated while the client was
    disconnected. The watch does not fire again after that event.
    """
    events = (["deleted", path], ["changed", path])
    return lambda event: is_session_end(event) or (event.f == WATCH and event.value in events)


def _complete_release(op: Op, deleted: Op, requests: int) -> Op:
    """Return a lock release's completion, given the response to deleting the lock's znode.

    `requests` is the number of ZooKeeper requests that the release needed.
    """
    if deleted.type == OK:
        return complete_ok(op, {"requests": requests}, deleted)
    if deleted.type == INFO:
        return propagate_failure(op, deleted)
    return _fail_lost_release(op)


def _fail_lost_release(op: Op) -> Op:
    """Complete the release of a lock that had expired, as it does in a healthy service."""
    return fail(op, ["unavailable", "the session had ended, so the lock was lost"], served=True)


LOCK_CLIENTS: Mapping[str, type[LockHolderClient]] = {
    "simple": SimpleLock,
    "scalable": ScalableLock,
}
REQUIRED_OPERATIONS = frozenset(
    {"create", "delete", "exists", "getData", "getChildren", "setData", "sync"}
)
MAX_WAKEUPS_PER_ACQUIRE = 1.5  # The limit for the scalable lock.
LockKind = Literal["simple", "scalable"]


class LockRecipeOptions(HolderOptions):
    """Acquire a lock, write the znodes that it protects, and release it.

    Attributes:
        kind: A `simple` lock wakes all waiters, and a `scalable` lock only the next one.
        keys: The number of locks.
        fencing: Reject a write whose fencing token is older than that of the znode.
        parts: The number of znodes that each lock protects.
        repair: With several `parts`, make a new holder first complete an interrupted update.
        writes: The number of writes in a critical section.
        min_acquires: If fewer acquires have succeeded at the time limit, clients contend for the
            rest after the faults are healed.
    """

    kind: LockKind = "scalable"
    keys: Count = 2
    fencing: bool = True
    parts: Annotated[int, Meta(ge=1, le=len(PART_NAMES))] = 1
    repair: bool = False
    writes: Annotated[int, Meta(ge=1, le=100)] = 2
    min_acquires: Annotated[int, Meta(ge=0)] = 0

    def find_errors(self) -> Iterator[OptionError]:
        if self.parts > 1 and self.pause_probability:
            yield OptionError(("pause_probability",), "requires `parts: 1`", OptionCode.CONFLICT)


def lock(options: LockRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that acquire, write and release."""
    kind = options.kind
    keys = numbered_keys(options.keys)
    session = serialize_duration(options.session)
    settings = LockHolderSettings(
        fencing=options.fencing, parts=options.parts, **holder_settings_kwargs(options)
    )
    lock_ops = LockOpGenerator(keys, _critical_section_ops(options), rng)
    checkers: dict[str, Any] = {
        "lock": LockRecipeChecker(fenced=settings.fencing),
        "herd": HerdEffectChecker(MAX_WAKEUPS_PER_ACQUIRE if kind == "scalable" else None),
        "progress": LockProgressChecker(session_timeout=session, allow_orphans=kind == "simple"),
    }
    if settings.parts > 1:
        checkers["atomicity"] = LockAtomicityChecker()
    return Workload(
        name="zookeeper-lock",
        required_operations=REQUIRED_OPERATIONS,
        generator=FeedbackGenerator(lock_ops, gen.to_generator(lock_ops)),
        final_generator=final_lock_generator(lock_ops, keys, options.min_acquires),
        checkers=checkers,
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(LOCK_CLIENTS[kind], settings),
        workload_operations=frozenset({"acquire", "write", "release"}),
        service_sequence=lock_ops.make_service_sequence(
            options.session,
            has_holder_faults=bool(options.pause_probability or options.crash_probability),
        ),
    )


def _critical_section_ops(options: LockRecipeOptions) -> list[str]:
    """Return the names of the operations that a client performs while it holds the lock."""
    writes = ["write"] * options.writes
    if options.parts == 1:
        return writes
    return [*(["repair"] if options.repair else []), "read", *writes, "read"]


HERD_KEY = 1
HERD_TIMEOUT_HOLDS = 100  # The default retry timeout, as a multiple of the hold time.
HERD_TIMEOUT_MARGIN = 60 * SECOND
# With a shorter hold time, some clients never wait, and the message count is not exact.
MIN_HOLD_TIME = 50 * MS


class HerdOptions(RecipeOptions):
    """Make every client take one lock once, and count the messages that this needs.

    Attributes:
        kind: A `simple` lock wakes all waiters, and a `scalable` lock only the next one.
        hold_time: How long each client holds the lock. The other clients need at least 50 ms to
            queue up again, or the count is not exact.
        retry_timeout: How long a client waits for the lock. The default is 60 s plus 100 times
            `hold_time`.
    """

    session: Period = 60 * SECOND
    kind: LockKind = "simple"
    hold_time: Duration = 200 * MS
    retry_timeout: Duration | UnsetType = UNSET

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error if `hold_time` is too short for messages to be counted exactly."""
        if self.hold_time < MIN_HOLD_TIME:
            message = (
                f"expected at least {serialize_duration(MIN_HOLD_TIME)}, because a shorter hold "
                "time makes the message count inexact"
            )
            yield OptionError(("hold_time",), message, OptionCode.OUT_OF_RANGE)


def herd(options: HerdOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload in which every client acquires the lock once."""
    kind = options.kind
    hold_time = options.hold_time
    timeout = (
        HERD_TIMEOUT_MARGIN + HERD_TIMEOUT_HOLDS * hold_time
        if options.retry_timeout is UNSET
        else options.retry_timeout
    )
    op_timeout = timeout + hold_time + HERD_TIMEOUT_MARGIN
    ops = [invoke(f, key=HERD_KEY) for f in ("acquire", "work", "release")]
    return Workload(
        name="zookeeper-herd",
        required_operations=REQUIRED_OPERATIONS,
        generator=gen.then(invoke("prepare", key=HERD_KEY), gen.each_thread(ops)),
        final_generator=None,
        checkers={"messages": LockMessageCountChecker(kind)},
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(
            LOCK_CLIENTS[kind],
            LockHolderSettings(retry_timeout=timeout, op_timeout=op_timeout, hold_time=hold_time),
        ),
        workload_operations=frozenset({"acquire", "release"}),
    )
