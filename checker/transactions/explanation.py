"""Puts a wrong read or a cycle of transactions into a sentence, with the edges that are drawn.

Anomalies have Adya's names (1999), by the steps of the cycle: those of Kingsbury and Alvaro, Elle,
VLDB 2020.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import numpy as np
from msgspec.structs import replace

from weaklink.checker.calls import name_of, when_over
from weaklink.checker.transactions.level import REPEATABLE, SERIALIZABLE, Level
from weaklink.checker.transactions.observed import BREAKS, Flaw
from weaklink.checker.transactions.parts import Parts
from weaklink.checker.transactions.proof import Proof, Step
from weaklink.checker.violation import Rule, Violation, edge
from weaklink.harness import wording
from weaklink.harness.clock import show
from weaklink.harness.history import Call, History
from weaklink.harness.op import FAIL, TYPES

MOST_TOLD = 6  # steps of a cycle that are put into words and drawn
MOST_SHOWN = 6  # elements of a list, the newest

KINDS = {"time": "rt", "session": "process"}  # as pictures call them
ORDERS = {"-realtime": " by real time", "-process": " by process order"}  # ends of names
RULES = {  # by the name of the anomaly, or by what a cycle means where that says more
    "phantom": Rule("a value from nowhere", "a transaction read a value that nobody wrote"),
    "duplicate-elements": Rule("one append took effect twice", "one append took effect twice"),
    "future-read": Rule(
        "a read from the future", "a transaction read its own write before it made it"
    ),
    "partial-append": Rule(
        "an append without one before it in its transaction",
        "a transaction saw only part of another's appends",
    ),
    "incompatible-order": Rule(
        "two orders of one key", "two transactions saw the appends to a key in different orders"
    ),
    "internal": Rule("a transaction contradicts itself", "a transaction did not see its own write"),
    "unrepeatable": Rule(
        "two reads of one key differ", "a transaction read one key twice and got different values"
    ),
    "lost-update": Rule(
        "one of two writes did not see the other",
        "lost update: two transactions changed a key, and one did not see the other",
    ),
    "G0": Rule("dirty write", "the writes of transactions took effect in contradictory orders"),
    "G1a": Rule("aborted read", "a transaction read what an aborted one had written"),
    "G1b": Rule("intermediate read", "a transaction read an intermediate value of another"),
    "G1c": Rule(
        "circular information flow", "transactions read each other's writes in an impossible order"
    ),
    "G-single": Rule("read skew", "a transaction missed a write that it should have seen"),
    "G-nonadjacent": Rule(
        "snapshots that do not fit", "transactions saw snapshots that contradict each other"
    ),
    "G2-item": Rule("write skew", "write skew: transactions each missed what another wrote"),
    "long fork": Rule("long fork", "long fork: two transactions saw two writes in opposite orders"),
    "stale read": Rule(
        "stale read", "stale read: a transaction missed a write committed before it began"
    ),
    "a process does not see what it did": Rule(
        "a process does not see what it did", "a client did not see its own earlier write"
    ),
    "a lost write": Rule("a lost write", "a committed write was lost"),
}
WRITTEN = {
    "phantom": "which nobody wrote",
    "future-read": "before it wrote that itself",
    "partial-append": "which {other} wrote, and without the {before} that it wrote before that",
    "G1a": "which {other} wrote, and that failed for certain",
    "G1b": "which {other} wrote, and not what it wrote after that",
}
FLAWS = WRITTEN | {
    "duplicate-elements": "with {element} more than once, which was appended once",
    "incompatible-order": "and {other} as {before}: neither is the beginning of the other",
    "internal": "though it had written {before} before",
    "unrepeatable": "and as {before} in another read",
}


class Explanation:
    """Puts one thing that is wrong into words; transactions are T1, T2 and so on as they are
    mentioned."""

    def __init__(self, history: History, parts: Parts) -> None:
        self._history, self._parts = history, parts
        self._named: dict[int, str] = {}

    def flaw(self, flaw: Flaw) -> Violation:
        """A read that is wrong by itself."""
        parts, read, other = self._parts, flaw.read, flaw.other
        reader, key = int(parts.txn[read]), int(parts.key[read])
        writer = int(parts.txn[other]) if other >= 0 else reader
        value = _value(self._parts.told(read), *([flaw.at] if flaw.at >= 0 else []))
        before = _value(self._parts.told(other)) if other >= 0 else ""
        last = self._last(read, is_sound=flaw.name == "G1b")
        element = _value(self._parts.told(read)[flaw.at] if flaw.at >= 0 else last)
        text = f"{self._name(reader)} read {self._key(key)} as {value}, "
        if parts.over_lists and flaw.name in WRITTEN:
            text += f"with {element}, "
        named = self._name(writer) if writer != reader else ""
        text += FLAWS[flaw.name].format(other=named, before=before, element=element)
        edges = []
        if writer != reader and flaw.name in WRITTEN:
            edges = [(Step(writer, reader, "wr"), f"{self._key(key)}: {element}")]
        return self._violation(flaw.name, Level(BREAKS[flaw.name]), text, edges, [reader])

    def cycle(self, proof: Proof, level: Level) -> Violation:
        """Transactions each of which comes before the next, and the last before the first."""
        cycle = proof.plainest()
        first = min(range(len(cycle)), key=lambda i: self._parts.call[cycle[i][0].source])
        cycle = [*cycle[first:], *cycle[:first]]  # who was called first comes first
        steps = [step for step, _ in cycle]
        for step in steps[:MOST_TOLD]:
            self._name(step.source)
        clauses = [self._clause(step) for step in steps[:MOST_TOLD]]
        if len(steps) > MOST_TOLD:
            clauses.append(f"and so on over {len(steps)} transactions back to T1")
        edges = [(step, self._label(step)) for step in steps[:MOST_TOLD]]
        called, meaning = self._cycle_name(steps)
        told = steps[:MOST_TOLD]
        suspects = [step.source for step in told if step.kind == "rw"] or [s.source for s in told]
        violation = self._violation(called, level, "; ".join(clauses), edges, suspects, meaning)
        notes = [
            self._reason(step, because)
            for step, because in cycle[:MOST_TOLD]
            if because and step.kind == "rw"
        ]
        return replace(violation, notes=notes)

    def _cycle_name(self, steps: Sequence[Step]) -> tuple[str, str]:
        """What a cycle is called; and what it means, where its name does not say it well."""
        kinds = [step.kind for step in steps]
        suffix = "-realtime" if "time" in kinds else "-process" if "session" in kinds else ""
        reads = [step for step in steps if step.kind == "rw"]
        if len(steps) == 2 and not suffix and reads and "wr" not in kinds:
            keys = [step.key for step in reads]
            if all(keys[0] == key and self._wrote(reads[0].source, key) for key in keys):
                return "lost-update", ""
        if len(reads) > 1:
            if ("rw", "rw") in pairwise([*kinds, kinds[0]]):
                return "G2-item" + suffix, ""
            is_fork = len(kinds) == 4 and kinds.count("wr") == 2
            return "G-nonadjacent" + suffix, "long fork" if is_fork else ""
        if reads:
            meaning = {"-realtime": "stale read", "-process": "a process does not see what it did"}
            return "G-single" + suffix, meaning.get(suffix, "") if len(steps) == 2 else ""
        if "wr" in kinds:
            return "G1c" + suffix, ""
        is_lost = any(step.kind == "ww" and self._shown(step)[1] < 0 for step in steps)
        return "G0" + suffix, "a lost write" if is_lost else ""

    def _reason(self, step: Step, because: Sequence[Step]) -> str:
        """Why a value was overwritten by the target of a step, and not the other way round."""
        known = len(self._named)
        writer, target = self._name(step.writer), self._name(step.target)
        text = f"{writer} wrote {self._key(step.key)} before {target}: "
        text += "; ".join(map(self._clause, because))
        return text + self._who(known)

    def _who(self, known: int = 0) -> str:
        """Which transactions the names stand for, but for the first ones, which are known."""
        who = []
        for txn, named in list(self._named.items())[known:]:
            op = self._history.ops[int(self._parts.at[txn])]
            when = f" at {show(op.time)}" if self._history.timed else ""
            who.append(f"{named} is process {op.process}{when}")
        return f" ({', '.join(who)})" if who else ""

    def _violation(
        self,
        called: str,
        level: Level,
        text: str,
        steps: Sequence[tuple[Step, str]],
        suspects: Sequence[int],
        meaning: str = "",
    ) -> Violation:
        """The transactions that were mentioned, and why each comes before which. Of the `suspects`
        the last is marked: others may only have seen what happened."""
        edges = [
            edge(self._call(s.source), self._call(s.target), KINDS.get(s.kind, s.kind), label)
            for s, label in steps
        ]
        broken = level if level.isolation != REPEATABLE else Level(SERIALIZABLE, level.order)
        order = next((end for end in ORDERS if called.endswith(end)), "")
        rule = RULES[meaning or called.removesuffix(order)]
        title = meaning or rule.name + ORDERS.get(order, "")
        words = f"{called} ({title}), so not {broken.name}: {text}{self._who()}"
        ids = {*self._named, *(txn for step, _ in steps for txn in (step.source, step.target))}
        marked = max(map(self._call, suspects), key=when_over)
        others = [call for call in sorted(map(self._call, ids), key=when_over) if call != marked]
        return Violation(rule, words, marked, others, edges, kind=called)

    def _clause(self, step: Step) -> str:
        a, b, key = self._name(step.source), self._name(step.target), self._key(step.key)
        over_lists = self._parts.over_lists
        if step.kind == "wr":
            value, element = self._read(step.target, step.key, step.source)
            which = f"with {a}'s {element}" if over_lists else f"which {a} wrote"
            return f"{b} read {key} as {value}, {which}"
        if step.kind == "rw":
            value, _ = self._read(step.source, step.key, step.writer)
            if not over_lists:
                return f"{a} read {key} as {value} before {b} overwrote it"
            return (
                f"{a} read {key} as {value}, without {b}'s {self._wrote(step.target, step.key)[0]}"
            )
        if step.kind == "time":
            return f"{a} had returned {self._gap(step)}before {b} was called"
        if step.kind == "session":
            return f"{a} was done before {b} by the same process"
        if step.rule == "order":
            _, element = self._read(step.reader, step.key, step.target)
            reader = self._name(step.reader)
            return (
                f"{a} wrote {key} before {b}, as {reader} came after {a} and read {b}'s {element}"
            )
        if step.rule == "apart":
            return f"{a} and {b} both wrote {key}, and {a} began before {b} was done"
        if step.rule in ("guess", "refuted"):
            text = f"{a} wrote {self._shared(step)} before {b}"
            inner = step.refuted.plainest() if step.refuted else []
            reasons = [self._clause(other) for other, _ in inner if other.rule != "guess"]
            return f"{text}, as {' and '.join(reasons)}" if reasons else text
        return self._in_list(step)

    def _in_list(self, step: Step) -> str:
        """One appended before another, as a list shows."""
        read, then = self._shown(step)
        line = self._others(read)
        wrote = {name_of(element) for element in self._wrote(step.source, step.key)}
        first = next(i for i, element in enumerate(line) if name_of(element) in wrote)
        text = f"{self._name(step.source)} appended {_value(line[first])} to {self._key(step.key)} "
        text += f"before {self._name(step.target)}"
        reader = self._name(int(self._parts.txn[read]))
        if then < 0:
            late = _value(self._wrote(step.target, step.key)[-1])
            seen = _value(line[first])
            return f"{text} appended {late}, as {reader} read {seen} and nobody read {late}"
        return f"{text} did {_value(line[then])}, as {reader} read {_value(line, first, then)}"

    def _shown(self, step: Step) -> tuple[int, int]:
        """The first read that shows two writers in this order, and where it has the second one; -1
        where no read has it."""
        parts, key = self._parts, step.key
        a, b = (set(map(name_of, self._wrote(txn, key))) for txn in (step.source, step.target))
        reads = np.flatnonzero((parts.key == key) & ~parts.is_write)
        reads = reads[np.argsort(parts.ret[parts.txn[reads]], kind="stable")]
        with_first = -1
        for read in reads.tolist():
            line = [name_of(element) for element in self._others(read)]
            first = next((i for i, element in enumerate(line) if element in a), -1)
            if first >= 0:
                with_first = read
                for i in range(first, len(line)):
                    if line[i] in b:
                        return read, i
        return with_first, -1

    def _label(self, step: Step) -> str:
        """Why one comes before the other, beside an arrow."""
        if step.kind == "time":
            return self._gap(step).strip()
        if step.kind == "session":
            return ""
        if step.kind == "ww":
            return f"both wrote {self._shared(step)}"
        key = self._key(step.key)
        if step.kind == "wr":
            return f"{key}: {self._read(step.target, step.key, step.source)[1]}"
        return f"{key} was still {self._read(step.source, step.key, step.writer)[0]}"

    def _gap(self, step: Step) -> str:
        """How long after a transaction another one was called."""
        if not self._history.timed:
            return ""
        ops, parts = self._history.ops, self._parts
        gap = ops[int(parts.at[step.target])].time - ops[int(parts.done[step.source])].time
        return f"{show(gap)} "

    # what was done to a key

    def _read(self, reader: int, key: int, writer: int) -> tuple[str, str]:
        """What a transaction read of a key from this writer: the value, and what that wrote."""
        first = self._parts.first[key] if self._parts.first else None
        wrote = set(map(name_of, self._wrote(writer, key) if writer >= 0 else [first]))
        for read in self._parts.of(reader):
            if self._parts.key[read] == key and not self._parts.is_write[read]:
                element = self._last(read, is_sound=True)
                if name_of(element) in wrote:
                    return _value(self._parts.told(read)), _value(element)
        raise AssertionError("no such read")

    def _last(self, read: int, *, is_sound: bool) -> Any:
        """The last thing that others had done to a key when it was read; None: nothing. If it
        `is_sound`, another transaction committed it."""
        parts = self._parts
        if not parts.over_lists:
            return parts.told(read)
        if not is_sound:
            return (self._others(read) or [None])[-1]
        counts = (parts.outcome[parts.txn] != TYPES.index(FAIL)) & (parts.txn != parts.txn[read])
        writes = np.flatnonzero(counts & parts.is_write & (parts.key == parts.key[read]))
        done = {name_of(parts.told(i)) for i in writes.tolist()}
        return next((one for one in reversed(self._others(read)) if name_of(one) in done), None)

    def _others(self, read: int) -> Sequence[Any]:
        """A list without what its reader had appended itself."""
        parts, value = self._parts, self._parts.told(read) or ()
        before = range(parts.of(int(parts.txn[read])).start, read)
        own = [
            name_of(parts.told(i))
            for i in before
            if parts.is_write[i] and parts.key[i] == parts.key[read]
        ]
        return [element for element in value if name_of(element) not in own] if own else value

    def _wrote(self, txn: int, key: int) -> list[Any]:
        parts = self._parts
        return [
            self._parts.told(i) for i in parts.of(txn) if parts.is_write[i] and parts.key[i] == key
        ]

    def _shared(self, step: Step) -> str:
        """A key that both transactions wrote."""
        parts = self._parts
        both = [
            {int(parts.key[i]) for i in parts.of(txn) if parts.is_write[i]}
            for txn in (step.source, step.target)
        ]
        return self._key(min(both[0] & both[1]))

    def _key(self, key: int) -> str:
        return wording.value(self._parts.names[key])

    def _name(self, txn: int) -> str:
        return self._named.setdefault(txn, f"T{len(self._named) + 1}")

    def _call(self, txn: int) -> Call:
        ops, done = self._history.ops, int(self._parts.done[txn])
        return Call(ops[int(self._parts.at[txn])], ops[done] if done >= 0 else None)


def _value(value: Any, *places: int) -> str:
    """A value in words; of a long list only the stretch with these places, or else the end.

    >>> _value(None), _value([1, 2]), _value(list(range(9)))
    ('null', '[1, 2]', '[.. 3, 4, 5, 6, 7, 8]')
    >>> _value(list(range(20)), 2, 4), _value(list(range(20)), 2, 17)
    ('[.. 2, 3, 4 ..]', '[.. 2 .. 17 ..]')
    """
    if not isinstance(value, (list, tuple)):
        return "null" if value is None else wording.value(value)
    if len(value) <= MOST_SHOWN:
        return f"[{', '.join(map(wording.value, value))}]"
    first, last = (
        (min(places), max(places)) if places else (len(value) - MOST_SHOWN, len(value) - 1)
    )
    if last - first >= MOST_SHOWN:
        shown = f"{wording.value(value[first])} .. {wording.value(value[last])}"
    else:
        shown = ", ".join(map(wording.value, value[first : last + 1]))
    return f"[{'.. ' if first else ''}{shown}{' ..' if last < len(value) - 1 else ''}]"
