"""Explanations of registers with unique values: which operations contradict one another, and how.

Every edge is forced: rt by real time, wr by the value that was read, ww where one value came before
another (a compare-and-set, or a pair in real time), rw where a read came before the write that
ended its value. The story is a cycle of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker import wording
from weaklink.checker.encode.tasks import CAS, READ, REFUSED, WRITE, Task
from weaklink.checker.encode.values import Values
from weaklink.checker.exact import unique_values
from weaklink.checker.explain.core import CHAINED, Explanation, real_time
from weaklink.checker.explain.words.operations import failed, lookalike, say
from weaklink.checker.model import freeze, same
from weaklink.harness.clock import show
from weaklink.harness.contracts.checker import Edge
from weaklink.harness.history import History
from weaklink.harness.op import FAIL


def tell(
    history: History, values: Values, violation: unique_values.Violation, last: Task
) -> Explanation:
    """The story of a violation; `last` is the operation at whose return it was complete."""
    teller = _Teller(history, values, last)
    tell_of = {
        unique_values.PHANTOM: teller.phantom,
        unique_values.BETWEEN: teller.between,
        unique_values.INSIDE: teller.inside,
        unique_values.KEPT: teller.kept,
    }
    story = tell_of.get(violation.kind, teller.clash)(violation)
    return replace(story, kind=violation.kind)


class _Teller:
    def __init__(self, history: History, values: Values, last: Task) -> None:
        self._history = history
        self._v = values
        self._last = last

    def _say(self, i: int) -> wording.Phrase:
        return say(self._history, self._v.tasks[i])

    def _at(self, i: int) -> int:
        return self._v.tasks[i].at

    def _story(self, core: Sequence[int], edges: Sequence[Edge], sentence: str) -> Explanation:
        tasks = [self._v.tasks[i] for i in dict.fromkeys(core)]
        if self._last.at not in {task.at for task in tasks}:
            tasks.append(self._last)
        return Explanation(tuple(tasks), tuple(dict.fromkeys(edges)), sentence)

    # One value too few or too many

    def phantom(self, violation: unique_values.Violation) -> Explanation:
        """A value that was read before anybody had written it."""
        first, needs = violation.tasks[0], violation.tasks[-1]
        task = self._v.tasks[needs]
        wanted = task.value[0] if task.f == "cas" else task.result
        whole = self._say(first).whole
        if first != needs:
            whole += f", which needs {self._say(needs).what}"
        if task.f == "cas":
            whole += f", though {wording.value(wanted)} had not been written"
        writer = self._writer(self._v.old[needs])
        if writer is None:
            source, why = failed(self._history, self._last.at, wanted)
            whole += f", {why}" if why else self._never(wanted, task.f == "cas")
            return replace(self._story(violation.tasks, (), whole), failed=source)
        called = self._history.ops[self._at(writer)].time
        returned = self._history.ops[self._history.partner[self._last.at]].time
        early = show(called - returned) + " " if self._history.timed else ""
        sentence = f"{whole}, {early}before {self._say(writer).what} was called"
        edges = (
            self._real_time(first, writer),
            Edge(self._at(writer), self._at(needs), "wr", wording.value(wanted)),
        )
        return self._story((writer, *violation.tasks), edges, sentence)

    def _writer(self, value: int) -> int | None:
        return next((i for i, new in enumerate(self._v.new) if new == value), None)

    def _never(self, wanted: Any, is_said: bool) -> str:
        """That nobody wrote a value, or only the operation itself, which failed."""
        at = self._last.at
        asked, ended = (self._history.ops[i] for i in (at, self._history.partner[at]))
        if ended.type == FAIL and asked.f == "cas" and same(freeze(asked.value[1]), wanted):
            return ", which nobody else asked for"
        like = lookalike(self._history, self._last.at, wanted)
        if is_said:
            return like
        return f", which nobody had written{like}"

    def clash(self, violation: unique_values.Violation) -> Explanation:
        """Compare-and-sets that exclude each other, or a refusal that contradicts itself."""
        phrases = [self._say(i) for i in violation.tasks]
        if violation.kind == unique_values.IMPOSSIBLE:
            sentence = f"{phrases[0].whole}, though that is the value it compared with"
        elif violation.kind == unique_values.DOUBLE_CAS:
            sentence = (
                f"{phrases[-2].whole} and {phrases[-1].whole}: both took effect, though the value "
                "they compared with was there only once"
            )
        else:
            each = ", ".join(map(str, phrases))
            sentence = f"no write leads to {each}: each follows only from another of them"
        if violation.proof:
            seen = ", ".join(self._say(i).whole for i in violation.proof)
            sentence += f"; what had no answer is known from {seen}"
        core = (*violation.proof, *violation.tasks)
        return self._story(core, self._reads_from(core), sentence)

    # Order

    def between(self, violation: unique_values.Violation) -> Explanation:
        """Two blocks, each before the other in real time."""
        assert violation.first is not None and violation.second is not None
        core = (*violation.proof, *violation.tasks)
        edges = self._reads_from(core)
        for (a, b), (c, back) in (
            (violation.first, violation.second),
            (violation.second, violation.first),
        ):
            edges += self._forced(a, b) + self._overwritten(a, c, back)
        return self._story(core, edges, self._words((violation.first, violation.second)))

    def _forced(self, a: int, b: int) -> list[Edge]:
        """What a pair in real time forces: one value before another. For the operation that cannot
        be placed the pair itself says more, since what it saw is what went wrong."""
        before, after = self._own_writer(a), self._own_writer(b)
        edges = []
        if before is not None and after is not None and not self._is_last_seer(b):
            edges.append(self._version(before, after, (a, b)))
        if a >= 0 and ((before, after) != (a, b) or self._is_last_seer(b)):
            edges.append(self._real_time(a, b))
        return edges

    def _overwritten(self, a: int, c: int, back: int) -> list[Edge]:
        """`back` is of a's block, all of which comes before the other block, and so before c's
        value."""
        after = self._own_writer(c)
        if after is None or back < 0:
            return []
        if self._is_last_seer(back):
            label = "saw an older value than this"
            return [Edge(self._at(back), self._at(after), "rw", label)]
        before, chained = self._own_writer(a), self._own_writer(back)
        if chained is None or chained == before:
            return []
        label = "a chain of compare-and-sets leaves no room between"
        return [Edge(self._at(chained), self._at(after), "rw", label)]

    def _is_last_seer(self, i: int) -> bool:
        """Whether this is the operation that cannot be placed, and it saw a value."""
        return self._at(i) == self._last.at and self._v.kind[i] != WRITE

    def inside(self, violation: unique_values.Violation) -> Explanation:
        """An operation that returned before one was called that a chain of compare-and-sets puts
        before it."""
        assert violation.first is not None
        later, earlier = violation.first
        core = (*violation.proof, *violation.tasks)
        edges = [*self._reads_from(core), self._real_time(later, earlier)]
        if self._v.kind[earlier] == READ:  # else the chain itself closes the cycle
            for i in violation.tasks:
                if self._v.kind[i] == CAS and self._v.old[i] == self._v.old[earlier]:
                    label = "saw an older value than this"
                    edges.append(Edge(self._at(earlier), self._at(i), "rw", label))
        return self._story(core, edges, self._words((violation.first,)))

    def kept(self, violation: unique_values.Violation) -> Explanation:
        """A refusal of the value that was there all the time."""
        assert violation.first is not None
        early, refused = violation.first
        edges = self._reads_from(violation.tasks)
        phrase, value = self._say(refused), wording.value(self._v.tasks[refused].value[0])
        sentence = f"{phrase.whole}, though the value was {value} all that time"
        if early >= 0:
            edges.append(self._real_time(early, refused))
            sentence += f": {self._say(early)} had been answered"
            sentence += " before it was called"
        if violation.second is not None:
            late = self._say(violation.second[1])
            edges.append(self._real_time(refused, violation.second[1]))
            sentence += f", and {late} was called after it had returned"
        else:
            sentence += ", and nothing else can have been written before it returned"
        return self._story((*violation.proof, *violation.tasks), edges, sentence)

    def _reads_from(self, core: Sequence[int]) -> list[Edge]:
        """What of the core saw, or compared with, a value that another of the core wrote."""
        v = self._v
        writer = {v.new[i]: i for i in core if v.new[i] >= 0}
        edges = []
        for i in core:
            source = writer.get(v.old[i])
            if source is None or source == i or v.kind[i] == REFUSED:
                continue
            task = v.tasks[i]
            if v.kind[i] == CAS:
                edges.append(Edge(self._at(source), task.at, "ww", CHAINED))
            else:
                edges.append(Edge(self._at(source), task.at, "wr", wording.value(task.result)))
        return edges

    def _real_time(self, a: int, b: int) -> Edge:
        return real_time(self._at(a), self._at(b))

    def _version(self, before: int, after: int, pair: tuple[int, int]) -> Edge:
        """One value before another, with the pair in real time that forces it."""
        a, b = (self._with_value(i) if i >= 0 else "the start" for i in pair)
        label = (
            "was written before"
            if (before, after) == pair
            else f"{a} returned before {b} was called"
        )
        return Edge(self._at(before), self._at(after), "ww", label)

    def _with_value(self, i: int) -> str:
        """An operation; of a read also what it returned, which ties it to a write."""
        what = self._say(i).what
        if self._v.kind[i] != READ:
            return what
        return f"{what} → {wording.value(self._v.tasks[i].result)}"

    def _own_writer(self, i: int) -> int | None:
        """The writer of the value that a task belongs to."""
        if i < 0 or self._v.new[i] >= 0:
            return i if i >= 0 else None
        return self._writer(self._v.old[i])

    def _words(self, pairs: Sequence[tuple[int, int]]) -> str:
        """The failing operation and what had been answered before it was called; else the facts."""
        for a, b in pairs:
            if a >= 0 and self._at(b) == self._last.at:
                late, early = self._say(b), self._say(a)
                gap = wording.gap(late.returned, early.returned)
                return f"{late.whole}, {gap} {wording.had(early)}"
        facts = [
            f"{self._say(a)} had been answered before {self._say(b)} was called"
            for a, b in pairs
            if a >= 0
        ]
        return f"{say(self._history, self._last).whole} cannot be placed: {', and '.join(facts)}"
