"""Registers in words: stale reads, lost writes, lost updates, values that nobody wrote."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import CAS, READ, REFUSED, WRITE, Task
from weaklink.checker.linearizability.encode.register_values import Values
from weaklink.checker.linearizability.explain.counterexample import CHAINED, Explanation, real_time
from weaklink.checker.linearizability.explain.messages import phrases
from weaklink.checker.linearizability.explain.messages.phrases import Case, say
from weaklink.checker.linearizability.monitors import register
from weaklink.checker.linearizability.monitors.register import Conflict
from weaklink.checker.models.base import READS, UNKNOWN, Model, same
from weaklink.harness.base.durations import show
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History

OPERATIONS = frozenset({*READS, *formatting.WRITES, "refused"})
MODELS = ("register", "cas-register", "kv", "kv-append")


def is_register(case: Case) -> bool:
    """Whether the key was only read, written and compared."""
    return case.name in MODELS and all(task.f in OPERATIONS for task in case.tasks)


def headline(case: Case) -> str | None:
    """What happened to a register, where that is simple."""
    model, tasks, story, wrong = case.model, case.tasks, case.story, case.wrong
    if wrong.f == "refused" and (wrong.result is UNKNOWN or same(wrong.result, wrong.value[0])):
        return "a compare-and-set was refused, though the value matched"
    if wrong.f not in (*READS, "cas", "refused"):
        return None
    seen = _seen(wrong)
    value = formatting.value(seen)
    did = f"{case.node() or 'a read'} returned {value}"
    if wrong.f not in READS:
        did = f"a compare-and-set {'matched' if wrong.f == 'cas' else 'found'} {value}"
    if not _writers(tasks, seen, wrong) and not _is_initial(model, seen):
        if story.failed is not None:
            return f"{did}, though the write of that value had failed"
        return f"{did}, which nobody had written"
    rivals = (t for t in story.core if t.f == "cas" and t.must and t != wrong)
    is_once = len(_writers(tasks, seen, wrong)) + _is_initial(model, seen) == 1
    if wrong.f == "cas" and is_once and any(same(t.value[0], seen) for t in rivals):
        return f"lost update: two compare-and-sets both replaced {value}"
    before = (t for t in story.core if t.f in (*READS, *formatting.WRITES) and t.ret < wrong.call)
    others = [t for t in before if not same(_left(t), seen)]
    write = _overwriter(model, tasks, seen, wrong)
    newer = story.newer or max(others, key=_age, default=write)  # the one that is drawn
    if newer is None:
        return None
    new = formatting.value(_left(newer))
    if write and (reads := _reads_without(case, write, seen)):
        lost = formatting.value(write.written)
        return f"lost write: {lost} was acknowledged, but all {reads} later reads returned {value}"
    said = f"{did} after {new} had been {'read' if newer.f in READS else 'written'}"
    return f"stale read: {said}{case.earlier}" if wrong.f in READS else said


def _reads_without(case: Case, write: Task, old: Any) -> int:
    """How many reads came after a write, if they show that it is gone: all returned the `old`
    value, they are several, and the node that had acknowledged it was asked, too. Else 0."""
    reads = [t for t in case.tasks if t.f in READS and t.must and t.call > write.ret]
    is_asked = case.node(write) in map(case.node, reads)
    is_gone = len(reads) > 1 and is_asked and all(same(read.result, old) for read in reads)
    return len(reads) if is_gone else 0


def with_older_read(case: Case, last: Task) -> Explanation:
    """The story of two operations that saw different values after both were written, told of the
    read that saw the older one. Either could be right alone, so the violation is only complete with
    the `last`; but where that saw the write which was acknowledged later, it is the innocent one.
    Any other story stays as it is."""
    model, tasks, story = case.model, case.tasks, case.story
    if not is_register(case) or not last.must or last.f not in (*READS, "cas"):
        return story
    new = _seen(last)
    writers = _writers(tasks, new, last)
    if not writers or _overwriter(model, tasks, new, last):
        return story
    newest = max(writers, key=_age)
    seers = [t for t in story.core if t.f in READS and t.must and t != last]
    for read in (t for t in seers if not same(t.result, new)):
        older = _writers(tasks, read.result, read)
        proofs = [t for t in (newest, *seers) if t.ret < read.call and same(_left(t), new)]
        if proofs and older and max(map(_age, older)) < _age(newest):
            return _told_of(case.history, story, read, proofs[0], last)
    return story


def _told_of(
    history: History, story: Explanation, read: Task, proof: Task, last: Task
) -> Explanation:
    still = f"{formatting.value(_seen(last))} was still there when {say(history, last).whole}"
    sentence = f"{phrases.after(history, read, proof)}, and {still}"
    seen = (edge for edge in story.edges if edge.kind == "wr")
    edges = (*seen, real_time(proof.at, read.at), _older(read.at, proof.at))
    core = story.core if proof in story.core else (proof, *story.core)
    return replace(
        story,
        code=Code.REAL_TIME_CONFLICT,
        core=core,
        sentence=sentence,
        edges=edges,
        blamed=read,
        newer=proof,
    )


def _age(write: Task) -> int:
    """When a write was acknowledged, or else called."""
    return write.ret if write.must else write.call


def _seen(task: Task) -> Any:
    """The value that a read, a compare-and-set or a refusal found."""
    return task.value[0] if task.f == "cas" else task.result


def _left(task: Task) -> Any:
    """The value that was there after a read or a write."""
    return task.result if task.f in READS else task.written


def _writers(tasks: Sequence[Task], value: Any, seer: Task) -> list[Task]:
    """The writes of a value that were called in time for the `seer` to see them."""
    writes = (t for t in tasks if t.f in formatting.WRITES and t.call < seer.ret and t != seer)
    return [task for task in writes if same(task.written, value)]


def _is_initial(model: Model, value: Any) -> bool:
    read = "read" if "read" in (model.fs or ()) else "get"
    return model.step(model.initial(), read, None, value) is not None


def _overwriter(model: Model, tasks: Sequence[Task], value: Any, seer: Task) -> Task | None:
    """The last write of another value that was certainly done after every write of this one, and
    before the `seer` was called."""
    writers = _writers(tasks, value, seer)
    if not writers and not _is_initial(model, value):
        return None
    over = max((task.ret for task in writers), default=-1)
    writes = (t for t in tasks if t.f in formatting.WRITES and over < t.call and t.ret < seer.call)
    return max((t for t in writes if not same(t.written, value)), key=_age, default=None)


def _older(read: int, write: int) -> Edge:
    return Edge(read, write, "rw", "saw an older value than this")


# Registers with unique values. Every edge is forced: rt by real time, wr by the value that was
# read, ww where one value came before another (a compare-and-set, or a pair in real time), rw where
# a read came before the write that ended its value. The story is a cycle of them.


def tell(history: History, conflict: Conflict, last: Task) -> Explanation:
    """The story of a conflict; `last` is the operation at whose return it was complete."""
    teller = _Teller(history, conflict, last)
    tell_of = {
        register.PHANTOM: teller.phantom,
        register.BETWEEN: teller.between,
        register.INSIDE: teller.inside,
        register.KEPT: teller.kept,
    }
    return tell_of.get(conflict.kind, teller.clash)()


class _Teller:
    """Tells a conflict. Until the story is made, tasks are known by their places in `values`."""

    def __init__(self, history: History, conflict: Conflict, last: Task) -> None:
        self._history, self._conflict, self._last = history, conflict, last
        self._v: Values = conflict.values
        self._core = [*conflict.proof, *conflict.tasks]

    def _say(self, i: int) -> formatting.Phrase:
        return say(self._history, self._v.tasks[i])

    def _story(self, code: Code, sentence: str, edges: Sequence[Edge] = ()) -> Explanation:
        tasks = self._v.tasks
        core = {task.at: task for task in (*(tasks[i] for i in self._core), self._last)}
        edges = [replace(e, source=tasks[e.source].at, target=tasks[e.target].at) for e in edges]
        kind = self._conflict.kind
        return Explanation(code, tuple(core.values()), tuple(dict.fromkeys(edges)), sentence, kind)

    def phantom(self) -> Explanation:
        """A value that was read before anybody had written it."""
        first, needs = self._conflict.tasks[0], self._conflict.tasks[-1]
        task = self._v.tasks[needs]
        wanted = task.value[0] if task.f == "cas" else task.result
        whole = self._say(first).whole
        if first != needs:
            whole += f", which needs {self._say(needs).what}"
        if task.f == "cas":
            whole += f", though {formatting.value(wanted)} had not been written"
        writer = self._writer(self._v.old[needs])
        if writer is None:
            source, why = phrases.failed(self._history, self._last.at, wanted)
            whole += f", {why}" if why else self._never(wanted, task.f == "cas")
            code = Code.UNWRITTEN_VALUE if source is None else Code.FAILED_WRITE_VISIBLE
            return replace(self._story(code, whole), failed=source)
        called = self._history.ops[self._v.tasks[writer].at].time
        returned = self._history.ops[self._history.partner[self._last.at]].time
        early = show(called - returned) + " " if self._history.timed else ""
        sentence = f"{whole}, {early}before {self._say(writer).what} was called"
        self._core.insert(0, writer)
        seen = Edge(writer, needs, "wr", formatting.value(wanted))
        return self._story(Code.FUTURE_VALUE, sentence, [real_time(first, writer), seen])

    def _writer(self, value: int) -> int | None:
        return next((i for i, new in enumerate(self._v.new) if new == value), None)

    def _never(self, wanted: Any, is_said: bool) -> str:
        """That nobody wrote a value, or only the operation itself, which failed."""
        at, call = self._last.at, phrases.call_at(self._history, self._last.at)
        if call.is_failed and phrases.asks_for(call, wanted):
            return ", which nobody else asked for"
        if is_said:
            return phrases.lookalike(self._history, at, wanted)
        return f", {phrases.nobody(self._history, at, wanted, 'written')}"

    def clash(self) -> Explanation:
        """Compare-and-sets that exclude each other, or a refusal that contradicts itself."""
        said = [self._say(i) for i in self._conflict.tasks]
        if self._conflict.kind == register.IMPOSSIBLE:
            code = Code.SELF_CONTRADICTION
            sentence = f"{said[0].whole}, though that is the value it compared with"
        elif self._conflict.kind == register.DOUBLE_CAS:
            code = Code.LOST_UPDATE
            sentence = (
                f"{said[-2].whole} and {said[-1].whole}: both took effect, though the value "
                "they compared with was there only once"
            )
        else:
            code = Code.CIRCULAR_DEPENDENCY
            each = ", ".join(map(str, said))
            sentence = f"no write leads to {each}: each follows only from another of them"
        if self._conflict.proof:
            seen = ", ".join(self._say(i).whole for i in self._conflict.proof)
            sentence += f"; what had no answer is known from {seen}"
        return self._story(code, sentence, self._reads_from(self._core))

    def between(self) -> Explanation:
        """Two blocks, each before the other in real time."""
        first, second = self._conflict.first, self._conflict.second
        edges = self._reads_from(self._core)
        for (a, b), (c, back) in ((first, second), (second, first)):
            edges += self._forced(a, b) + self._overwritten(a, c, back)
        return self._story(Code.REAL_TIME_CONFLICT, self._words(first, second), edges)

    def _forced(self, a: int, b: int) -> list[Edge]:
        """What a pair in real time forces: one value before another. For the operation that cannot
        be placed the pair itself says more, since what it saw is what went wrong."""
        before, after = self._own_writer(a), self._own_writer(b)
        edges = []
        if before is not None and after is not None and not self._is_last_seer(b):
            edges.append(self._version(before, after, (a, b)))
        if a >= 0 and ((before, after) != (a, b) or self._is_last_seer(b)):
            edges.append(real_time(a, b))
        return edges

    def _overwritten(self, a: int, c: int, back: int) -> list[Edge]:
        """`back` is of a's block, all of which comes before the other block, and so before c's
        value."""
        after = self._own_writer(c)
        if after is None or back < 0:
            return []
        if self._is_last_seer(back):
            return [_older(back, after)]
        before, chained = self._own_writer(a), self._own_writer(back)
        if chained is None or chained == before:
            return []
        label = "a chain of compare-and-sets leaves no room between"
        return [Edge(chained, after, "rw", label)]

    def _is_last_seer(self, i: int) -> bool:
        """Whether this is the operation that cannot be placed, and it saw a value."""
        return self._v.tasks[i].at == self._last.at and self._v.kind[i] != WRITE

    def inside(self) -> Explanation:
        """An operation that returned before one was called that a chain of compare-and-sets puts
        before it."""
        later, earlier = self._conflict.first
        edges = [*self._reads_from(self._core), real_time(later, earlier)]
        if self._v.kind[earlier] == READ:  # else the chain itself closes the cycle
            v, tasks = self._v, self._conflict.tasks
            ends = (i for i in tasks if v.kind[i] == CAS and v.old[i] == v.old[earlier])
            edges += [_older(earlier, i) for i in ends]
        return self._story(Code.REAL_TIME_CONFLICT, self._words((later, earlier)), edges)

    def kept(self) -> Explanation:
        """A refusal of the value that was there all the time."""
        early, refused = self._conflict.first
        edges = self._reads_from(self._conflict.tasks)
        phrase, value = self._say(refused), formatting.value(self._v.tasks[refused].value[0])
        sentence = f"{phrase.whole}, though the value was {value} all that time"
        if early >= 0:
            edges.append(real_time(early, refused))
            sentence += f": {self._say(early)} had been answered before it was called"
        if self._conflict.second:
            late = self._say(self._conflict.second[1])
            edges.append(real_time(refused, self._conflict.second[1]))
            sentence += f", and {late} was called after it had returned"
        else:
            sentence += ", and nothing else can have been written before it returned"
        return self._story(Code.SPURIOUS_CAS_FAILURE, sentence, edges)

    def _reads_from(self, core: Sequence[int]) -> list[Edge]:
        """What of the core saw, or compared with, a value that another of the core wrote."""
        v = self._v
        writer = {v.new[i]: i for i in core if v.new[i] >= 0}
        edges = []
        for i in core:
            source = writer.get(v.old[i])
            if source is None or source == i or v.kind[i] == REFUSED:
                continue
            if v.kind[i] == CAS:
                edges.append(Edge(source, i, "ww", CHAINED))
            else:
                edges.append(Edge(source, i, "wr", formatting.value(v.tasks[i].result)))
        return edges

    def _version(self, before: int, after: int, pair: tuple[int, int]) -> Edge:
        """One value before another, with the pair in real time that forces it."""
        a, b = (self._with_value(i) if i >= 0 else "the start" for i in pair)
        why = f"{a} returned before {b} was called"
        return Edge(before, after, "ww", "was written before" if (before, after) == pair else why)

    def _with_value(self, i: int) -> str:
        """An operation; of a read also what it returned, which ties it to a write."""
        what = self._say(i).what
        if self._v.kind[i] != READ:
            return what
        return f"{what} → {formatting.value(self._v.tasks[i].result)}"

    def _own_writer(self, i: int) -> int | None:
        """The writer of the value that a task belongs to."""
        if i < 0 or self._v.new[i] >= 0:
            return i if i >= 0 else None
        return self._writer(self._v.old[i])

    def _words(self, *pairs: tuple[int, ...]) -> str:
        """The failing operation and what had been answered before it was called; else the facts."""
        for a, b in pairs:
            if a >= 0 and self._v.tasks[b].at == self._last.at:
                return phrases.after(self._history, self._v.tasks[b], self._v.tasks[a])
        facts = [
            f"{self._say(a)} had been answered before {self._say(b)} was called"
            for a, b in pairs
            if a >= 0
        ]
        return f"{say(self._history, self._last).whole} cannot be placed: {', and '.join(facts)}"
