"""Puts a wrong read or a cycle of transactions into a sentence, with the edges that are drawn.

Anomalies have Adya's names (1999), by the steps of the cycle: those of Kingsbury and Alvaro, Elle,
VLDB 2020.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from math import inf
from typing import Any

import numpy as np
from msgspec.structs import replace

from weaklink.checker.base.op_queries import name_of, when_over
from weaklink.checker.base.violation import Rule, Violation, edge
from weaklink.checker.transactions.cycle_proof import Proof, Step
from weaklink.checker.transactions.isolation_levels import REPEATABLE, SERIALIZABLE, Level
from weaklink.checker.transactions.micro_ops import Parts
from weaklink.checker.transactions.reads_from import BREAKS, Flaw
from weaklink.harness.base.durations import show
from weaklink.harness.contracts.findings import Code
from weaklink.harness.history import formatting

MOST_TOLD = 6  # steps of a cycle that are put into words and drawn
MOST_SHOWN = 6  # elements of a list, the newest

KINDS = {"time": "rt", "session": "process"}  # as pictures call them
ORDERS = {"-realtime": " by real time", "-process": " by process order"}  # ends of names


def _rule(name: str, headline: str) -> Rule:
    return Rule(Code.TRANSACTION_ANOMALY, name, headline)


RULES = {  # by the name of the anomaly, or by what a cycle means where that says more
    "phantom": _rule("a value from nowhere", "a transaction read a value that nobody wrote"),
    "duplicate-elements": _rule("one append took effect twice", "one append took effect twice"),
    "future-read": _rule(
        "a read from the future", "a transaction read its own write before it made it"
    ),
    "partial-append": _rule(
        "an append without one before it in its transaction",
        "a transaction saw only part of another's appends",
    ),
    "incompatible-order": _rule(
        "two orders of one key", "two transactions saw the appends to a key in different orders"
    ),
    "internal": _rule(
        "a transaction contradicts itself", "a transaction did not see its own write"
    ),
    "unrepeatable": _rule(
        "two reads of one key differ", "a transaction read one key twice and got different values"
    ),
    "lost-update": _rule(
        "one of two writes did not see the other",
        "lost update: two transactions changed a key, and one did not see the other",
    ),
    "G0": _rule("dirty write", "the writes of transactions took effect in contradictory orders"),
    "G1a": _rule("aborted read", "a transaction read what an aborted one had written"),
    "G1b": _rule("intermediate read", "a transaction read an intermediate value of another"),
    "G1c": _rule(
        "circular information flow", "transactions read each other's writes in an impossible order"
    ),
    "G-single": _rule("read skew", "a transaction missed a write that it should have seen"),
    "G-nonadjacent": _rule(
        "snapshots that do not fit", "transactions saw snapshots that contradict each other"
    ),
    "G2-item": _rule("write skew", "write skew: transactions each missed what another wrote"),
    "long-fork": _rule(
        "long fork", "long fork: two transactions saw two writes in opposite orders"
    ),
    "stale-read": _rule(
        "stale read", "stale read: a transaction missed a write committed before it began"
    ),
    "own-write-missed": _rule(
        "a process does not see what it did", "a client did not see its own earlier write"
    ),
    "lost-write": _rule("a lost write", "a committed write was lost"),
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

    def __init__(self, parts: Parts) -> None:
        self._parts, self._call = parts, parts.operation
        self._named: dict[int, str] = {}

    def flaw(self, flaw: Flaw) -> Violation:
        """A read that is wrong by itself."""
        parts, read, other = self._parts, flaw.read, flaw.other
        reader, key = int(parts.txn[read]), int(parts.key[read])
        writer = int(parts.txn[other]) if other >= 0 else reader
        at = parts.judged(read)[flaw.at] if flaw.at >= 0 else -1
        value = _value(parts.told(read), *([at] if at >= 0 else []))
        before = _value(parts.told(other)) if other >= 0 else ""
        element = _value(parts.told(read)[at] if at >= 0 else self._last(read))
        text = f"{self._name(reader)} read {self._key(key)} as {value}, "
        if parts.over_lists and flaw.name in WRITTEN:
            text += f"with {element}, "
        text += FLAWS[flaw.name].format(other=self._name(writer), before=before, element=element)
        edges = []
        if writer != reader and flaw.name in WRITTEN:
            edges = [(Step(writer, reader, "wr"), f"{self._key(key)}: {element}")]
        return self._violation(flaw.name, Level(BREAKS[flaw.name]), text, edges, [reader])

    def cycle(self, proof: Proof, level: Level) -> Violation:
        """Transactions each of which comes before the next, and the last before the first."""
        cycle = proof.plainest()
        first = min(range(len(cycle)), key=lambda i: self._parts.call[cycle[i].source])
        steps = [*cycle[first:], *cycle[:first]]  # who was called first comes first
        told = steps[:MOST_TOLD]
        for step in told:
            self._name(step.source)
        clauses, labels = zip(*map(self._say, told), strict=True)
        text = "; ".join(clauses)
        if len(steps) > MOST_TOLD:
            text += f"; and so on over {len(steps)} transactions back to T1"
        called, meaning = self._cycle_name(steps)
        missed = [step for step in told if step.kind == "rw"]
        edges = list(zip(told, labels, strict=True))
        suspects = [step.source for step in missed or told]
        violation = self._violation(called, level, text, edges, suspects, meaning)
        return replace(violation, notes=[self._reason(step) for step in missed if step.because])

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
            return "G-nonadjacent" + suffix, "long-fork" if is_fork else ""
        if reads:
            meaning = {"-realtime": "stale-read", "-process": "own-write-missed"}
            return "G-single" + suffix, meaning.get(suffix, "") if len(steps) == 2 else ""
        if "wr" in kinds:
            return "G1c" + suffix, ""
        is_lost = any(step.kind == "ww" and self._shown(step)[2] < 0 for step in steps)
        return "G0" + suffix, "lost-write" if is_lost else ""

    def _reason(self, step: Step) -> str:
        """Why a value was overwritten by the target of a step, and not the other way round."""
        known = len(self._named)
        writer, target = self._name(step.writer), self._name(step.target)
        text = f"{writer} wrote {self._key(step.key)} before {target}: "
        text += "; ".join(self._say(other)[0] for other in step.because)
        return text + self._who(known)

    def _who(self, known: int = 0) -> str:
        """Which transactions the names stand for, but for the first ones, which are known."""
        who = []
        for txn, named in list(self._named.items())[known:]:
            op = self._call(txn).invoke
            when = f" at {show(op.time)}" if self._parts.history.timed else ""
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
        title = rule.name if meaning else rule.name + ORDERS.get(order, "")
        words = f"{called} ({title}), so not {broken.name}: {text}{self._who()}"
        marked = max(map(self._call, suspects), key=when_over)
        calls = sorted(map(self._call, self._named), key=when_over)
        others = [call for call in calls if call != marked]
        fields = {"anomaly": called, "pattern": meaning or None, "level": broken.name}
        return Violation(rule, words, marked, others, edges, kind=called, fields=fields)

    def _say(self, step: Step) -> tuple[str, str]:
        """Why one comes before the other: in a sentence, and beside an arrow."""
        a, b = self._name(step.source), self._name(step.target)
        if step.kind == "session":
            return f"{a} was done before {b} by the same process", ""
        if step.kind == "time":
            gap = self._call(step.target).invoke.time - self._call(step.source).end
            when = f"{show(gap)} " if self._parts.history.timed else ""
            return f"{a} had returned {when}before {b} was called", when.strip()
        if step.kind == "ww":
            return self._wrote_before(step, a, b), f"both wrote {self._shared(step)}"
        key, over_lists = self._key(step.key), self._parts.over_lists
        if step.kind == "wr":
            value, element = self._read(step.target, step.key, step.source)
            which = f"with {a}'s {element}" if over_lists else f"which {a} wrote"
            return f"{b} read {key} as {value}, {which}", f"{key}: {element}"
        value, _ = self._read(step.source, step.key, step.writer)
        missed = _value(self._wrote(step.target, step.key)[0])
        how = f", without {b}'s {missed}" if over_lists else f" before {b} overwrote it"
        return f"{a} read {key} as {value}{how}", f"{key} was still {value}"

    def _wrote_before(self, step: Step, a: str, b: str) -> str:
        """Why a wrote a key before b."""
        if step.rule in ("guess", "refuted"):
            text = f"{a} wrote {self._shared(step)} before {b}"
            inner = step.refuted.plainest() if step.refuted else []
            reasons = [self._say(other)[0] for other in inner if other.rule != "guess"]
            return f"{text}, as {' and '.join(reasons)}" if reasons else text
        key = self._key(step.key)
        if step.rule == "apart":
            return f"{a} and {b} both wrote {key}, and {a} began before {b} was done"
        if step.rule == "order":
            _, value = self._read(step.reader, step.key, step.target)
            reader = self._name(step.reader)
            return f"{a} wrote {key} before {b}, as {reader} came after {a} and read {b}'s {value}"
        read, first, then = self._shown(step)
        line, reader = self._others(read), self._name(int(self._parts.txn[read]))
        seen = _value(line[first])
        text = f"{a} appended {seen} to {key} before {b}"
        if then < 0:
            late = _value(self._wrote(step.target, step.key)[-1])
            return f"{text} appended {late}, as {reader} read {seen} and nobody read {late}"
        return f"{text} did {_value(line[then])}, as {reader} read {_value(line, first, then)}"

    def _shown(self, step: Step) -> tuple[int, int, int]:
        """The first read that shows two writers in this order, and where it has each. If no read
        has the second, the last read with the first, and -1 for the second."""
        parts, key = self._parts, step.key
        a, b = (set(map(name_of, self._wrote(txn, key))) for txn in (step.source, step.target))
        reads = np.flatnonzero((parts.key == key) & ~parts.is_write)
        shown = -1, -1, -1
        for read in reads[np.argsort(parts.ret[parts.txn[reads]], kind="stable")].tolist():
            line = [name_of(element) for element in self._others(read)]
            first = next((i for i, element in enumerate(line) if element in a), -1)
            if first >= 0:
                shown = read, first, next((i for i in range(first, len(line)) if line[i] in b), -1)
                if shown[2] >= 0:
                    break
        return shown

    # what was done to a key

    def _read(self, reader: int, key: int, writer: int) -> tuple[str, str]:
        """What a transaction read of a key from this writer: the value, and what that wrote."""
        parts = self._parts
        first = parts.first[key] if parts.first else None
        wrote = set(map(name_of, self._wrote(writer, key) if writer >= 0 else [first]))
        reads = [i for i in parts.of(reader) if parts.key[i] == key and not parts.is_write[i]]
        for read in reads:
            if name_of(element := self._last(read)) in wrote:
                return _value(parts.told(read)), _value(element)
        raise AssertionError("no such read")

    def _last(self, read: int) -> Any:
        """The value that was read of a register. Of a list the last of `_others`, or None."""
        parts = self._parts
        return [None, *self._others(read)][-1] if parts.over_lists else parts.told(read)

    def _others(self, read: int) -> Sequence[Any]:
        """What is judged of a list, without what its reader had appended itself."""
        parts = self._parts
        own = set(map(name_of, self._wrote(parts.txn[read], parts.key[read], read)))
        told = parts.told(read)
        return [told[at] for at in parts.judged(read) if name_of(told[at]) not in own]

    def _wrote(self, txn: int, key: int, before: float = inf) -> list[Any]:
        """The values that a transaction wrote to a key, `before` some part."""
        parts = self._parts
        writes = [i for i in parts.of(txn) if parts.is_write[i] and parts.key[i] == key]
        return [parts.told(i) for i in writes if i < before]

    def _shared(self, step: Step) -> str:
        """A key that both transactions wrote."""
        parts = self._parts
        keys = (int(parts.key[i]) for i in parts.of(step.source) if parts.is_write[i])
        return self._key(min(key for key in keys if self._wrote(step.target, key)))

    def _key(self, key: int) -> str:
        return formatting.value(self._parts.names[key])

    def _name(self, txn: int) -> str:
        return self._named.setdefault(txn, f"T{len(self._named) + 1}")


def _value(value: Any, *places: int) -> str:
    """A value in words; of a long list only the stretch with these places, or else the end.

    >>> _value(None), _value([1, 2]), _value(list(range(9)))
    ('null', '[1, 2]', '[.. 3, 4, 5, 6, 7, 8]')
    >>> _value(list(range(20)), 2, 4), _value(list(range(20)), 2, 17)
    ('[.. 2, 3, 4 ..]', '[.. 2 .. 17 ..]')
    """
    if not isinstance(value, (list, tuple)):
        return "null" if value is None else formatting.value(value)
    if len(value) <= MOST_SHOWN:
        return f"[{', '.join(map(formatting.value, value))}]"
    first, last = (
        (min(places), max(places)) if places else (len(value) - MOST_SHOWN, len(value) - 1)
    )
    if last - first >= MOST_SHOWN:
        shown = f"{formatting.value(value[first])} .. {formatting.value(value[last])}"
    else:
        shown = ", ".join(map(formatting.value, value[first : last + 1]))
    return f"[{'.. ' if first else ''}{shown}{' ..' if last < len(value) - 1 else ''}]"
