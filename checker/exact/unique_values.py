"""Registers in which no value is written twice: decided without a search, in O(n log n).

Each value has one writer, so every read says which write it saw. A plain write, and the
compare-and-sets that followed it one from the other, form a *block*: a compare-and-set comes right
after the value it compared with, so nothing comes between the operations of a block, and blocks can
be put in order as a whole. Source: Gibbons and Korach 1997 (reads and writes, zones); the chains of
compare-and-sets and unknown outcomes are ours.

1 Needed   are the operations that took effect, and the writers of every value that was read or
           compared with. No writer: *phantom*. Other unknown operations may be left out.
2 Chains   two needed compare-and-sets of one old value: *double cas*. One in no block: *cas cycle*.
3 Inside   along a block's chain, no operation may have returned before one that comes earlier in
           the chain was called: *order inside a block*.
4 Between  f is a block's least return, s its greatest call. Block A comes before block B in real
           time exactly if f(A) < s(B). A cycle of blocks exists exactly if two blocks are each
           before the other: the block with the least f on a cycle is before every other on it, also
           before its predecessor. With f < s a block is a forward zone [f, s], else a backward zone
           [s, f]: two blocks are each before the other exactly if two forward zones overlap, or a
           backward zone lies inside a forward one. If none do, order the blocks by real time.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Generator, Iterable, Sequence
from itertools import pairwise
from typing import Protocol

from msgspec import Struct
from msgspec.structs import replace

from weaklink.checker.compiled import may_pay, pays
from weaklink.checker.encode.tasks import (
    CAS,
    FOREVER,
    NEVER,
    NOTHING,
    READ,
    REFUSED,
    WRITE,
    Task,
    until,
)
from weaklink.checker.encode.values import INITIAL, Values, prepare
from weaklink.checker.exact.refused_cas import Block, Epoch, Lives, Refusal, place

PHANTOM = "phantom"
IMPOSSIBLE = "impossible refusal"
DOUBLE_CAS = "double cas"
CAS_CYCLE = "cas cycle"
INSIDE = "order inside a block"
BETWEEN = "order between blocks"
KEPT = "refused though its value was there"

UNDECIDED = -1  # where `first_violation` found nothing, but could not place all that was refused

FEW = 100  # tasks, for which Python is sooner done than NumPy
WORK = 13  # microseconds that Python takes for a task
SPARSE = 8  # ranks for each task at most that the kernel has room for


class Violation(Struct, frozen=True):
    """Why there is no order. `tasks` are places in Values.tasks: the operations that contradict one
    another. For BETWEEN and INSIDE, `first` are two tasks of which the first returned before the
    second was called, and so are `second`; the values they belong to force the opposite order. For
    KEPT, `first` are what needs the value before a refusal was called, and the refusal; `second`
    that and what comes no later than the value's end and was called after it (None: nothing else
    could come before it returned).
    `proof` are operations that saw what tasks without an answer did: these took effect, then."""

    kind: str
    tasks: tuple[int, ...]
    first: tuple[int, int] | None = None
    second: tuple[int, int] | None = None
    proof: tuple[int, ...] = ()


class Prefixes(Protocol):
    """Judges prefixes of one key."""

    @property
    def ends(self) -> Sequence[int]:
        """The ranks of the returns, in order."""
        ...

    def violated(self, end: int) -> int | None:
        """A rank, at most `end`, up to which there is no order; FOREVER where the prefix up to
        `end` has one, None where that is not known."""
        ...


def first_violation(values: Values) -> Generator[None, None, int | None]:
    """The rank of the return that ends the shortest prefix with a violation, or None; UNDECIDED
    where what was refused can be placed in too many ways. Yields after every look at a prefix."""
    prefixes = _prefixes(values)
    end = yield from first_of(prefixes)
    if end == UNDECIDED and isinstance(prefixes, PlainPrefixes) and _is_dense(values):
        end = yield from first_of(_by_kernel(values))  # which knows one rule more
    return end


def first_of(prefixes: Prefixes) -> Generator[None, None, int | None]:
    """The rank of the return that ends the shortest prefix with a violation, None, or UNDECIDED.
    Cutting a history short never makes it invalid, so the prefixes can be searched by halving.
    Where one is violated earlier than was asked, that is about where the first one is: the search
    goes back from there, by steps that double."""
    asked = FOREVER - 1
    end = prefixes.violated(asked)
    if end == FOREVER:
        return None
    ends = prefixes.ends
    low, middle, high = 0, 0, len(ends) - 1
    step = 0  # none: halve
    while end is not None:
        if end == FOREVER:
            low, step = middle + 1, 0
        else:
            high, step = min(high, bisect_left(ends, end)), 2 * step or int(end < asked)
        if low == high:
            return int(ends[high])
        yield
        middle = (low + high) // 2
        if step:
            middle = max(middle, high - step)
        asked = int(ends[middle])
        end = prefixes.violated(asked)
    return UNDECIDED


def _prefixes(values: Values) -> Prefixes:
    """By the kernel, where it is sooner done: it has to be loaded once, which takes longer than
    Python takes for thousands of tasks."""
    size = len(values.tasks)
    if size >= FEW and may_pay(WORK * size):
        from weaklink.checker.kernels.unique import judge

        if pays(judge, WORK * size) and _is_dense(values):
            return _by_kernel(values)
    return PlainPrefixes(values)


def _is_dense(values: Values) -> bool:
    tasks = values.tasks
    if not len(tasks):
        return False
    return int((values.calls if tasks.is_listed() else tasks.call)[-1]) <= SPARSE * len(tasks)


def _by_kernel(values: Values) -> Prefixes:
    from weaklink.checker.kernels.refused import KernelPrefixes

    return KernelPrefixes(values)


class PlainPrefixes:
    """Prefixes judged here, which is the slow twin of the kernel."""

    def __init__(self, values: Values) -> None:
        self._values = values
        self.ends = sorted(ret for ret in values.rets if ret != FOREVER)

    def violated(self, end: int) -> int | None:
        """See Prefixes."""
        judge = Judge(self._values, end)
        if judge.judge() is not None:
            return end
        if not self._values.refused:
            return FOREVER
        stuck = place(judge.lives())
        if stuck is None:
            return None
        return FOREVER if stuck < 0 else end


def violation(values: Values, end: int) -> Violation | None:
    """Why the prefix up to rank `end` has no order, with as few operations as can be; None where it
    has one, or where there is only the search to say that refusals cannot be placed."""
    judge = Judge(values, end)
    contradiction = judge.judge()
    if contradiction is None and values.refused:
        contradiction = misplaced_refusal(judge, values)
    return None if contradiction is None else minimize(values, contradiction, end)


class _Block:
    """A plain write (or the initial value) and the compare-and-sets that follow from it."""

    __slots__ = ("early", "f", "late", "s")

    def __init__(self) -> None:
        self.f, self.early = FOREVER, -1  # least return, and whose it is
        self.s, self.late = -1, -1  # greatest call, and whose it is


class Judge:
    """The prefix of a key up to rank `end`. What returned later may not have happened, and its
    calls count only if they were made by then."""

    def __init__(self, values: Values, end: int) -> None:
        self.values = values
        self.calls = values.calls
        self.known = bisect_right(self.calls, end)
        self.rets = [ret if ret <= end else FOREVER for ret in values.rets[: self.known]]
        self.writer = [-1] * values.count  # by value; nobody writes the initial one
        for i in range(self.known):
            if values.new[i] >= 0:
                self.writer[values.new[i]] = i
        self.needed = [False] * self.known
        self._by = [-1] * self.known  # who needs a task that has no answer
        self.readers: dict[int, list[int]] = {}
        self.next = [-1] * values.count

    def judge(self) -> Violation | None:
        """The first thing that is wrong, in the order of the module's four parts."""
        violation = self._need() or self._link()
        if violation:
            return violation
        blocks: list[_Block] = []
        reached = 0
        for value in self.starts():
            bad, length, block = self._walk(value)
            if bad:
                return bad
            reached += length
            blocks.append(block)
        if reached < self._chained:
            return self._cycle()
        return self._between(blocks)

    def lives(self) -> Lives:
        """What is left to do where some refusals do not say what they saw; after `judge`."""
        v = self.values
        lives = Lives({}, {}, {}, [])
        for i in range(self.known):
            if v.kind[i] == REFUSED and self.rets[i] != FOREVER:
                lives.refusals.append(Refusal(self.calls[i], self.rets[i], v.old[i]))
            elif v.kind[i] == CAS and not self.needed[i]:
                lives.tails.setdefault(v.old[i], []).append(v.new[i])
        starts = [v.new[i] for i in range(self.known) if v.kind[i] == WRITE]
        for first in (INITIAL, *starts):
            last = self._live(lives, first)
            self._live_on(lives, last, first)
        return lives

    def _live(self, lives: Lives, first: int) -> int:
        """Add a block and the epochs of its chain; its last value."""
        value, place, before, latest = first, 0, -1, FOREVER
        while True:
            epoch = self._epoch(value, first, place, before)
            lives.epochs[value] = epoch
            before, latest = max(before, epoch.earliest), min(latest, epoch.latest)
            if epoch.after < 0:
                lives.blocks[first] = Block(latest, before)
                return value
            value, place = epoch.after, place + 1

    def _epoch(self, value: int, first: int, place: int, before: int) -> Epoch:
        writer, ops = self.writer[value], self.operations(value)
        call = self.calls[writer] if writer >= 0 else -1
        latest = min((self.rets[i] for i in ops), default=FOREVER) if writer >= 0 else -1
        earliest = max((self.calls[i] for i in ops), default=-1)
        after = self.next[value]
        after = self.values.new[after] if after >= 0 else -1
        sure = writer < 0 or self.needed[writer]
        return Epoch(call, latest, earliest, first, place, after, before, sure)

    def operations(self, value: int) -> list[int]:
        """What wrote and read a value."""
        writer = self.writer[value]
        return [*([writer] if writer >= 0 else []), *self.readers.get(value, ())]

    def _live_on(self, lives: Lives, value: int, first: int) -> None:
        """Add the epochs of compare-and-sets that nobody has to have seen after a chain's last
        value, each before those that may follow it."""
        before = lives.blocks[first].earliest
        todo = list(lives.tails.get(value, ()))
        while todo:
            value = todo.pop()
            call = self.calls[self.writer[value]]
            lives.epochs[value] = Epoch(call, FOREVER, call, first, FOREVER, -1, before, False)
            todo += lives.tails.get(value, ())

    def _need(self) -> Violation | None:
        v, rets = self.values, self.rets
        for i in range(self.known):
            if rets[i] == FOREVER:
                continue
            if v.kind[i] == NEVER:
                return Violation(IMPOSSIBLE, (i,))
            if v.kind[i] in (REFUSED, NOTHING):
                continue
            if v.kind[i] == READ:
                self.readers.setdefault(v.old[i], []).append(i)
            self.needed[i] = True
            bad = self._want(v.old[i], i) if v.kind[i] != WRITE else None
            if bad:
                return bad
        return None

    def _want(self, value: int, by: int) -> Violation | None:
        """Mark the writers that a value needs; a compare-and-set needs its old value's too."""
        v, path = self.values, [by]
        while value != INITIAL:
            w = self.writer[value]
            if w < 0:
                return Violation(PHANTOM, tuple(path))
            if self.needed[w]:
                return None
            self.needed[w], self._by[w] = True, path[-1]
            if v.kind[w] == WRITE:
                return None
            path.append(w)
            value = v.old[w]
        return None

    def proof(self, *unsure: int) -> tuple[int, ...]:
        """Why tasks took effect that may have no answer: who saw that, and who saw that one."""
        witnesses: dict[int, None] = {}
        for i in unsure:
            while self.rets[i] == FOREVER:
                i = self._by[i]
                witnesses[i] = None
        return tuple(i for i in witnesses if i not in unsure)

    def _proofs(self, core: Iterable[int]) -> tuple[int, ...]:
        return self.proof(*[i for i in core if self.rets[i] == FOREVER])

    def _link(self) -> Violation | None:
        v = self.values
        self._chained = 0
        for i in range(self.known):
            if v.kind[i] != CAS or not self.needed[i]:
                continue
            self._chained += 1
            other = self.next[v.old[i]]
            if other >= 0:
                writer = self.writer[v.old[i]]
                tasks = (*([writer] if writer >= 0 else []), other, i)
                return Violation(DOUBLE_CAS, tasks, proof=self.proof(other, i))
            self.next[v.old[i]] = i
        return None

    def starts(self) -> list[int]:
        """The values that begin a block."""
        v = self.values
        return [INITIAL] + [
            v.new[i] for i in range(self.known) if v.kind[i] == WRITE and self.needed[i]
        ]

    def _walk(self, value: int) -> tuple[Violation | None, int, _Block]:
        """Go along one block: is it in order inside, how many compare-and-sets has it, its zone."""
        rets = self.rets
        block = _Block()
        if value == INITIAL:
            block.f = -1
        length = 0
        writer = self.writer[value]
        while True:
            if writer >= 0:
                if rets[writer] < block.s:
                    return self._inside(block.late, writer), length, block
                self._take(block, writer)
            before = block.s, block.late
            for i in self.readers.get(value, ()):
                if rets[i] < before[0]:
                    return self._inside(before[1], i), length, block
                self._take(block, i)
            writer = self.next[value]
            if writer < 0:
                return None, length, block
            length += 1
            value = self.values.new[writer]

    def _take(self, block: _Block, i: int) -> None:
        if self.rets[i] < block.f:
            block.f, block.early = self.rets[i], i
        if self.calls[i] > block.s:
            block.s, block.late = self.calls[i], i

    def _value(self, i: int) -> int:
        """The value that a task belongs to: what it read, or what it wrote."""
        return self.values.new[i] if self.values.new[i] >= 0 else self.values.old[i]

    def _chain(self, i: int, j: int) -> list[int]:
        """The writers from task i's value to task j's, which comes later in the same chain."""
        value, last = self._value(i), self._value(j)
        writers = [self.writer[value]] if value != INITIAL else []
        while value != last:
            writer = self.next[value]
            writers.append(writer)
            value = self.values.new[writer]
        return writers

    def _inside(self, earlier: int, later: int) -> Violation:
        """`later` comes after `earlier` in a chain, but returned before that was called."""
        core = dict.fromkeys([*self._chain(earlier, later), earlier, later])
        return Violation(INSIDE, tuple(core), (later, earlier), proof=self._proofs(core))

    def _cycle(self) -> Violation:
        """A compare-and-set that is in no block follows from itself."""
        v = self.values
        inside: set[int] = set()
        for value in self.starts():
            while (writer := self.next[value]) >= 0:
                inside.add(writer)
                value = v.new[writer]
        i = next(
            i for i in range(self.known) if v.kind[i] == CAS and self.needed[i] and i not in inside
        )
        path: list[int] = []
        while i not in path:
            path.append(i)
            i = self.writer[v.old[i]]
        cycle = path[path.index(i) :][::-1]
        sure = any(self.rets[j] != FOREVER for j in cycle)
        return Violation(CAS_CYCLE, tuple(cycle), proof=() if sure else self._outside(cycle))

    def _outside(self, cycle: Sequence[int]) -> tuple[int, ...]:
        """Who saw a value of a cycle of which nothing has an answer."""
        proofs = []
        for i in cycle:
            by = self._by[i]
            if by not in cycle:
                proofs.append((by, *self.proof(by)))
        return proofs[0]

    def _between(self, blocks: Sequence[_Block]) -> Violation | None:
        forward = sorted((b for b in blocks if b.f < b.s), key=lambda b: b.f)
        for a, b in pairwise(forward):
            if b.f < a.s:
                return self._clash(a, b)
        starts = [b.f for b in forward]
        for b in blocks:
            if b.f >= b.s:
                place = bisect_left(starts, b.s) - 1
                if place >= 0 and b.f < forward[place].s:
                    return self._clash(forward[place], b)
        return None

    def _clash(self, a: _Block, b: _Block) -> Violation:
        """Two blocks, each before the other in real time."""
        first = self._plainest(a.early, b.late)
        second = self._plainest(b.early, a.late)
        core: dict[int, None] = {}
        for i, j in ((first[0], second[1]), (second[0], first[1])):
            ends = [x for x in (i, j) if x >= 0]
            core.update((w, None) for x in ends if (w := self._own_writer(x)) >= 0)
            core.update(dict.fromkeys(ends))
            core.update(dict.fromkeys(self._joined(ends)))
        return Violation(BETWEEN, tuple(core), first, second, self._proofs(core))

    def _own_writer(self, i: int) -> int:
        """The writer of the value that a task belongs to, or -1."""
        return self.writer[self._value(i)] if i >= 0 else -1

    def _plainest(self, early: int, late: int) -> tuple[int, int]:
        """A pair in real time from one block to another: the writers themselves if that is one,
        since a reader would be one operation more to explain."""
        for a in (self._own_writer(early), early):
            for b in (self._own_writer(late), late):
                if a >= 0 and b >= 0 and self.rets[a] < self.calls[b]:
                    return a, b
        return early, late

    def _joined(self, ends: Sequence[int]) -> list[int]:
        """The compare-and-sets between the values of two tasks of one block."""
        if len(ends) < 2 or self._value(ends[0]) == self._value(ends[1]):
            return []
        first, second = self._value(ends[0]), self._value(ends[1])
        return self.path(first, second) or self.path(second, first)

    def path(self, value: int, last: int) -> list[int]:
        """The compare-and-sets that lead from one value to another of its chain; none where they do
        not."""
        writers = []
        while value != last and self.next[value] >= 0:
            writers.append(self.next[value])
            value = self.values.new[writers[-1]]
        return writers if value == last else []


# Refused compare-and-sets whose value was certainly there all the time: the plain reasons.
#
# The value had to be there before the refusal was called, since an operation of its epoch, or of a
# later one of its chain, had returned by then. And it was still there when the refusal returned,
# since an operation of its epoch or an earlier one of the chain, or the next of the chain, was
# called only after that; or since nothing at all could come in between: each other block comes
# before its own in real time, or was called after that. Where neither holds, refusals exclude one
# another, which only the search of checker/exact/refused_cas.py can say.

MOST_REFUSALS = 50  # refusals for which all other blocks are looked at

Bound = tuple[int, int]  # a rank, and the operation that it is of (-1: none)


def misplaced_refusal(judge: Judge, values: Values) -> Violation | None:
    """A refusal that cannot be placed for a plain reason, or None; after `judge.judge()` has found
    nothing."""
    lives = judge.lives()
    refused = [
        i
        for i in range(judge.known)
        if values.kind[i] == REFUSED and judge.rets[i] != FOREVER and values.old[i] in lives.epochs
    ]
    refused.sort(key=lambda i: -judge.rets[i])
    begins, ends = _bounds(judge, lives)
    for i in refused:
        early, late = begins.get(values.old[i]), ends.get(values.old[i])
        if early and late and early[0] < judge.calls[i] and judge.rets[i] < late[0]:
            return _kept_violation(judge, values, i, early[1], late[1])
    for i in refused[:MOST_REFUSALS]:
        early = begins.get(values.old[i])
        if early and early[0] < judge.calls[i] and _is_last(judge, lives, values.old[i], i):
            return _kept_violation(judge, values, i, early[1], None)
    return None


def _bounds(judge: Judge, lives: Lives) -> tuple[dict[int, Bound], dict[int, Bound]]:
    """By when each value is there, and until when it stays, for certain; and why."""
    begins: dict[int, Bound] = {}
    ends: dict[int, Bound] = {}
    for first in judge.starts():
        chain = [first]
        while judge.next[chain[-1]] >= 0:
            chain.append(judge.values.new[judge.next[chain[-1]]])
        late: Bound = (-1, -1)
        for value in chain:
            late = max([late, *((judge.calls[i], i) for i in judge.operations(value))])
            after = judge.next[value]
            ends[value] = max(late, (judge.calls[after], after)) if after >= 0 else late
        early: Bound = (FOREVER, -1)
        for value in reversed(chain):
            early = min([early, *((judge.rets[i], i) for i in judge.operations(value))])
            begins[value] = early if value != INITIAL else (-1, -1)
    return begins, ends


def _is_last(judge: Judge, lives: Lives, value: int, refused: int) -> bool:
    """Whether nothing could come after a value and before a refusal returned."""
    epoch, ret = lives.epochs[value], judge.rets[refused]
    if epoch.after >= 0 or any(lives.epochs[x].call < ret for x in lives.tails.get(value, ())):
        return False
    own = lives.blocks[epoch.block]
    return all(
        b == epoch.block or lives.epochs[b].call > ret or block.latest < own.earliest
        for b, block in lives.blocks.items()
    )


def _kept_violation(
    judge: Judge, values: Values, refused: int, early: int, late: int | None
) -> Violation:
    old = values.old[refused]
    writer = judge.writer[old]
    if writer >= 0 and judge.rets[writer] < judge.calls[refused]:
        early = writer  # the plainest reason
    core: dict[int, None] = {}
    for i in (early, late):
        if i is None or i < 0:
            continue
        value = values.new[i] if values.new[i] >= 0 else values.old[i]
        if value != INITIAL:
            core[judge.writer[value]] = None
        core.update(dict.fromkeys(judge.path(value, old)))
        core.update(dict.fromkeys(judge.path(old, value)))
        core[i] = None
    if writer >= 0:
        core[writer] = None
    core[refused] = None
    unsure = [i for i in core if i != refused and judge.rets[i] == FOREVER]
    second = None if late is None else (refused, late)
    return Violation(KEPT, tuple(core), (early, refused), second, judge.proof(*unsure))


# The fewest operations that contradict one another, and how to judge them alone.

MOST = 16  # operations of a core that is cut off from its chain, and made smaller all the same
LONGEST = 400  # operations of a core with its chains
FORCED = (DOUBLE_CAS, CAS_CYCLE, INSIDE, BETWEEN, KEPT)


def standalone(
    values: Values, violation: Violation, end: int, places: Sequence[int] | None = None
) -> list[Task]:
    """The operations of a violation (or those at `places`), by call, such that they can be judged
    by themselves: their chain may have begun before, so a compare-and-set whose value nothing of
    them wrote is taken as a write, or, where it matters that the chain began with the initial
    value, as one of that. What contradicts itself then, does so with the comparison."""
    places = _places(violation) if places is None else places
    writer = {values.new[i]: i for i in places if values.new[i] >= 0}
    first = _from_initial(values, violation, writer)
    tasks = []
    for i in places:
        task = values.tasks[i]
        is_cut = values.kind[i] == CAS and values.old[i] not in (INITIAL, *writer)
        if is_cut and violation.kind != PHANTOM:
            f, value = "write", task.value[1]
            if i == first:
                f, value = "cas", (values.model.initial()[0], task.value[1])
            task = Task(f, value, task.result, task.call, task.ret, task.at)
        tasks.append(task)
    return list(until(tasks, end))


def _places(violation: Violation) -> list[int]:
    return sorted({*violation.tasks, *violation.proof})


def _from_initial(values: Values, violation: Violation, writer: dict[int, int]) -> int:
    """The compare-and-set with which the initial block's chain begins among the operations, where
    the violation rests on that block's being first; else -1."""
    for pair, other in ((violation.first, violation.second), (violation.second, violation.first)):
        if pair is None or other is None or pair[0] >= 0:
            continue
        i = other[1]
        value = values.new[i] if values.new[i] >= 0 else values.old[i]
        last = -1
        while value in writer and values.kind[writer[value]] == CAS:
            last = writer[value]
            value = values.old[last]
        return last
    return -1


def minimize(values: Values, violation: Violation, end: int) -> Violation:
    """Reduce a violation to as few operations as still make one of the same kind. Only where it is
    a cycle of forced edges: these are forced by the operations at their ends, whatever else there
    is, so what contradicts itself alone does so among all. (Of KEPT that is so where something that
    comes before the value's end was called after the refusal.)"""
    if violation.kind not in FORCED:
        return violation
    whole = _grounded(values, violation)
    violation = whole or violation
    if not _is_forced(violation) or (whole is None and len(_places(violation)) > MOST):
        return violation
    is_less = True
    while is_less:
        is_less = False
        for i in _places(violation):
            left = [j for j in _places(violation) if j != i]
            smaller = _judge_alone(
                values, violation, _drop_unwritten(values, left) if whole else left, end
            )
            if smaller is not None:
                violation = (_grounded(values, smaller) if whole else None) or smaller
                is_less = True
    return violation


def _grounded(values: Values, violation: Violation) -> Violation | None:
    """Add the writes that the violation's compare-and-sets follow from, back to a plain write or to
    the initial value: without them a compare-and-set would seem to be what is wrong. None where the
    chains are too long for that."""
    writer = {new: i for i, new in enumerate(values.new) if new >= 0}
    core = dict.fromkeys(_places(violation))
    before: list[int] = []
    for i in list(core):
        while values.kind[i] == CAS and values.old[i] != INITIAL:
            i = writer[values.old[i]]
            if i in core:
                break
            core[i] = None
            before.append(i)
            if len(core) > LONGEST:
                return None
    return replace(violation, tasks=(*sorted(before), *violation.tasks))


def _drop_unwritten(values: Values, places: Sequence[int]) -> list[int]:
    """Leave out the tasks that saw a value which none of the tasks left has written."""
    grounded = list(places)
    while True:
        written = {INITIAL, *(values.new[i] for i in grounded)}
        left = [
            i for i in grounded if values.kind[i] not in (READ, CAS) or values.old[i] in written
        ]
        if len(left) == len(grounded):
            return grounded
        grounded = left


def _is_forced(violation: Violation) -> bool:
    return violation.kind != KEPT or violation.second is not None


def _judge_alone(
    values: Values, violation: Violation, places: Sequence[int], end: int
) -> Violation | None:
    """Judge some of the tasks alone: their violation, or None where it is of another kind."""
    part = prepare(values.model, standalone(values, violation, end, places))
    if part is None:
        return None
    judge = Judge(part, FOREVER - 1)
    again = judge.judge()
    if again is None and violation.kind == KEPT:
        again = misplaced_refusal(judge, part)
    if again is None or again.kind != violation.kind or not _is_forced(again):
        return None

    def whole(some: Sequence[int]) -> tuple[int, ...]:
        return tuple(places[i] if i >= 0 else i for i in some)

    pairs = [None if pair is None else whole(pair) for pair in (again.first, again.second)]
    first, second = (None if pair is None else (pair[0], pair[1]) for pair in pairs)
    return Violation(violation.kind, whole(again.tasks), first, second, whole(again.proof))
