"""The workload `barrier`: participants begin each round together, and leave it together.

The double barrier: a round is the znode `/barrier-<key>-<round>`. Participant i enters with an
ephemeral znode `p<i>` below it; who then finds all of them there creates `ready`, and all that wait
for that (exists, with a watch in the same request) begin. To leave, each deletes its own znode and
waits until no `p` is there. `ready` stays, so that one that comes late finds its round open.

A participant is a place, not a client. A client that dies inside is gone when its session has run
out: until then its znode counts as an entering, and those that leave wait for it. The client that
takes its place goes on with the round it has not entered, or else with the next; its create is
refused while the dead one's znode is there, so that nobody is counted twice, and no round begins
while another participant is still in an earlier one. What the dead one has not finished is not
done: a barrier says who is gone, not who has finished. A client that was paused past its session
is as one that died: when it hears, it computes nothing more for that round.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Annotated, Any

from msgspec import Meta, Struct

from weaklink.checker.zookeeper_recipes.barrier import Barrier, Pace
from weaklink.harness import generator as gen
from weaklink.harness.base.durations import MS, SECOND, serialize_duration
from weaklink.harness.base.options import Duration
from weaklink.harness.client.composite_ops import Await, Die, Do, Freeze, Running, Sleep
from weaklink.harness.contracts.workload import Workload
from weaklink.harness.generator.base import bits_of
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import FAIL, INFO, INVOKE, OK, WATCH, Op, fail, info, invoke
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    ANY,
    Clients,
    Rules,
    Step,
    done,
    ended,
    is_end,
    mishaps,
)
from weaklink.workloads.zookeeper_recipes.lock import NEEDS, Waiting
from weaklink.workloads.zookeeper_recipes.options import HolderOptions

OUT = ["unavailable", "it is not in the round: its session has ended"]


class Party(Rules, frozen=True):
    """`size` participants; each computes for up to `hold`."""

    size: int = 0


class Participant(Waiting):
    """A client that enters, computes and leaves."""

    rules: Party

    def run(self, op: Op, now: int) -> Running:
        """One operation; its value is [round, participant]."""
        until = now + self.rules.patience
        if op.f == "enter":
            return (yield from self.enter(op, until))
        if self.session is None or self.lost:
            return fail(op, OUT)
        return (yield from self.compute(op) if op.f == "compute" else self.leave(op, until))

    # --- enter

    def enter(self, op: Op, until: int) -> Running:
        """Ok with its znode's czxid and that of `ready`; without an end, its client ends."""
        self.begin()
        room, own_path = self.znodes(op)
        created = yield from self.come(room, own_path, until)
        if created.type != OK:
            return ended(op, created) if created.type == INFO else info(op, "timeout")
        self.session = created.session
        seen = yield from self.gather(room, created, until)
        if seen.type == OK:
            value = {"czxid": created.value[1]["czxid"], "ready": self.ready_at(seen)}
            return done(op, value, seen)
        if self.lost:
            return fail(op, OUT)
        return ended(op, seen) if seen.type == INFO else info(op, "timeout")

    def come(self, room: str, own_path: str, until: int) -> Step:
        """Create the client's own znode. A znode of that name that exists already belongs to an
        earlier client, or to a session that is over, and goes with it."""
        created: Op = yield Do("create", [own_path, self.me, "e"])
        while created.type == FAIL and self.now < until:
            self.forget()
            if created.code == "no-node":
                yield Do("create", [room, None])
            elif created.code == "node-exists":
                yield from self.wait(own_path, until)
            else:
                yield Sleep(AGAIN)
            created = yield Do("create", [own_path, self.me, "e"])
        return created

    def gather(self, room: str, created: Op, until: int) -> Step:
        """Wait until `ready` is there, and make it if all are: ok with its Stat."""
        ready = f"{room}/ready"
        while True:
            self.forget()
            last: Op = yield from self.look(ready)
            if self.lost or (last.type == OK and last.value is not None):
                return fail(last, OUT) if self.lost else last
            if last.type == OK:
                last = yield Do("getChildren", room)
                if last.type == OK and len(places(last)) >= self.rules.size:
                    last = yield Do("create", [ready, None])
                    if last.type == INFO:
                        return last
                elif last.type == OK:
                    line = yield Await(_created(ready), max(0, until - self.now))
                    if line is not None and is_end(line):
                        self.mailbox.append(line)
            else:
                yield Sleep(AGAIN)
            if self.now >= until:
                return fail(last, "timeout")

    def ready_at(self, seen: Op) -> int | None:
        """The czxid of `ready`."""
        return seen.value["czxid"] if isinstance(seen.value, dict) else None

    # --- compute

    def compute(self, op: Op) -> Running:
        """Work for a while, then write the result to the participant's own znode, in the session
        that it entered with."""
        if self.rng.random() < self.rules.die:
            yield Die()
        if self.rng.random() < self.rules.freeze:
            yield Freeze(self.rules.freeze_for)
        yield Sleep(int(self.rules.hold * self.rng.random()))
        path = f"/result-{op.key}-{op.value[1]}"
        while not self.lost:
            wrote: Op = yield Do("setData", [path, op.value[0], ANY])
            if wrote.code == "no-node" and not self.lost:
                wrote = yield Do("create", [path, op.value[0]])
            if wrote.type != FAIL:
                return done(op, op.value, wrote) if wrote.type == OK else ended(op, wrote)
            yield Sleep(AGAIN)
        return fail(op, OUT)

    # --- leave

    def leave(self, op: Op, until: int) -> Running:
        """Ok with the zxid at which it deleted its znode, at that at which all were gone."""
        room, own_path = self.znodes(op)
        gone: Op = yield Do("delete", [own_path, ANY])
        while gone.type == FAIL and gone.code != "no-node" and not self.lost:
            yield Sleep(AGAIN)
            gone = yield Do("delete", [own_path, ANY])
        if gone.type != OK:
            return ended(op, gone) if gone.type == INFO else fail(op, OUT)
        last = yield from self.scatter(room, gone, until)
        self.session = None
        if last.type != OK:
            return info(op, "timeout")
        return done(op, {"deleted": gone.position}, last)

    def scatter(self, room: str, gone: Op, until: int) -> Step:
        """Wait until nobody is there: ok with the look that found so. A session that ends meanwhile
        took the watch with it, and the next one may begin at a server that is behind: so it begins
        with a sync."""
        last: Op = gone
        fresh = True
        while self.now < until:
            fresh = fresh and not self.lost
            if not fresh:
                self.begin()
                last = yield Do("sync", room)
                fresh, self.session = last.type == OK, last.session
            if fresh:
                self.forget()
                last = yield Do("getChildren", room)
                if last.type == OK and not self.lost:
                    others = places(last)
                    if not others:
                        return last
                    yield from self.wait_for(room, others, until)
            if last.type != OK:
                yield Sleep(AGAIN)
        return fail(last, "timeout")

    def wait_for(self, room: str, others: list[str], until: int) -> Step:
        """Wait for one of the participants that are still there."""
        return (yield from self.wait(f"{room}/{others[0]}", until))

    def znodes(self, op: Op) -> tuple[str, str]:
        """The znodes of a round and of a participant in it."""
        room = f"/barrier-{op.key}-{op.value[0]}"
        return room, f"{room}/p{op.value[1]}"


def places(answer: Op) -> list[str]:
    """The names of a round's participants, from the answer to getChildren."""
    return sorted(name for name in answer.value[0] if name != "ready")


def _created(path: str) -> Callable[[Op], bool]:
    return lambda line: is_end(line) or (line.f == WATCH and line.value == ["created", path])


class BarrierOptions(HolderOptions):
    """Enter and leave double barriers together.

    Attributes:
        size: The number of participants of each barrier. The plan's `concurrency` determines the
            number of barriers.
        hold_time: The maximum time that a participant works inside the barrier.
    """

    size: Annotated[int, Meta(ge=1, le=100)] = 4
    hold_time: Duration = 100 * MS


def barrier(options: BarrierOptions, *, nodes: Sequence[NodeId], rng: Random) -> Workload:
    """Build a workload of participants that enter, compute and leave."""
    size, session = options.size, serialize_duration(options.session)
    party = Party(hold=options.hold_time, size=size, **mishaps(options, margin=10 * SECOND))
    rounds = Rounds(size)
    return Workload(
        name="barrier",
        needs=NEEDS,
        generator=Playing(rounds),
        final=Playing(rounds, last=True),
        checkers={"barrier": Barrier(size), "progress": Pace(size, session=session)},
        system_options=options.system_options(),
        wrap=Clients(Participant, party),
        asks=frozenset({"enter", "compute", "leave"}),
    )


LAST_TRIES = 4  # of each thread at the end of a run, beyond what it needs


class Seat(Struct):
    """The state of a thread: its round, and its next operation there."""

    round: int = 1
    f: str = "enter"
    failed: int = 0


class Rounds:
    """Makes the clients' operations, and is told (`heard`) how each ended.

    Threads 0 to size - 1 are the participants of barrier 1, the next ones those of barrier 2; what
    is left over does nothing. A thread that has not entered a round tries again; one that was in it
    goes on to the next, however it came out.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._seats: list[Seat] = []  # by thread
        self._last: list[int] = []  # by barrier, at the end of a run: the last round

    def sit(self, ctx: gen.Context) -> int:
        """The number of threads that take part."""
        threads = len(ctx.processes) - 1
        count = threads - threads % self._size
        while len(self._seats) < count:
            self._seats.append(Seat())
        return count

    def end(self) -> None:
        """One more round of each barrier after all that was begun, and no more."""
        if self._last:
            return
        for first in range(0, len(self._seats), self._size):
            group = self._seats[first : first + self._size]
            self._last.append(max(seat.round for seat in group) + 1)
        for seat in self._seats:
            seat.failed = 0

    def is_over(self) -> bool:
        """Whether no thread has anything left to do."""
        return not any(map(self._goes_on, range(len(self._seats))))

    def next(self, ctx: gen.Context) -> Op | None:
        """The next operation of any thread that is free."""
        bits = [b for b in bits_of(ctx.free & ~1) if b <= len(self._seats) and self._goes_on(b - 1)]
        if not bits:
            return None
        bit = bits[ctx.spread(len(bits))]
        seat, thread = self._seats[bit - 1], bit - 1
        value = [seat.round, thread % self._size + 1]
        return invoke(seat.f, value, process=ctx.processes[bit], key=thread // self._size + 1)

    def heard(self, event: Op, ctx: gen.Context) -> None:
        """Move the thread on to its next operation."""
        if event.type == INVOKE or not isinstance(event.process, int):
            return
        thread = ctx.bit(event.process) - 1
        if thread >= len(self._seats):
            return
        seat = self._seats[thread]
        seat.failed += event.type != OK
        if seat.f == "enter":
            seat.f = "compute" if event.type == OK else "enter"
        elif seat.f == "compute" and event.type != INFO:
            seat.f = "leave"
        else:
            seat.round, seat.f = seat.round + 1, "enter"

    def _goes_on(self, thread: int) -> bool:
        if not self._last:
            return True
        seat = self._seats[thread]
        return seat.round <= self._last[thread // self._size] and seat.failed <= LAST_TRIES


class Playing(Struct, frozen=True):
    """The generator of rounds; with `last` that of a run's end."""

    rounds: Any  # Rounds
    last: bool = False

    hears = True

    def op(self, ctx: gen.Context) -> gen.Step:
        """The next operation."""
        if not self.rounds.sit(ctx):
            return None
        if self.last:
            self.rounds.end()
            if self.rounds.is_over():
                return None
        op = self.rounds.next(ctx)
        filled = gen.fill(op, ctx) if op is not None else None
        return (gen.PENDING if filled is None else filled), self

    def update(self, ctx: gen.Context, event: Op) -> gen.Generator:
        """Tell the rounds."""
        self.rounds.heard(event, ctx)
        return self
