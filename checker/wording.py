"""Values and operations as a sentence names them. Labels in pictures and tables are shorter, and
are made by harness/report/labels.py."""

from __future__ import annotations

import json
from collections.abc import Iterable, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.clock import Nanos, show
from weaklink.harness.history import Call
from weaklink.harness.op import OK

RETURNS = ("read", "get", "increment", "contains", "generate", "txn")
WRITES = ("write", "put", "cas")  # what they are answered beside the value is a version or a token
UNANSWERED = "had no answer"
MOST_PARTS = 12  # of a transaction that are told
TAKES = ("dequeue", "pop", "extract-min")  # what they return is taken out


def value(item: Any) -> str:
    """A value as a reader writes it, cut to 40 characters; of a long text or list the end, which is
    newest, and of a list how many there are.

    >>> value(None), value([1, "a"]), value("x"), value(True)
    ('nothing', '[1, "a"]', '"x"', 'true')
    >>> value("x 0 1 y " * 20 + "x 3 4 y")
    '"...1 y x 0 1 y x 0 1 y x 0 1 y x 3 4 y"'
    >>> value(list(range(100, 200)))
    '[..., 195, 196, 197, 198, 199] (100)'
    """
    if item is None:
        return "nothing"
    try:
        text = json.dumps(
            sorted(item, key=repr) if isinstance(item, frozenset) else item, ensure_ascii=False
        )
    except (TypeError, ValueError):
        text = str(item)
    if len(text) <= 40:
        return text
    if isinstance(item, str):
        return '"...' + text[-36:]
    if not isinstance(item, (list, tuple)):
        return text[:37] + "..."
    count = f" ({len(item)})"
    end = text[-34 + len(count) :]
    return "[..., " + (end[end.find(", ") + 2 :] if ", " in end else end) + count


def items(values: Iterable[Any]) -> str:
    """The first dozen of values that have no order.

    >>> items({2, 1})
    '1, 2'
    """
    ordered = sorted(values, key=repr)
    text = ", ".join(map(value, ordered[:12]))
    return text + (f", ... {len(ordered)} in all" if len(ordered) > 12 else "")


def state(item: Any) -> str:
    """A state as a reader writes it: that of a register is the value it holds.

    >>> state((3,)), state((None,)), state("held")
    ('3', 'nothing', '"held"')
    """
    return value(item[0] if isinstance(item, tuple) and len(item) == 1 else item)


class Phrase(Struct, frozen=True):
    """An operation in words: what it is ("write 7"), who did it, what came of it, and when it
    returned (None: it never did, or the history has no times). As text it is "write 7 by process
    1"."""

    what: str
    who: str
    came: str
    returned: Nanos | None

    def __str__(self) -> str:
        return f"{self.what} by {self.who}"

    @property
    def whole(self) -> str:
        """The operation and what came of it."""
        at = "" if self.returned is None else f" at {show(self.returned)}"
        return f"{self} {self.came}{at}"


def an(noun: str) -> str:
    """A noun with its article.

    >>> an("read"), an("increment")
    ('a read', 'an increment')
    """
    return f"{'an' if noun[:1] in 'aeiou' else 'a'} {noun}"


def few(texts: Sequence[str], most: int = 3) -> str:
    """The first of these, and how many more there are.

    >>> few(["a", "b"]), few(["a", "b", "c", "d", "e"])
    ('a, b', 'a, b, c and 2 more')
    """
    more = f" and {len(texts) - most:,} more" if len(texts) > most else ""
    return ", ".join(texts[:most]) + more


def keys(first: Any, count: int) -> str:
    """Which keys are wrong, for the end of a headline; nothing where there is only one object.

    >>> keys("a", 1), keys(7, 3), keys(None, 1)
    (' (key "a")', ' (key 7 and 2 other keys)', '')
    """
    if first is None or first is UNSET:
        return ""
    others = f" and {count - 1:,} other key{'s' * (count > 2)}" if count > 1 else ""
    return f" (key {value(first)}{others})"


def say(call: Call, timed: bool = True) -> Phrase:
    """An operation in words."""
    who = f"process {call.invoke.process}"
    if call.served_by and not call.is_unsure:
        who += f" through {call.served_by}"
    return Phrase(_what(call), who, _came(call), call.end if timed and not call.is_unsure else None)


def _what(call: Call) -> str:
    op = call.invoke
    parts = txn(call.result if call.is_ok else op.value)
    if op.f == "txn" and parts:
        return f"txn ({parts})"
    of = "" if op.key is UNSET else f" of key {value(op.key)}"
    pair = op.value
    if op.f == "cas" and isinstance(pair, (list, tuple)) and len(pair) == 2:
        return f"cas {value(pair[0])} -> {value(pair[1])}{of}"
    if op.value is None and op.f in WRITES:
        return f"{op.f} null{of}"
    if op.value is None or op.f in ("read", "get"):
        return f"{op.f}{of}"
    return f"{op.f} {value(op.value)}{of}"


def txn(parts: Any) -> str:
    """What a transaction did: "r x 1, w y 2"; nothing if it is none.

    >>> txn([["r", "x", 1], ["append", "y", 2], ["r", "z", None]])
    'r "x" 1, append "y" 2, r "z"'
    """
    if not isinstance(parts, (list, tuple)):
        return ""
    if not all(isinstance(part, (list, tuple)) and len(part) == 3 for part in parts):
        return ""
    shown = [
        f"{f} {value(key)}" + ("" if argument is None else f" {value(argument)}")
        for f, key, argument in parts
    ]
    more = [f"{len(shown) - MOST_PARTS} more"] if len(shown) > MOST_PARTS else []
    return ", ".join([*shown[:MOST_PARTS], *more])


def _came(call: Call) -> str:
    op, done = call.invoke, call.completion
    if done is None or done.type == "info":
        return UNANSWERED
    if done.type != OK:
        if op.f in TAKES and done.error == "empty":
            return "found nothing"
        saw = "" if done.observed is UNSET else f", having seen {value(done.observed)},"
        return f"was refused{saw}"
    if op.f in TAKES and done.value is None:
        return "found nothing"
    if op.f == "txn" and txn(done.value):
        return "was committed"
    is_answer = done.value is not None and done.value != op.value and op.f not in WRITES
    if op.f == "increment" and done.value is None:
        return "was acknowledged"
    if op.f in RETURNS or op.f in TAKES or is_answer:
        return f"returned {value(done.value)}"
    return "was acknowledged"
