"""The workload `lock`: clients acquire a lock, write what it protects, and release it.

The lectures' two locks: the simple one, which wakes everybody, and the scalable one.

Simple: the lock is the ephemeral znode `/lock-<key>`. Who can create it holds it. Who cannot looks
whether it is there and sets a watch in the same request (exists), waits until it is deleted, and
tries again, as all others do: the herd.

Scalable: each client makes an ephemeral sequential znode below `/locks-<key>`, and asks for all of
them. Who has the lowest number holds the lock. Anybody else watches the one just before its own,
and asks again when that is gone; it may have been given up, not released.

The lock's token is the czxid of its znode. A create of which no answer came ends the session, and
the znode it may have made lives on until that session has run out. The scalable lock finds it again
by its name, which nobody else uses, and removes it, as it does with any of its own that it sees
later; the simple lock's may be another's by the time it would be removed, so it is left alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from random import Random
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from weaklink.checker.zookeeper_recipes.herd_effect import (
    HerdEffectChecker,
    LockMessageCountChecker,
)
from weaklink.checker.zookeeper_recipes.lock import (
    LockAtomicityChecker,
    LockProgressChecker,
    LockRecipeChecker,
)
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, serialize_duration
from weaklink.harness.base.options import Count, Duration, OptionCode, OptionError, Period
from weaklink.harness.client.composite_ops import AwaitEvent, RecipeCoroutine, RecipeSleep, SubOp
from weaklink.harness.contracts.state_machine import ClientStateMachine
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, OK, WATCH, Op, fail, info, invoke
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
    """What both locks do while another client holds them."""

    def wait_for_deletion(self, path: str, deadline: int) -> RecipeSubroutine:
        """Until a znode is gone, or was gone already, or it could not be asked, or the session that
        the watch is of has ended; None at the end of patience."""
        response: Op = yield from self.watch_exists(path)
        if response.type != OK or response.value is None:
            return response
        event: Op = yield AwaitEvent(_match_deletion(path), max(0, deadline - self.now))
        if event is not None and is_session_end(event):
            self.mailbox.append(event)  # whoever asks later whether it is lost must see it
        return event

    def watch_exists(self, path: str) -> RecipeSubroutine:
        """Ask whether a znode exists, and watch it in the same request."""
        response: Op = yield SubOp("exists", [path, True])
        return response


class SimpleLock(WatchingLockClient):
    """Create, or wait until it is deleted and try again."""

    def acquire(self, op: Op) -> RecipeCoroutine:
        """Create the lock's znode. Fails as busy at the end of its patience, leaving nothing."""
        self.reset_session()
        path, deadline = simple_lock_path(op.key), self.now + self.settings.retry_timeout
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
        return fail(op, ["busy", "another held the lock all the time"])

    def release(self, op: Op) -> RecipeCoroutine:
        """Delete it, unless the session has ended: then it may be another's."""
        for _ in range(MAX_STEP_ATTEMPTS):
            if self.session_lost:
                return fail(op, ["unavailable", "the session had ended, and the lock with it"])
            deleted: Op = yield SubOp("delete", [simple_lock_path(op.key), ANY_VERSION])
            if deleted.type != FAIL or deleted.code == "no-node":
                return _complete_release(op, deleted, self.request_count)
            yield RecipeSleep(RETRY_DELAY)  # it was not done, so the lock is still its own
        return info(op, deleted.error)


class ScalableLock(WatchingLockClient):
    """Queues up, and watches the znode just before its own."""

    def __init__(
        self,
        inner: ClientStateMachine,
        client_id: NodeId,
        rng: Random,
        settings: LockHolderSettings,
    ) -> None:
        super().__init__(inner, client_id, rng, settings)
        self.own_path = ""  # the path of its own znode
        self.attempt = 0  # counts the znodes that it asked for

    def parent_path(self, key: Any) -> str:
        """The parent of the queue."""
        return lock_queue_path(key)

    def sort_by_sequence(self, names: list[str]) -> list[str]:
        """The names in the order of the queue."""
        return sorted(names, key=_sequence_suffix)

    def acquire(self, op: Op) -> RecipeCoroutine:
        """Queue up until it is the first. Fails as busy at the end of its patience, and deletes its
        own znode."""
        self.reset_session()
        deadline = self.now + self.settings.retry_timeout
        created = yield from self.enqueue(op.key, deadline)
        if created.type != OK:
            return propagate_failure(op, created)
        (self.own_path, stat), self.session = created.value, created.session
        while self.now < deadline:
            self.discard_watch_events()
            children: Op = yield SubOp("getChildren", self.parent_path(op.key))
            if children.type == OK:
                yield from self.delete_znodes(
                    op.key, self.find_orphans(children.value[0]), children
                )
                order = self.sort_by_sequence(children.value[0])
                if znode_name(self.own_path) not in order:
                    return fail(op, ["unavailable", "its znode is gone, with its session"])
                if znode_name(self.own_path) == order[0]:
                    return self.complete_acquire(op, stat["czxid"], children)
                predecessor = self.predecessor(order, order.index(znode_name(self.own_path)))
                yield from self.wait_for_deletion(
                    f"{self.parent_path(op.key)}/{predecessor}", deadline
                )
            else:
                yield RecipeSleep(RETRY_DELAY)
            if self.session_lost:
                return fail(op, ["unavailable", "the session ended while it waited"])
        return (yield from self.abandon_wait(op))

    def prepare(self, op: Op) -> RecipeCoroutine:
        """Create the parent of the queue."""
        return (yield from create_if_missing(op, self.parent_path(op.key)))

    def enqueue(self, key: Any, deadline: int) -> RecipeSubroutine:
        """A new znode at the end of the queue; the queue is made where there is none."""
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
        """The path of a new znode up to its number, which no other znode has, not even an earlier
        one of this client."""
        self.attempt += 1
        return f"{self.parent_path(key)}/{self.client_id}.{self.attempt}-"

    def remove_indeterminate_create(self, key: Any, prefix: str) -> RecipeSubroutine:
        """Remove the znode of a create that nobody answered, if it was made: its session is given
        up, so nobody would hold it, and all behind it would wait for that session to run out. The
        server asked now may be behind the one that was asked then, so a sync comes first."""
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
        """The client's own znodes of earlier tries: a create may be done long after it was sent."""
        return [
            name for name in names if self.is_own_znode(name) and name != znode_name(self.own_path)
        ]

    def is_own_znode(self, name: str) -> bool:
        """Whether it has made the znode of this name."""
        return name.startswith(f"{self.client_id}.")

    def delete_znodes(self, key: Any, names: list[str], last_result: Op) -> RecipeSubroutine:
        """Delete the client's own znodes."""
        for name in names:
            last_result = yield SubOp("delete", [f"{self.parent_path(key)}/{name}", ANY_VERSION])
        return last_result

    def predecessor(self, order: list[str], index: int) -> str:
        """The znode to watch: the one just before."""
        return order[index - 1]

    def abandon_wait(self, op: Op) -> RecipeCoroutine:
        """Give up waiting: its znode must go, or all behind it would wait for nobody, for as long
        as its session lives. So a delete that was not even sent is asked again."""
        for _ in range(MAX_STEP_ATTEMPTS):
            deleted: Op = yield SubOp("delete", [self.own_path, ANY_VERSION])
            if deleted.type == INFO:
                return info(op, deleted.error)
            if deleted.type == OK or deleted.code == "no-node" or self.session_lost:
                return fail(op, ["busy", "others held the lock all the time"])
            yield RecipeSleep(RETRY_DELAY)
        return info(op, deleted.error)  # a client that ends lets go of its session too

    def release(self, op: Op) -> RecipeCoroutine:
        """Delete the client's own znode. Nobody else has its name, so the delete may be sent
        again."""
        maybe_deleted = False
        for _ in range(MAX_STEP_ATTEMPTS):
            deleted: Op = yield SubOp("delete", [self.own_path, ANY_VERSION])
            if deleted.type == OK or (deleted.code == "no-node" and not maybe_deleted):
                return _complete_release(op, deleted, self.request_count)
            if deleted.code == "no-node":  # by a delete without an answer, or with the old session
                return complete_ok(
                    op, {"requests": self.request_count}, Op(-1, -1, -1, OK, "delete")
                )
            maybe_deleted = maybe_deleted or deleted.type == INFO
            yield RecipeSleep(RETRY_DELAY)
        return info(op, deleted.error)


def simple_lock_path(key: Any) -> str:
    """The znode of a simple lock."""
    return f"/lock-{key}"


def lock_queue_path(key: Any) -> str:
    """The parent of a scalable lock's znodes."""
    return f"/locks-{key}"


def znode_name(path: str) -> str:
    """The last part of a path."""
    return path.rpartition("/")[2]


def _sequence_suffix(name: str) -> str:
    """The part of a sequential znode's name that says its place."""
    return name[-10:]


def _match_deletion(path: str) -> Callable[[Op], bool]:
    """The watch event that a znode was deleted; or the end of the session, which ends all
    watches. A client that was away while the znode was deleted and made again is told that it has
    changed: that event uses up its watch, too."""
    events = (["deleted", path], ["changed", path])
    return lambda event: is_session_end(event) or (event.f == WATCH and event.value in events)


def _complete_release(op: Op, deleted: Op, requests: int) -> Op:
    if deleted.type == OK:
        return complete_ok(op, {"requests": requests}, deleted)
    if deleted.type == INFO:
        return propagate_failure(op, deleted)
    return fail(op, ["unavailable", "the lock was gone, with its session"])


LOCK_CLIENTS: Mapping[str, type[LockHolderClient]] = {
    "simple": SimpleLock,
    "scalable": ScalableLock,
}
REQUIRED_OPERATIONS = frozenset(
    {"create", "delete", "exists", "getData", "getChildren", "setData", "sync"}
)
MAX_WAKEUPS_PER_ACQUIRE = 1.5  # times, for each acquire of a scalable lock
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
    """

    kind: LockKind = "scalable"
    keys: Count = 2
    fencing: bool = True
    parts: Annotated[int, Meta(ge=1, le=len(PART_NAMES))] = 1
    repair: bool = False
    writes: Annotated[int, Meta(ge=1, le=100)] = 2

    def find_errors(self) -> Iterator[OptionError]:
        if self.parts > 1 and self.pause_probability:
            yield OptionError(("pause_probability",), "requires `parts: 1`", OptionCode.CONFLICT)


def lock(options: LockRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that acquire, write and release."""
    kind, keys = options.kind, numbered_keys(options.keys)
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
        name="lock",
        required_operations=REQUIRED_OPERATIONS,
        generator=FeedbackGenerator(lock_ops, gen.to_generator(lock_ops)),
        final_generator=final_lock_generator(lock_ops, keys),
        checkers=checkers,
        system_options=options.system_options(),
        wrap_client=RecipeClientWrapper(LOCK_CLIENTS[kind], settings),
        workload_operations=frozenset({"acquire", "write", "release"}),
    )


def _critical_section_ops(options: LockRecipeOptions) -> list[str]:
    writes = ["write"] * options.writes
    if options.parts == 1:
        return writes
    return [*(["repair"] if options.repair else []), "read", *writes, "read"]


HERD_KEY = 1
HERD_TIMEOUT_HOLDS = 100  # that an acquire waits for, unless the plan says how long
HERD_TIMEOUT_MARGIN = 60 * SECOND
# that a holder works: with less some do not wait, and the count is not exact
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
        if self.hold_time < MIN_HOLD_TIME:
            message = (
                f"expected at least {serialize_duration(MIN_HOLD_TIME)}, or the count is not exact"
            )
            yield OptionError(("hold_time",), message, OptionCode.OUT_OF_RANGE)


def herd(options: HerdOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload in which every client acquires the lock once."""
    kind, hold_time = options.kind, options.hold_time
    timeout = (
        HERD_TIMEOUT_MARGIN + HERD_TIMEOUT_HOLDS * hold_time
        if options.retry_timeout is UNSET
        else options.retry_timeout
    )
    op_timeout = timeout + hold_time + HERD_TIMEOUT_MARGIN
    ops = [invoke(f, key=HERD_KEY) for f in ("acquire", "work", "release")]
    return Workload(
        name="herd",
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
