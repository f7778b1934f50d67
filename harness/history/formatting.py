"""Operations, values, counts and times in words, for the terminal, pictures and pages.

`say` reads an operation once. A sentence and the label of a bar are both made from that reading, so
a new kind of operation is taught in `_asked` and `_outcome`, and nowhere else.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import UNSET, Struct

from weaklink.harness.base.durations import MS, SECOND, Nanos, show
from weaklink.harness.history.history import Call
from weaklink.harness.history.op import Op

READS = ("read", "get")
TAKES = ("dequeue", "pop", "extract-min")  # what they return is taken out
ASKS = (*READS, *TAKES, "contains", "generate", "exists")  # even None is an answer to these
WRITES = ("write", "put", "cas")  # what they are answered beside the value is a version or a token
OF_TREE = ("create", "delete", "setData", "check", "exists", "getData", "getChildren")
MOST_PARTS = 12  # of a transaction that a sentence names


class Bare(str):
    """A text that is shown without quotes: a name or a path."""


class Words(Struct, frozen=True):
    """The form that words have in a sentence, and their short form in a label. Each {} stands for
    one of the `values`, or for all the `parts` of a transaction."""

    long: str
    short: str
    values: Sequence[Any] = ()
    parts: Sequence[Words] = ()

    def __str__(self) -> str:
        parts = [few(map(str, self.parts), MOST_PARTS)] if self.parts else []
        return self.long.format(*parts, *map(value, self.values))

    def label(self, room: int, most: int) -> str:
        """The short form, with `room` for each value and at `most` so many parts."""
        parts = [few((p.label(room - 4, most) for p in self.parts), most)] if self.parts else []
        return self.short.format(*parts, *(bare(one, room) for one in self.values))


class Phrase(Struct, frozen=True):
    """An operation as it is told: what was `asked`, by whom, and what `came` of it. `returned` is
    None if it never did, or if the history has no times."""

    asked: Words
    key: Any
    who: str
    came: Words
    returned: Nanos | None

    @property
    def what(self) -> str:
        """What was asked, and of which key."""
        return str(self.asked) + ("" if self.key is UNSET else f" of key {value(self.key)}")

    def __str__(self) -> str:
        return f"{self.what} by {self.who}"

    @property
    def whole(self) -> str:
        """The operation and what came of it."""
        at = "" if self.returned is None else f" at {show(self.returned)}"
        return f"{self} {self.came}{at}"


def say(call: Call, timed: bool = True) -> Phrase:
    """An operation for a sentence: "write 7 by process 1 through n2 was acknowledged at 5 ms"."""
    op, is_answered = call.invoke, not call.is_unsure
    done = _transaction(op.f, call.result) if call.is_ok else None
    asked = done or _asked(op.f, op.value)
    through = f" through {call.served_by}" if call.served_by and is_answered else ""
    return Phrase(
        asked,
        UNSET if asked.parts else op.key,
        f"process {op.process}{through}",
        Words("was committed", "✓") if done else _outcome(call),
        call.end if timed and is_answered else None,
    )


def request(op: Op) -> Phrase:
    """An operation for a sentence, before it is answered."""
    return say(Call(op, None))


def describe(call: Call, room: int = 28, most: int = 3) -> str:
    """An operation for a bar or a row: "write 7 ✓", "read → 4", "cas 3→5 ✗ saw 4", "write 7 ?".
    A tick says that it took effect, a cross that it did not, a question mark that nobody knows."""
    phrase = say(call)
    return f"{phrase.asked.label(room, most)} {phrase.came.label(room, most)}".rstrip()


def route(*calls: Call) -> str:
    """A process and the nodes that it asked, beside the labels of its calls: "process 3 → n2"."""
    nodes = list(dict.fromkeys(node for call in calls if (node := call.served_by)))
    asked = ", ".join(nodes) if len(nodes) < 3 else several(len(nodes), "node")
    return f"process {calls[0].invoke.process}" + (f" → {asked}" if nodes else "")


def _asked(f: str, given: Any) -> Words:
    if f == "cas" and _is_list(given, 2, 2):
        return Words("cas {} -> {}", "cas {}→{}", given)
    if f == "multi" and _is_list(given) and all(_is_list(part, 2) for part in given):
        return Words("multi ({})", "multi ({})", parts=[_asked(str(p[0]), p[1:]) for p in given])
    path, *rest = given if _is_list(given) else [given]
    if f in OF_TREE and isinstance(path, str) and path.startswith("/"):
        return _of_znode(f, path, rest)
    if f in READS or (given is None and f not in WRITES):
        return _row(f)
    return _transaction(f, given) or _row(f, Bare("null") if given is None else given)


def _row(f: Any, *values: Any) -> Words:
    form = "{}" + " {}" * len(values)
    return Words(form, form, (Bare(f), *values))


def _transaction(f: str, parts: Any) -> Words | None:
    if f != "txn" or not _is_list(parts) or not all(_is_list(part, 3, 3) for part in parts):
        return None
    rows = [_row(f, key) if it is None and f == "r" else _row(f, key, it) for f, key, it in parts]
    return Words("txn ({})", "{}", parts=rows)


def _of_znode(f: str, path: str, rest: list[Any]) -> Words:
    """A sentence names the path and the data. A label adds version, flags and watch, if any."""
    word = {"create": "with", "setData": "to"}.get(f)
    data, options = (rest[:1], rest[1:]) if word else ([], rest)
    options = ["watch" if it is True else it for it in options if it not in (-1, "", None)]
    row = _row(f, Bare(path), *data, *(it for it in options if it is not False))
    long = "{} {}" + ("" if data in ([], [None]) else f" {word} {{}}")
    return Words(long, row.short, row.values)


def _outcome(call: Call) -> Words:
    f, done = call.invoke.f, call.last
    if call.is_unsure:
        return Words("had no answer", "?")
    if f in TAKES and (done.value is None if call.is_ok else done.error == "empty"):
        return Words("found nothing", "→ nothing")
    if call.is_failed and done.observed is not UNSET:
        return Words("was refused, having seen {},", "✗ saw {}", [done.observed])
    if call.is_failed:
        why = [] if done.code is None else [Bare(show_error(done.code, 20))]
        return Words("was refused", "✗" + " {}" * len(why), why)
    is_echo = done.value == call.invoke.value and f != "increment"
    if f not in ASKS and (done.value is None or is_echo):
        return Words("was acknowledged", "✓")
    gist = _gist(call, done.value)
    long = "was acknowledged" if f in WRITES else "returned {0}"
    return Words(long, "✓" if gist is UNSET else "→ {1}", [done.value, gist])


def _gist(call: Call, answer: Any) -> Any:
    """What a label shows of an answer; UNSET for nothing. It leaves out the Stats of znodes. Of
    what a recipe says of itself it keeps the token: {"token": 5}, or [5, what was written]."""
    f, names = call.invoke.f, set(answer) if isinstance(answer, Mapping) else set()
    if f == "multi" or "czxid" in names:
        return "there" if f == "exists" else UNSET
    if f not in ASKS and names & {"token", "requests", "deleted"}:
        return f"token {zxid(answer['token'])}" if type(answer.get("token")) is int else UNSET
    if f == "write" and _is_list(answer, 2, 2) and answer[0] != answer[1] == call.invoke.value:
        return f"token {zxid(answer[0])}" if type(answer[0]) is int else answer
    if _is_list(answer, 2, 2) and isinstance(answer[1], Mapping) and "czxid" in answer[1]:
        return answer[0]
    return answer


def _is_list(item: Any, least: int = 1, most: float = float("inf")) -> bool:
    return isinstance(item, (list, tuple)) and least <= len(item) <= most


def value(item: Any, room: int = 40) -> str:
    """A value as a reader writes it, in so much `room`. A long text or list keeps its end, which is
    newest. None is what a missing key reads as.

    >>> value(None), value([1, "a"]), value("x"), value(True)
    ('nothing', '[1, "a"]', '"x"', 'true')
    >>> value("x 0 1 y " * 20 + "x 3 4 y", 20), value(list(range(100, 200)), 28)
    ('"...x 0 1 y x 3 4 y"', '[..., 197, 198, 199] (100)')
    """
    if item is None:
        return "nothing"
    if isinstance(item, Bare):
        text = clean(item) or '""'
        return text if len(text) <= room else "..." + text[3 - room :]
    try:
        listed = sorted(item, key=repr) if isinstance(item, (set, frozenset)) else item
        text = visible(json.dumps(listed, ensure_ascii=False))
    except (TypeError, ValueError):
        text = clean(str(item))
    if len(text) <= room or not isinstance(item, (str, list, tuple)):
        return cut(text, room)
    if isinstance(item, str):
        return '"...' + text[4 - room :]
    count = f" ({len(item)})"
    end = text[min(6 + len(count) - room, -1) :]
    return "[..., " + end.split(", ", 1)[-1] + count


def bare(item: Any, room: int = 28) -> str:
    """A value for a label or a table, where a text has no quotes."""
    return value(Bare(item) if isinstance(item, str) else item, room)


def show_error(item: Any, room: int) -> str:
    """An error in so much `room`. A long text keeps its beginning, which says what happened."""
    return cut(clean(item), room) if isinstance(item, str) else value(item, room)


def cut(text: str, room: int) -> str:
    """The beginning of a text that is too long for its `room`."""
    return text if len(text) <= room else text[: room - 3] + "..."


def zxid(position: int | None) -> str:
    """A zxid as epoch:index, such as 2:15; a number without an epoch (etcd's) as it is."""
    if position is None:
        return "?"
    return f"{position >> 32}:{position & 0xFFFFFFFF}" if position >> 32 else str(position)


def several(number: int, noun: str) -> str:
    """So many of something: "1 run", "1,277 operations"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def few(texts: Iterable[str], most: int = 3) -> str:
    """The first of these, and how many more there are: "a, b, c and 2 more"."""
    texts = list(texts)
    return ", ".join(texts[:most]) + (f" and {len(texts) - most:,} more" if texts[most:] else "")


def listed(texts: Sequence[str], word: str) -> str:
    """All of these, with a word before the last: "1, 2 or 3"."""
    return f" {word} ".join(filter(None, (", ".join(texts[:-1]), texts[-1])))


def clean(text: str) -> str:
    """The text on one line, without characters that XML cannot hold or a terminal obeys."""
    return visible(" ".join(text.split()))


def visible(text: str) -> str:
    """The text with its lines as they are, but without what a terminal would obey: escapes, and
    what turns the direction of writing.

    >>> visible("a\\x1b[31m\\n\\tb\\u202ec\\rd"), clean("a\\x00b\\nc")
    ('a�[31m\\n\\tb�c d', 'a�b c')
    """
    return text if text.isprintable() else "".join(map(_visible, text))


def _visible(letter: str) -> str:
    if letter.isprintable() or letter in "\n\t":
        return letter
    return " " if letter.isspace() else "\N{REPLACEMENT CHARACTER}"


def at_time(time: Nanos) -> str:
    """A point in time, to the millisecond: "12.310 s"; as it is below one millisecond."""
    return show(time) if abs(time) < MS else f"{time / SECOND:.3f} s"


def exact(time: Nanos) -> str:
    """A point in time, as exactly as its size allows: "66.36 ms", "12.310 s"."""
    return show(time) if time < SECOND else at_time(time)


def within(call: Call) -> str:
    """From when to when an operation was open: "1 ms to 2 ms", "from 1 ms on"; "5.547 s, for 12 us"
    where both would read the same."""
    start = call.invoke.time
    if start < 0:
        return ""
    if call.is_unsure:
        return f"from {exact(start)} on"
    begun, ended = exact(start), exact(call.end)
    return f"{begun} to {ended}" if begun != ended else f"{begun}, for {show(call.end - start)}"
