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

from weaklink.checker.zookeeper_recipes.herd import Herd, Messages
from weaklink.checker.zookeeper_recipes.lock import Atomicity, Lock, Progress
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, serialize_duration
from weaklink.harness.base.options import Count, Duration, OptionCode, OptionError, Period
from weaklink.harness.client.composite_ops import Await, Do, Running, Sleep
from weaklink.harness.contracts.state_machine import ClientCore
from weaklink.harness.contracts.workload import Workload, numbered_keys
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, OK, WATCH, Op, fail, info, invoke
from weaklink.workloads.register import Listening
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    ANY,
    NAMES,
    TRIES,
    Clients,
    Critical,
    Rules,
    Step,
    Turns,
    create_once,
    done,
    ended,
    final,
    is_end,
    mishaps,
)
from weaklink.workloads.zookeeper_recipes.options import HolderOptions, RecipeOptions


class Waiting(Critical):
    """What both locks do while another client holds them."""

    def wait(self, path: str, until: int) -> Step:
        """Until a znode is gone, or was gone already, or it could not be asked, or the session that
        the watch is of has ended; None at the end of patience."""
        seen: Op = yield from self.look(path)
        if seen.type != OK or seen.value is None:
            return seen
        line: Op = yield Await(_deletion_of(path), max(0, until - self.now))
        if line is not None and is_end(line):
            self.mailbox.append(line)  # whoever asks later whether it is lost must see it
        return line

    def look(self, path: str) -> Step:
        """Ask whether a znode exists, and watch it in the same request."""
        seen: Op = yield Do("exists", [path, True])
        return seen


class SimpleLock(Waiting):
    """Create, or wait until it is deleted and try again."""

    def acquire(self, op: Op) -> Running:
        """Create the lock's znode. Fails as busy at the end of its patience, leaving nothing."""
        self.begin()
        path, until = simple_path(op.key), self.now + self.rules.patience
        while self.now < until:
            self.forget()
            created: Op = yield Do("create", [path, self.me, "e"])
            if created.type == OK:
                self.session = created.session
                return self.got(op, created.value[1]["czxid"], created)
            if created.type != INFO and created.code != "node-exists":
                return ended(op, created)
            if (yield from self.wait(path, until)) is None:
                break
        return fail(op, ["busy", "another held the lock all the time"])

    def release(self, op: Op) -> Running:
        """Delete it, unless the session has ended: then it may be another's."""
        for _ in range(TRIES):
            if self.lost:
                return fail(op, ["unavailable", "the session had ended, and the lock with it"])
            gone: Op = yield Do("delete", [simple_path(op.key), ANY])
            if gone.type != FAIL or gone.code == "no-node":
                return _released(op, gone, self.requests)
            yield Sleep(AGAIN)  # it was not done, so the lock is still its own
        return info(op, gone.error)


class ScalableLock(Waiting):
    """Queues up, and watches the znode just before its own."""

    def __init__(self, inner: ClientCore, me: NodeId, rng: Random, rules: Rules) -> None:
        super().__init__(inner, me, rng, rules)
        self.own_path = ""  # the path of its own znode
        self.attempt = 0  # counts the znodes that it asked for

    def queue(self, key: Any) -> str:
        """The parent of the queue."""
        return queue_path(key)

    def order(self, names: list[str]) -> list[str]:
        """The names in the order of the queue."""
        return sorted(names, key=_number)

    def acquire(self, op: Op) -> Running:
        """Queue up until it is the first. Fails as busy at the end of its patience, and deletes its
        own znode."""
        self.begin()
        until = self.now + self.rules.patience
        created = yield from self.enter(op.key, until)
        if created.type != OK:
            return ended(op, created)
        (self.own_path, stat), self.session = created.value, created.session
        while self.now < until:
            self.forget()
            children: Op = yield Do("getChildren", self.queue(op.key))
            if children.type == OK:
                yield from self.remove(op.key, self.orphans(children.value[0]), children)
                order = self.order(children.value[0])
                if name_of(self.own_path) not in order:
                    return fail(op, ["unavailable", "its znode is gone, with its session"])
                if name_of(self.own_path) == order[0]:
                    return self.got(op, stat["czxid"], children)
                before = self.before(order, order.index(name_of(self.own_path)))
                yield from self.wait(f"{self.queue(op.key)}/{before}", until)
            else:
                yield Sleep(AGAIN)
            if self.lost:
                return fail(op, ["unavailable", "the session ended while it waited"])
        return (yield from self.leave(op))

    def prepare(self, op: Op) -> Running:
        """Create the parent of the queue."""
        return (yield from create_once(op, self.queue(op.key)))

    def enter(self, key: Any, until: int) -> Step:
        """A new znode at the end of the queue; the queue is made where there is none."""
        prefix = self.prefix(key)
        created: Op = yield Do("create", [prefix, None, "es"])
        while created.type != OK and self.now < until:
            if created.code == "no-node":
                yield Do("create", [self.queue(key), None])
            elif created.type == INFO:
                yield from self.find_again(key, prefix)
            else:
                yield Sleep(AGAIN)
            prefix = self.prefix(key)
            created = yield Do("create", [prefix, None, "es"])
        return created

    def prefix(self, key: Any) -> str:
        """The path of a new znode up to its number, which no other znode has, not even an earlier
        one of this client."""
        self.attempt += 1
        return f"{self.queue(key)}/{self.me}.{self.attempt}-"

    def find_again(self, key: Any, prefix: str) -> Step:
        """Remove the znode of a create that nobody answered, if it was made: its session is given
        up, so nobody would hold it, and all behind it would wait for that session to run out. The
        server asked now may be behind the one that was asked then, so a sync comes first."""
        for _ in range(TRIES):
            answer: Op = yield Do("sync", self.queue(key))
            if answer.type == OK:
                answer = yield Do("getChildren", self.queue(key))
            if answer.type == OK:
                break
            yield Sleep(AGAIN)
        if answer.type != OK:
            return answer
        return (
            yield from self.remove(
                key, [n for n in answer.value[0] if n.startswith(name_of(prefix))], answer
            )
        )

    def orphans(self, names: list[str]) -> list[str]:
        """The client's own znodes of earlier tries: a create may be done long after it was sent."""
        return [name for name in names if self.is_own(name) and name != name_of(self.own_path)]

    def is_own(self, name: str) -> bool:
        """Whether it has made the znode of this name."""
        return name.startswith(f"{self.me}.")

    def remove(self, key: Any, names: list[str], last: Op) -> Step:
        """Delete the client's own znodes."""
        for name in names:
            last = yield Do("delete", [f"{self.queue(key)}/{name}", ANY])
        return last

    def before(self, order: list[str], place: int) -> str:
        """The znode to watch: the one just before."""
        return order[place - 1]

    def leave(self, op: Op) -> Running:
        """Give up waiting: its znode must go, or all behind it would wait for nobody, for as long
        as its session lives. So a delete that was not even sent is asked again."""
        for _ in range(TRIES):
            gone: Op = yield Do("delete", [self.own_path, ANY])
            if gone.type == INFO:
                return info(op, gone.error)
            if gone.type == OK or gone.code == "no-node" or self.lost:
                return fail(op, ["busy", "others held the lock all the time"])
            yield Sleep(AGAIN)
        return info(op, gone.error)  # a client that ends lets go of its session too

    def release(self, op: Op) -> Running:
        """Delete the client's own znode. Nobody else has its name, so the delete may be sent
        again."""
        unsure = False
        for _ in range(TRIES):
            gone: Op = yield Do("delete", [self.own_path, ANY])
            if gone.type == OK or (gone.code == "no-node" and not unsure):
                return _released(op, gone, self.requests)
            if gone.code == "no-node":  # by a delete without an answer, or with the old session
                return done(op, {"requests": self.requests}, Op(-1, -1, -1, OK, "delete"))
            unsure = unsure or gone.type == INFO
            yield Sleep(AGAIN)
        return info(op, gone.error)


def simple_path(key: Any) -> str:
    """The znode of a simple lock."""
    return f"/lock-{key}"


def queue_path(key: Any) -> str:
    """The parent of a scalable lock's znodes."""
    return f"/locks-{key}"


def name_of(path: str) -> str:
    """The last part of a path."""
    return path.rpartition("/")[2]


def _number(name: str) -> str:
    """The part of a sequential znode's name that says its place."""
    return name[-10:]


def _deletion_of(path: str) -> Callable[[Op], bool]:
    """The watch event that a znode was deleted; or the end of the session, which ends all
    watches. A client that was away while the znode was deleted and made again is told that it has
    changed: that event uses up its watch, too."""
    events = (["deleted", path], ["changed", path])
    return lambda line: is_end(line) or (line.f == WATCH and line.value in events)


def _released(op: Op, gone: Op, requests: int) -> Op:
    if gone.type == OK:
        return done(op, {"requests": requests}, gone)
    if gone.type == INFO:
        return ended(op, gone)
    return fail(op, ["unavailable", "the lock was gone, with its session"])


KINDS: Mapping[str, type[Critical]] = {"simple": SimpleLock, "scalable": ScalableLock}
NEEDS = frozenset({"create", "delete", "exists", "getData", "getChildren", "setData", "sync"})
MOST_WOKEN = 1.5  # times, for each acquire of a scalable lock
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
    parts: Annotated[int, Meta(ge=1, le=len(NAMES))] = 1
    repair: bool = False
    writes: Annotated[int, Meta(ge=1, le=100)] = 2

    def find_errors(self) -> Iterator[OptionError]:
        if self.parts > 1 and self.pause_probability:
            yield OptionError(("pause_probability",), "requires `parts: 1`", OptionCode.CONFLICT)


def lock(options: LockRecipeOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of clients that acquire, write and release."""
    kind, keys = options.kind, numbered_keys(options.keys)
    session = serialize_duration(options.session)
    rules = Rules(guard=options.fencing, parts=options.parts, **mishaps(options))
    turns = Turns(keys, _critical_section(options), rng)
    checkers: dict[str, Any] = {
        "lock": Lock(guarded=rules.guard),
        "herd": Herd(MOST_WOKEN if kind == "scalable" else None),
        "progress": Progress(session=session, orphans=kind == "simple"),
    }
    if rules.parts > 1:
        checkers["atomicity"] = Atomicity()
    return Workload(
        name="lock",
        needs=NEEDS,
        generator=Listening(turns, gen.lift(turns)),
        final=final(turns, keys),
        checkers=checkers,
        system_options=options.system_options(),
        wrap=Clients(KINDS[kind], rules),
        asks=frozenset({"acquire", "write", "release"}),
    )


def _critical_section(options: LockRecipeOptions) -> list[str]:
    writes = ["write"] * options.writes
    if options.parts == 1:
        return writes
    return [*(["repair"] if options.repair else []), "read", *writes, "read"]


KEY = 1
TURNS = 100  # that an acquire waits for, unless the plan says how long
MARGIN = 60 * SECOND
MIN_HOLD = 50 * MS  # that a holder works: with less some do not wait, and the count is not exact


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
        if self.hold_time < MIN_HOLD:
            message = f"expected at least {serialize_duration(MIN_HOLD)}, or the count is not exact"
            yield OptionError(("hold_time",), message, OptionCode.OUT_OF_RANGE)


def herd(options: HerdOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload in which every client acquires the lock once."""
    kind, hold = options.kind, options.hold_time
    timeout = MARGIN + TURNS * hold if options.retry_timeout is UNSET else options.retry_timeout
    limit = timeout + hold + MARGIN
    turn = [invoke(f, key=KEY) for f in ("acquire", "work", "release")]
    return Workload(
        name="herd",
        needs=NEEDS,
        generator=gen.then(invoke("prepare", key=KEY), gen.each_thread(turn)),
        final=None,
        checkers={"messages": Messages(kind)},
        system_options=options.system_options(),
        wrap=Clients(KINDS[kind], Rules(patience=timeout, limit=limit, hold=hold)),
        asks=frozenset({"acquire", "release"}),
    )
