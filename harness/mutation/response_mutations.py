"""The lies that are told to clients."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.durations import Nanos
from weaklink.harness.history.formatting import bare, request
from weaklink.harness.history.op import FAIL, INFO, OK, Op, info, ok
from weaklink.harness.mutation import op_semantics
from weaklink.harness.mutation.client import Lie, Talk
from weaklink.harness.mutation.op_semantics import APPEND, ONCE
from weaklink.harness.plan.schema import Plan

Changes = Mapping[Any, tuple[str, Any, Any]]  # by key: what was done, with what, and what was there
ANYONE = ""  # in place of a node: what a client wrote itself, every node is to know
RECENT = 20  # transactions that are remembered


class Hidden(Lie):
    """A lie about what is written, of which nobody ever hears where it is overwritten before
    anybody looks: then it is told once more."""

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        super().__init__(plan, reads)
        self._unseen: frozenset[Any] = frozenset()  # keys that nobody has looked at since
        self._newer: set[Any] = set()  # what was written there since, or may have been
        self._has_lists = False  # to which a write adds

    def tell(self, op: Op, what: str) -> None:
        """The lie was told about this operation."""
        self.effect, self._unseen, self._newer = what, self.written(op), set()

    def written(self, op: Op) -> frozenset[Any]:
        """The registers that an operation gives another value, and does nothing else."""
        return frozenset() if self._has_lists else op_semantics.written(op)

    def seen(self, op: Op) -> Talk:
        """Ask the system, and look whether the answer may show the lie, or nothing ever will."""
        before = self._unseen
        if self._unseen & self.written(op):
            self._newer |= op_semantics.values(op)
        done = yield op
        if op.f == "read" and isinstance(done.value, (list, tuple)):
            self._has_lists, self._unseen = True, frozenset()
        keys = self._unseen & before & op_semantics.touched(op)
        if keys and done.type != INFO:
            is_over = done.type == OK and not self._newer.isdisjoint(op_semantics.values(done))
            self._unseen -= keys if is_over else self._unseen
            self.effect = "" if is_over and not self._unseen else self.effect
        return done


class Dropped(Hidden):
    """A write is acknowledged, and the system never hears of it."""

    words = "a write is acknowledged and dropped"
    lacks = "no client writes anything"

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        super().__init__(plan, reads)
        self._last: dict[Any, tuple[Op, Op]] = {}  # of each kind, and key, with its answer
        self._heard: dict[Any, Op] = {}  # the last answer of each process

    def talk(self, op: Op, now: Nanos) -> Talk:
        """Acknowledge the first write after the moment; what a transaction reads is asked."""
        if self.effect or now < self.moment or not self._may_be(op):
            done = yield from self.seen(op)
            if done.type == OK:
                self._last[op.f] = self._last[op.f, op.key] = op, done
                self._heard[op.process] = done
            return done
        if asked := op_semantics.without_changes(op):
            done = yield replace(op, value=asked)
            if done.type != OK:
                return replace(done, value=op.value)
            done = replace(done, value=op_semantics.as_if_done(op, done.value))
        else:
            done = self._made_up(op)
        self.tell(op, f"{request(op)} was acknowledged, and never sent")
        return done

    def _may_be(self, op: Op) -> bool:
        """Whether it is a write, and known how such are answered."""
        return op_semantics.writes(op, self.reads) and (op.f in self._last or op.f == "txn")

    def _made_up(self, op: Op) -> Op:
        """What the system would have answered, as far as anybody can know."""
        value = op.value
        if op.f != "txn":
            other, answer = self._last.get((op.f, op.key)) or self._last[op.f]
            value = op_semantics.answer_like(op, other, answer.value)
        if op.process not in self._heard:
            return ok(op, value)
        heard = self._heard[op.process]
        tops = [done.position for done in self._heard.values() if type(done.position) is int]
        position = max(tops) + 1 if tops else UNSET
        return ok(op, value, node=heard.node, session=heard.session, position=position)


class Old(Lie):
    """A client reads what it had seen before, though it had seen that changed."""

    words = "an old value is read"
    lacks = "no client reads a value again that has changed"

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        super().__init__(plan, reads)
        # By process and question: the last answers that differ, each with the node that gave it.
        self._known: dict[Any, list[tuple[Any, Any]]] = {}

    def talk(self, op: Op, now: Nanos) -> Talk:
        """Give an old answer to the first question after the moment for which there is one."""
        done = yield op
        if done.type != OK:
            return done
        asked = op_semantics.question(op, self.reads)
        if asked is not None and now >= self.moment and not self.effect:
            for value in self._outdated((op.process, done.session, asked), done.node):
                self.effect = f"{request(op)} was answered with {bare(value)}, which was old"
                return replace(done, value=value)
        for question, value in op_semantics.learnt(op, done, self.reads):
            known = self._known.get((op.process, done.session, question), [])
            node = done.node if asked is not None else ANYONE
            if node == ANYONE and (not known or isinstance(known[-1][1], (list, tuple))):
                continue  # nobody knows yet how reads are answered, or it is not by what is written
            if (node, value) not in known[-1:]:
                self._known[op.process, done.session, question] = [*known[-3:], (node, value)]
        return done

    def _outdated(self, question: Any, node: Any) -> Iterator[Any]:
        """Answers of which this node, or a write, has told since that they hold no more."""
        known = self._known.get(question, [])
        for place, (who, value) in enumerate(known):
            later = [new for other, new in known[place + 1 :] if other in (node, ANYONE)]
            if who in (node, ANYONE) and later and value not in later:
                yield value


class Twice(Hidden):
    """The system does what it was asked a second time: at once, or where that changes nothing,
    once somebody else has written there."""

    words = "a request is done twice"
    lacks = "no client writes what could come twice"

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        super().__init__(plan, reads)
        self._first: Op | None = None  # a write that may come again
        self._is_due = False  # since another was acknowledged there

    def talk(self, op: Op, now: Nanos) -> Talk:
        """Do something twice, and answer once."""
        if self._is_due and self._first is not None and not self.effect:
            again, self._first, self._is_due = self._first, None, False
            self.effect = f"{request(again)} was done again, later"
            copy = yield replace(again, process=op.process, index=op.index)
            if copy.type == INFO:
                return info(op, copy.error)
            self.tell(again, self.effect if copy.type == OK else "")
        first = self._first
        done = yield from self.seen(op)
        if self.effect or now < self.moment or done.type != OK or op.f in ONCE:
            return done
        if not op_semantics.writes(op, self.reads):
            return done
        if written := self.written(op):
            if self._first is None:
                self._first = op
            elif first is self._first and written & self.written(first):
                self._is_due = True
        else:
            copy = yield op
            if copy.type != FAIL:
                self.tell(op, f"{request(op)} was done twice")
            return copy if copy.type == INFO else done
        return done


class Half(Lie):
    """A client reads several keys at once, and sees one as it was before the transaction that
    changed it last, together with others."""

    words = "half of a transaction is shown"
    lacks = "no client reads together what a transaction changes together"

    def __init__(self, plan: Plan, reads: Collection[str] = ()) -> None:
        super().__init__(plan, reads)
        self._done: list[Changes] = []  # by transactions that changed several keys, newest last
        self._latest: dict[Any, Any] = {}  # values of keys, as last heard of

    @classmethod
    def fits(cls, fs: Collection[str], acts: Collection[type]) -> bool:
        """Only where there are transactions."""
        return "txn" in fs or "transfer" in fs

    def talk(self, op: Op, now: Nanos) -> Talk:
        """Take the newest such transaction back for one key of the first read that shows it."""
        known = self._done
        done = yield op
        if done.type != OK:
            return done
        if changes := op_semantics.changed(op):
            whole = {key: (*change, self._latest.get(key)) for key, change in changes.items()}
            self._done = [*known[-RECENT:], whole] if len(whole) > 1 else known
        elif now >= self.moment and not self.effect:
            for change in reversed(known):
                if (value := _halved(op, done.value, change)) is not None:
                    self.effect = f"{request(op)} was shown half of what was done to {list(change)}"
                    return replace(done, value=value)
        self._latest |= {key: value for _, key, value in op_semantics.parts(done)}
        return done


def _halved(op: Op, seen: Any, changes: Changes) -> Any:
    """What was read, without one of the changes that a transaction made together; None where it
    does not show two of them."""
    if op.f == "read" and isinstance(seen, dict):
        balances = {str(account): account for account in seen}
        there = [balances[str(key)] for key in changes if str(key) in balances]
        if len(there) < 2:
            return None
        amount = next(new for f, new, _ in changes.values())
        return {**seen, there[0]: seen[there[0]] - amount}
    if op.f != "txn":
        return None
    shown = {key: value for _, key, value in seen if key in changes and _shows(value, changes[key])}
    if len(shown) < 2:
        return None
    for key, value in shown.items():
        f, new, before = changes[key]
        if f != APPEND or value[-1] == new:
            old = list(value[:-1]) if f == APPEND else before
            return [[f, k, old if k == key else v] for f, k, v in seen]
    return None


def _shows(value: Any, change: tuple[str, Any, Any]) -> bool:
    f, new, _ = change
    return new in (value or ()) if f == APPEND else value == new
