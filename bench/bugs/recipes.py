"""Recipes with one thing changed: the mistakes that people make, and harmless differences.

Each is made of a plain workload by putting another client in its `wrap`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.harness.client.composite_ops import Await, Do, Pipeline, Sleep
from weaklink.harness.contracts.workload import CORRECT, LIVENESS, SAFETY, Variant, Workload
from weaklink.harness.history.op import INFO, OK, WATCH, Op, fail, ok
from weaklink.workloads.zookeeper_recipes.barrier import Participant, places
from weaklink.workloads.zookeeper_recipes.config import Answers, ReadyFile
from weaklink.workloads.zookeeper_recipes.counter import Counter
from weaklink.workloads.zookeeper_recipes.critical_section import (
    AGAIN,
    ANY,
    Clients,
    Step,
    done,
    is_end,
)
from weaklink.workloads.zookeeper_recipes.election import Candidate
from weaklink.workloads.zookeeper_recipes.list_append import Lists
from weaklink.workloads.zookeeper_recipes.lock import ScalableLock
from weaklink.workloads.zookeeper_recipes.queue import Line, Taking, number_of


class WatchLowest(ScalableLock):
    """Every waiting client watches the holder, not the znode just before its own."""

    def before(self, order: list[str], place: int) -> str:
        """The lowest znode."""
        return order[0]


class ForgetsCreate(ScalableLock):
    """After a create that nobody answered it just creates another, and waits behind the first."""

    def find_again(self, key: Any, prefix: str) -> Step:
        """Do not look for the znode."""
        answer: Op = yield Do("exists", self.queue(key))
        return answer

    def orphans(self, names: list[str]) -> list[str]:
        """No orphans, even if one is seen later."""
        return []


class LooksThenWatches(ScalableLock):
    """Looks whether the znode is there, and sets the watch in a second request."""

    def look(self, path: str) -> Step:
        """Look, then watch: a deletion between the two goes unnoticed."""
        seen: Op = yield Do("exists", path)
        if seen.type == OK and seen.value is not None:
            yield Do("exists", [path, True])
        return seen


class OtherNames(ScalableLock):
    """Gives its znodes names that begin differently."""

    def prefix(self, key: Any) -> str:
        """Longer names, which sort otherwise than their numbers."""
        own = super().prefix(key).rpartition("/")[2]
        return f"{self.queue(key)}/{'zyx'[self.attempt % 3]}-lock-{own}"

    def is_own(self, name: str) -> bool:
        """Compare what follows the first letters."""
        return super().is_own(name.partition("-lock-")[2])


class SyncsFirst(ScalableLock):
    """Asks for a sync before it looks who is in the queue."""

    def enter(self, key: Any, until: int) -> Step:
        """Sync after entering the queue."""
        created = yield from super().enter(key, until)
        yield Do("sync", self.queue(key))
        return created


class GoesOn(Candidate):
    """A leader that goes on in a new session as if nothing had happened."""

    @property
    def stops(self) -> bool:
        """Never stop."""
        return False


class FirstByName(Candidate):
    """Takes for the first who is so by its whole name; that begins with the client's."""

    def order(self, names: list[str]) -> list[str]:
        """Sort by whole name: a newer candidate may come before the leader."""
        return sorted(names)


class CandidateOfOtherName(OtherNames, Candidate):
    """Gives its znodes names that begin differently, and do not sort by number."""


class CandidateSyncsFirst(SyncsFirst, Candidate):
    """Asks for a sync before it looks who is in line."""


# --- counters, configurations and queues


class NoVersion(Counter):
    """Writes without regard to the version."""

    def put(self, path: str, value: int, answer: Op) -> Step:
        """Call setData without a version."""
        if answer.type != OK:
            return (yield from super().put(path, value, answer))
        wrote: Op = yield Do("setData", [path, value, ANY])
        return wrote


class CountsAgain(Counter):
    """Takes a setData without an answer for one that was refused."""

    def put(self, path: str, value: int, answer: Op) -> Step:
        """Report an unknown outcome as refused, so that the client counts again."""
        wrote = yield from super().put(path, value, answer)
        return fail(wrote, "bad-version") if wrote.type == INFO else wrote


class CounterSyncsFirst(Counter):
    """Asks for a sync before it reads the counter."""

    def look(self, path: str) -> Step:
        """A round through the leader more, and fewer refusals."""
        yield Do("sync", path)
        return (yield from super().look(path))


class ByMulti(Counter):
    """Checks the version in a multi, and sets whatever is there."""

    def put(self, path: str, value: int, answer: Op) -> Step:
        """Check the version and write in one multi."""
        if answer.type != OK:
            return (yield from super().put(path, value, answer))
        parts = [["check", path, answer.value[1]["version"]], ["setData", path, value, ANY]]
        wrote: Op = yield Do("multi", parts)
        return wrote


class OneByOne(ReadyFile):
    """Writes one part after the other, each when the one before is answered."""

    def write(self, op: Op) -> Answers:
        """Whatever is left when the session has ended is not done: another may be the writer. Nor
        is what comes after a step that was not done: ready may be there still."""
        ends: list[Op] = []
        for step in self.steps(op):
            self.forget()
            if self.session is None:
                ends.append(fail(op, ["unavailable", "the session had ended"]))
                break
            ends.append((yield step))
            if ends[-1].type != OK and ends[-1].code != "no-node":
                break
        return ends


class ReadyTooEarly(OneByOne):
    """Creates ready again before the parts are written."""

    def steps(self, op: Op) -> list[Do]:
        """Put the last step second."""
        delete, *parts, create = super().steps(op)
        return [delete, create, *parts]


class ReadsTogether(ReadyFile):
    """Reads all parts at once."""

    def parts(self, op: Op) -> Answers:
        """Send all reads at once; they are answered in order."""
        answers: list[Op] = yield Pipeline(tuple(Do("getData", path) for path in self.paths(op)))
        return answers


class BlindDelete(Line):
    """Takes an item by reading it, whatever the outcome of the delete."""

    def one(self, op: Op, path: str) -> Taking:
        """Take the item, though another may have deleted it before."""
        answer: Op = yield Do("getData", path)
        if answer.type != OK:
            return None
        gone: Op = yield Do("delete", [path, ANY])
        return done(op, [number_of(path), answer.value[0]], gone if gone.type != INFO else answer)


class PutsAgain(Line):
    """Takes a create without an answer for one that was not done."""

    def make(self, op: Op) -> Step:
        """Report an unknown outcome as failed, so that the client creates the item again."""
        created = yield from super().make(op)
        return fail(created, "unavailable") if created.type == INFO else created


class TakesAny(Line):
    """Takes one of the lowest, so as to meet others less often."""

    def first(self, op: Op, items: Sequence[str]) -> Taking:
        """Take one of the lowest three."""
        return (yield from super().first(op, [self.rng.choice(items[:3])]))


class NextInList(Line):
    """Goes on with the next item of its list where another client was faster, without listing
    again."""

    def first(self, op: Op, items: Sequence[str]) -> Taking:
        """Whatever is lower is gone, so the next is the lowest."""
        for item in items:
            taken = yield from super().first(op, [item])
            if taken is not None:
                return taken
        return None


class LooksAfterSync(Line):
    """Asks for a sync before each look at the queue, and never watches it."""

    def look(self, op: Op, sync: bool) -> Step:
        """Sync before looking."""
        return (yield from super().look(op, sync=True))


# --- double barriers


class BeginsAlone(Participant):
    """Begins as soon as it has entered."""

    def gather(self, room: str, created: Op, until: int) -> Step:
        """Wait for nobody."""
        yield Sleep(0)
        return created

    def ready_at(self, seen: Op) -> int | None:
        """No czxid: the client has not looked at `ready`."""
        return None


class LeavesAtOnce(Participant):
    """Deletes its znode and leaves, without waiting."""

    def scatter(self, room: str, gone: Op, until: int) -> Step:
        """Wait for nobody."""
        yield Sleep(0)
        return gone


class WaitsForOne(Participant):
    """Waits until one of the others is gone, and does not look again."""

    gone_at: Any = None

    def wait_for(self, room: str, others: list[str], until: int) -> Step:
        """Wait for the first of the others."""
        line: Op = yield from super().wait_for(room, others, until)
        if line is not None and line.f == WATCH:
            self.gone_at = line.position
        return line

    def scatter(self, room: str, gone: Op, until: int) -> Step:
        """Leave as soon as one of the others has gone."""
        self.gone_at = None
        last: Op = gone
        while self.now < until and self.gone_at is None:
            last = yield Do("getChildren", room)
            if last.type == OK and not places(last):
                return last
            if last.type == OK:
                yield from self.wait_for(room, places(last), until)
            else:
                yield Sleep(AGAIN)
        return last if self.gone_at is None else ok(last, None, position=self.gone_at)


class CountsOnce(Participant):
    """Counts who is there when it comes, but looks only once whether it is the last."""

    def come(self, room: str, own_path: str, until: int) -> Step:
        """Count the others before creating the client's own znode, so that two that come together
        both find that somebody is missing."""
        answer: Op = yield Do("getChildren", room)
        self.before = len(places(answer)) if answer.type == OK else 0
        return (yield from super().come(room, own_path, until))

    def gather(self, room: str, created: Op, until: int) -> Step:
        """Create `ready` if the client has counted all others; else wait for it."""
        if self.before + 1 >= self.rules.size:
            yield Do("create", [f"{room}/ready", None])
        while self.now < until:
            self.forget()
            seen = yield from self.look(f"{room}/ready")
            if self.lost or (seen.type == OK and seen.value is not None):
                return fail(seen, "connection-lost") if self.lost else seen
            yield Sleep(AGAIN)
        return fail(created, "timeout")


class WatchesAll(Participant):
    """Waits for any change among the others that are still there."""

    def wait_for(self, room: str, others: list[str], until: int) -> Step:
        """Watch the children of the round, not one of them."""
        answer: Op = yield Do("getChildren", [room, True])
        if answer.type != OK or not places(answer):
            return answer
        line: Op = yield Await(lambda seen: is_end(seen) or seen.f == WATCH, until - self.now)
        if line is not None and is_end(line):
            self.mailbox.append(line)
        return line


class ParticipantSyncsFirst(Participant):
    """Asks for a sync before each look whether all are there."""

    def look(self, path: str) -> Step:
        """Sync before looking."""
        yield Do("sync", path)
        return (yield from super().look(path))


# --- transactions over lists


class ReadsUnchecked(Lists):
    """Does not check lists that it only read: two transactions may each miss what the other appends
    (write skew)."""

    def steps(self, reads: Mapping[Any, Op], lists: Mapping[Any, Sequence[Any]]) -> list[Any]:
        """The writes only, without checks."""
        return super().steps({key: answer for key, answer in reads.items() if key in lists}, lists)

    def commit(self, steps: list[Any]) -> Step:
        """Ask for a multi only where there are writes."""
        if steps:
            return (yield from super().commit(steps))
        answer: Op = yield Do("exists", "/")
        return answer


class PartByPart(Lists):
    """Sends one write after the other, so that others see half of a transaction."""

    def commit(self, steps: list[Any]) -> Step:
        """Carry out each step on its own condition; earlier steps stay done where a later one is
        refused."""
        wrote: list[Op] = []
        for step in steps:
            answer: Op = yield Do("multi", [step])
            wrote.append(answer)
        unclear = [answer for answer in wrote if answer.type != OK]
        if unclear and any(answer.type == OK for answer in wrote):
            return ok(unclear[0])
        return unclear[0] if unclear else wrote[-1]


class ListsSyncFirst(Lists):
    """Asks for a sync before each look at a list."""

    def look(self, path: str) -> Step:
        """A round through the leader more, and fewer refusals."""
        yield Do("sync", path)
        return (yield from super().look(path))


class BackToFront(Lists):
    """Asks for the parts of its multi in the opposite order."""

    def commit(self, steps: list[Any]) -> Step:
        """Carry out all steps in reverse order, or none."""
        return (yield from super().commit(steps[::-1]))


# --- the variants

LOCKS = ("lock", "herd")
COUNTERS = ("counter", "counter-herd")


def _client(recipe: type, *names: str) -> Callable[[Workload], Workload]:
    """Replaces the client in a workload of one of these names."""

    def make(built: Workload) -> Workload:
        if not isinstance(built.wrap, Clients) or built.name not in names:
            raise ValueError(f"bug: goes with {' or '.join(names)}, not {built.name!r}")
        return replace(built, wrap=replace(built.wrap, recipe=recipe))

    return make


def _unguarded(built: Workload) -> Workload:
    """Writes without looking at the tokens; the judge goes on as if there were a guard."""
    assert isinstance(built.wrap, Clients), f"{built.name} has no lock"
    return replace(built, wrap=replace(built.wrap, rules=replace(built.wrap.rules, guard=False)))


def _goes_on(built: Workload) -> Workload:
    """Looks neither whether its session has ended nor at the register's token."""
    return _unguarded(_client(GoesOn, "election")(built))


def _no_guard(built: Workload) -> Workload:
    """A leader that stops by itself, and a register that would let it go on."""
    return _unguarded(_client(Candidate, "election")(built))


def _unwatched(built: Workload) -> Workload:
    """Readers ask for ready without a watch."""
    if not isinstance(built.wrap, Clients) or built.wrap.recipe is not ReadyFile:
        raise ValueError(f"bug: the workload {built.name!r} has no ready file")
    return replace(built, wrap=replace(built.wrap, rules=replace(built.wrap.rules, watch=False)))


def _variant(
    breaks: str, kind: str, make: Callable[[Workload], Workload], *plans: str, by: str = ""
) -> Variant:
    """A variant that these plans of plans/zookeeper/recipes/ hunt."""
    return Variant(breaks, kind, make, tuple(f"recipes/{plan}" for plan in plans), caught_by=by)


VARIANTS: dict[str, Variant] = {
    "no-fencing-token": _variant(
        "a holder that was paused past its session writes, though the next one has written",
        SAFETY,
        _unguarded,
        "lock-fencing",
        by="lock",
    ),
    "watch-lowest": _variant(
        "every release wakes all that wait (the herd)",
        LIVENESS,
        _client(WatchLowest, *LOCKS),
        "lock-scalable",
        by="herd",
    ),
    "lost-create-reply": _variant(
        "a create without an answer leaves an orphan, for which all wait until its session ends",
        LIVENESS,
        _client(ForgetsCreate, *LOCKS),
        "lock-orphan",
        by="progress",
    ),
    "non-atomic-watch": _variant(
        "a znode that goes between the look and the watch is waited for in vain (lost wake-up)",
        LIVENESS,
        _client(LooksThenWatches, *LOCKS),
        "lock-scalable",
        by="progress",
    ),
    "leader-goes-on": _variant(
        "a leader looks neither at its session's end nor at the register's token: two leaders",
        SAFETY,
        _goes_on,
        "election",
        by="leader",
    ),
    "leader-does-not-stop": _variant(
        "a leader goes on in a new session, and only the register's guard is in its way",
        SAFETY,
        _client(GoesOn, "election"),
        "election",
        by="leader",
    ),
    "leader-by-name": _variant(
        "who is first by its whole name leads, not who has the lowest number: two leaders",
        SAFETY,
        _client(FirstByName, "election"),
        "election",
        by="leader",
    ),
    "leader-no-guard": _variant(
        "the register compares no tokens: the service refuses an ended session's writes anyway",
        CORRECT,
        _no_guard,
        "election",
    ),
    "leader-other-names": _variant(
        "the candidates' names begin otherwise, and do not sort as their numbers",
        CORRECT,
        _client(CandidateOfOtherName, "election"),
        "election",
    ),
    "leader-sync-first": _variant(
        "a sync before each look who is in line",
        CORRECT,
        _client(CandidateSyncsFirst, "election"),
        "election",
    ),
    "lock-other-names": _variant(
        "the znodes' names begin otherwise, and do not sort as their numbers",
        CORRECT,
        _client(OtherNames, *LOCKS),
        "lock-scalable",
        "lock-fencing",
    ),
    "lock-sync-first": _variant(
        "a sync before each look at the queue",
        CORRECT,
        _client(SyncsFirst, *LOCKS),
        "lock-scalable",
        "lock-fencing",
    ),
    "counter-no-version": _variant(
        "a setData without the version writes over what came between: an increment is lost",
        SAFETY,
        _client(NoVersion, *COUNTERS),
        "counter",
        by="counter",
    ),
    "counter-again": _variant(
        "an increment without an answer is done again: it is counted twice",
        SAFETY,
        _client(CountsAgain, *COUNTERS),
        "counter",
        by="counter",
    ),
    "counter-sync-first": _variant(
        "a sync before each look at the counter",
        CORRECT,
        _client(CounterSyncsFirst, *COUNTERS),
        "counter",
    ),
    "counter-by-multi": _variant(
        "the version is checked in a multi", CORRECT, _client(ByMulti, *COUNTERS), "counter"
    ),
    "ready-without-watch": _variant(
        "a reader does not hear that the configuration changes while it reads: it reads a mix",
        SAFETY,
        _unwatched,
        "config",
        by="config",
    ),
    "ready-too-early": _variant(
        "ready is created again before the parts are written: half of it is read",
        SAFETY,
        _client(ReadyTooEarly, "config"),
        "config",
        by="config",
    ),
    "config-one-by-one": _variant(
        "parts are written one after the other, not all at once",
        CORRECT,
        _client(OneByOne, "config"),
        "config",
    ),
    "config-reads-together": _variant(
        "parts are read all at once, not one after the other",
        CORRECT,
        _client(ReadsTogether, "config"),
        "config",
    ),
    "queue-blind-delete": _variant(
        "whoever has read an item takes it, though its delete was refused: it is taken twice",
        SAFETY,
        _client(BlindDelete, "queue"),
        "queue",
        by="queue",
    ),
    "queue-puts-again": _variant(
        "a put without an answer is done again: the item is there, and taken, twice",
        SAFETY,
        _client(PutsAgain, "queue"),
        "queue",
        by="queue",
    ),
    "queue-takes-any": _variant(
        "one of the three lowest is taken: items go out of order",
        SAFETY,
        _client(TakesAny, "queue"),
        "queue",
        by="queue",
    ),
    "queue-next-in-list": _variant(
        "where another was faster the next of the list is taken, without a new look",
        CORRECT,
        _client(NextInList, "queue"),
        "queue",
    ),
    "queue-sync-first": _variant(
        "a sync before each look at the queue, and no watch",
        CORRECT,
        _client(LooksAfterSync, "queue"),
        "queue",
    ),
    "barrier-begins-alone": _variant(
        "a participant begins as soon as it has entered, without waiting for ready",
        SAFETY,
        _client(BeginsAlone, "barrier"),
        "barrier",
        by="barrier",
    ),
    "barrier-leaves-at-once": _variant(
        "a participant leaves without waiting until the others have finished",
        SAFETY,
        _client(LeavesAtOnce, "barrier"),
        "barrier",
        by="barrier",
    ),
    "barrier-waits-for-one": _variant(
        "a participant leaves when one of the others is gone, and does not look again",
        SAFETY,
        _client(WaitsForOne, "barrier"),
        "barrier",
        by="barrier",
    ),
    "barrier-counts-once": _variant(
        "who is there is counted before one's own znode is made: two come together, all wait",
        LIVENESS,
        _client(CountsOnce, "barrier"),
        "barrier",
        by="progress",
    ),
    "barrier-watches-all": _variant(
        "those that leave wait for any change among the others",
        CORRECT,
        _client(WatchesAll, "barrier"),
        "barrier",
    ),
    "barrier-sync-first": _variant(
        "a sync before each look whether all are there",
        CORRECT,
        _client(ParticipantSyncsFirst, "barrier"),
        "barrier",
    ),
    "append-reads-unchecked": _variant(
        "what a transaction only read is not checked when it is done: write skew",
        SAFETY,
        _client(ReadsUnchecked, "list-append"),
        "list-append",
        by="transactions",
    ),
    "append-part-by-part": _variant(
        "a transaction's writes are done one by one: half of it is seen, or stays",
        SAFETY,
        _client(PartByPart, "list-append"),
        "list-append",
        by="transactions",
    ),
    "append-sync-first": _variant(
        "a sync before each look at a list",
        CORRECT,
        _client(ListsSyncFirst, "list-append"),
        "list-append",
    ),
    "append-back-to-front": _variant(
        "the parts of the multi in the opposite order",
        CORRECT,
        _client(BackToFront, "list-append"),
        "list-append",
    ),
}
