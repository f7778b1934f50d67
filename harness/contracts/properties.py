"""Promises in a user's own words, each judged by the answers to its question.

A question is asked while the run goes on (*always*), or when all faults are over, again and again
until the promise holds (*in the end*). What was answered is in the history, as lines "promise", so
that a history is judged again without asking anybody.

What clients were told takes part: of `{order.id}` in `finds`, each that was answered ok has to be
there, and one of which nobody knows may be. Orders that were refused, and what nobody ordered, say
nothing about the promise.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.durations import SECOND, Nanos, duration
from weaklink.harness.base.errors import nearest
from weaklink.harness.contracts.findings import Code
from weaklink.harness.contracts.op_templates import COUNT, Operation
from weaklink.harness.contracts.system import is_own
from weaklink.harness.history.formatting import few

ALWAYS, IN_THE_END, PYTHON = "always", "in the end", "python"
ONCE, AT_LEAST, AT_MOST = "once", "at least once", "at most once"
NOTHING, SOMETHING = "nothing", "something"
EXIT = "exit"  # the `value` of a command that is to succeed: why it did not
JUDGING = ("finds", "times", "within", "every")  # the words of a question that are not asked
OF_OPERATION = re.compile(r"\{([a-z][\w-]*)\.(\w+)\}")
LISTED = 5


class Promise(Struct, frozen=True):
    """A promise: its `sentence`, `when` it has to hold, and the `question` as the plan has it.

    `finds` is what has to be answered: nothing, something, a value, {"at least": 0}, or the field
    of an operation ("{order.id}"), which is to be there so many `times`. A promise in the end is
    asked for until it holds, or nothing has got better for `within` (ns); one that always holds,
    each `every`.
    What `python` judges is no question: a function is given the history.

    `each` is the operation whose words the question has: then it is asked for each that was ok."""

    sentence: str
    when: str
    question: Mapping[str, Any]
    finds: Any = NOTHING
    times: str = ONCE
    within: Nanos = 30 * SECOND
    every: Nanos = SECOND
    each: str = ""

    def broken(self, answer: Any, told: Told) -> Broken | None:
        """What is wrong with this answer, to whom clients had been `told` so much; None where the
        promise holds."""
        if self.each:
            return self._of_each(answer, told)
        if isinstance(self.finds, str) and (named := OF_OPERATION.fullmatch(self.finds)):
            name, field = named.groups()
            if field == COUNT:
                return _counted(answer, told, name)
            return self._listed(answer, name, told.values(name, field))
        return _compared(answer, self.finds)

    def _of_each(self, answers: Any, told: Told) -> Broken | None:
        """Whether each operation's own question was answered as it should be."""
        wrong = []
        for words, answer in answers:
            finds = _with(self.finds, self.each, words)
            if one := _compared(answer, finds):
                wrong.append((words, one))
        if not wrong:
            return None
        words, first = wrong[0]
        who = f"{self.each} {in_words(words)}"
        more = f" ({len(wrong):,} of {len(answers):,} in all)" if len(wrong) > 1 else ""
        touched = [value for words, _ in wrong for value in words.values()]
        counted = f"{len(wrong):,} of {len(answers):,} acknowledged {_plural(self.each)} went wrong"
        return replace(
            first,
            words=f"{who}: {first.words}{more}",
            touched=touched,
            name="not as promised",
            counted=counted,
        )

    def _listed(self, answer: Any, name: str, values: Mapping[str, bool]) -> Broken | None:
        """Whether a list has what clients were told that it has; `values` are those of operations,
        and whether each was answered ok."""
        found = Counter(map(in_words, _items(answer)))
        missing = [value for value, is_sure in values.items() if is_sure and not found[value]]
        doubled = [value for value in values if found[value] > 1]
        if missing and self.times != AT_MOST:
            of = sum(values.values())
            words = f"{len(missing):,} of {of:,} missing: {_few(missing)}"
            fate = "lost" if self.when == IN_THE_END else "missing"
            counted = f"{len(missing):,} of {of:,} acknowledged {_plural(name)} {fate}"
            return Broken(
                Code.PROPERTY_ITEMS_MISSING, words, missing, "missing", len(missing), counted
            )
        if doubled and self.times != AT_LEAST:
            words = f"{len(doubled):,} found more than once: {_few(doubled)}"
            counted = f"{len(doubled):,} of {len(values):,} {_plural(name)} duplicated"
            return Broken(
                Code.PROPERTY_ITEMS_DUPLICATED,
                words,
                doubled,
                "found more than once",
                counted=counted,
            )
        return None


class Broken(Struct, frozen=True):
    """Why an answer breaks a promise, in words; the values that tell which operations have to do
    with it, what is wrong with these in a word or two, and how many are still to come.
    `counted` says it in the user's own nouns: "19 of 336 acknowledged jobs lost"."""

    code: Code
    words: str
    touched: Sequence[Any] = ()
    name: str = "found"
    missing: int = 0
    counted: str = ""
    found: str | None = None  # The query result, if it is a single wrong value.


class Told:
    """What clients had been told at some moment: of each kind of operation the values of those that
    were answered ok (`sure`), and of those of which nobody knows."""

    def __init__(self) -> None:
        self._all: dict[str, dict[int, tuple[Mapping[str, Any], bool]]] = {}

    def note(self, name: str, number: int, values: Any, *, sure: bool) -> None:
        """An operation with these values may have been done, or (`sure`) was."""
        if isinstance(values, Mapping):
            self._all.setdefault(name, {})[number] = values, sure

    def forget(self, name: str, number: int) -> None:
        """It was refused."""
        self._all.get(name, {}).pop(number, None)

    def values(self, name: str, field: str) -> dict[str, bool]:
        """The values of a field as texts, and whether each is certainly there."""
        found: dict[str, bool] = {}
        for values, sure in self._all.get(name, {}).values():
            if field in values:
                text = in_words(values[field])
                found[text] = sure or found.get(text, False)
        return found

    def count(self, name: str) -> tuple[int, int]:
        """How many were certainly done, and how many may have been."""
        known = self._all.get(name, {}).values()
        return sum(sure for _, sure in known), len(known)

    def sure(self, name: str) -> list[Mapping[str, Any]]:
        """The values of those that were answered ok."""
        return [values for values, sure in self._all.get(name, {}).values() if sure]


def _compared(answer: Any, finds: Any) -> Broken | None:
    """Whether an answer is the one to be found; a row or list with one value is that value."""
    if finds == NOTHING or finds == SOMETHING:
        is_empty = answer in (None, "", False, 0) or answer == [] or answer == {}
        if is_empty == (finds == NOTHING):
            return None
        cells = [cell for row in _rows(answer) for cell in row]
        if is_empty:
            return Broken(Code.PROPERTY_EMPTY, "nothing was found", cells)
        return Broken(Code.PROPERTY_NOT_EMPTY, f"found {_few(_rows(answer))}", cells)
    value = _single(answer)
    if isinstance(finds, Mapping) and finds.keys() <= {"at least", "at most"}:
        number = _number(value)
        least, most = finds.get("at least", number), finds.get("at most", number)
        if number is not None and least <= number <= most:
            return None
    elif in_words(value) == in_words(finds):
        return None
    wanted = (
        " and ".join(f"{k} {v}" for k, v in finds.items()) if isinstance(finds, Mapping) else ""
    )
    words = f"found {in_words(value)}, not {wanted or in_words(finds)}"
    return Broken(Code.PROPERTY_WRONG_VALUE, words, [value], found=in_words(value))


def _counted(answer: Any, told: Told, name: str) -> Broken | None:
    value = _single(answer)
    number, (least, most) = _number(value), told.count(name)
    if number is not None and least <= number <= most:
        return None
    bounds = f"{least:,}" if least == most else f"{least:,} to {most:,}"
    words = f"found {in_words(value)}, though {bounds} {name} operations were done"
    return Broken(Code.PROPERTY_WRONG_COUNT, words)


def _plural(name: str) -> str:
    """Several operations of a name.

    >>> [_plural(name) for name in ("job", "batch", "entry", "pay", "orders")]
    ['jobs', 'batches', 'entries', 'pays', 'orders']
    """
    if re.search(r"(ss|x|z|ch|sh)$", name):
        return name + "es"
    return re.sub(r"(?<![aeiou])y$", "ie", name).removesuffix("s") + "s"


def _with(finds: Any, name: str, words: Mapping[str, Any]) -> Any:
    """What is to be found, with an operation's own values."""
    if isinstance(finds, str) and (named := OF_OPERATION.fullmatch(finds)) and named[1] == name:
        return words.get(named[2])
    return finds


def _single(answer: Any) -> Any:
    while isinstance(answer, (list, tuple)) and len(answer) == 1:
        answer = answer[0]
    return answer


def _number(value: Any) -> float | None:
    """A number, also where a store keeps it as a text; None for anything else."""
    try:
        return None if isinstance(value, bool) else float(value)
    except (TypeError, ValueError):
        return None


def _items(answer: Any) -> Iterator[Any]:
    """The elements of a list, or the names in a mapping; of rows what stands first."""
    for one in answer if isinstance(answer, (list, tuple, Mapping)) else ():
        yield one[0] if isinstance(one, (list, tuple)) and one else one


def _rows(answer: Any) -> list[Any]:
    rows = answer if isinstance(answer, (list, tuple)) else [answer]
    return [row if isinstance(row, (list, tuple)) else [row] for row in rows]


def in_words(value: Any) -> str:
    """A value as people write it; the same for all that a store may give back of it: 5 and "5".

    >>> in_words(5) == in_words("5"), in_words(None), in_words({"a": 1})
    (True, 'nothing', '{"a": 1}')
    """
    if value is None:
        return "nothing"
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, default=str)


def _few(values: Sequence[Any]) -> str:
    """Some of them in words.

    >>> _few([[5, 2], [6, 2]]), _few([7])
    ('(5, 2), (6, 2)', '7')
    """
    shown = [
        f"({', '.join(map(in_words, one))})" if isinstance(one, (list, tuple)) else in_words(one)
        for one in map(_single, values)
    ]
    return few(shown, LISTED)


# From a plan.


def promises(given: Sequence[Mapping[str, Any]], kinds: Mapping[str, Operation]) -> list[Promise]:
    """The promises that a plan makes, whose operations are of these kinds. Raises ValueError, which
    begins with the promise's place in the list."""
    made: list[Promise] = []
    for place, one in enumerate(given):
        try:
            made.append(_promise(one, kinds))
            if [it.sentence for it in made].count(made[-1].sentence) > 1:
                raise ValueError(f"{made[-1].sentence}: there are two of this name")
        except ValueError as error:
            raise ValueError(f"{place}.{error}") from None
    return made


def _promise(given: Mapping[str, Any], kinds: Mapping[str, Operation]) -> Promise:
    example = "no order is charged twice: {always: {sql: ..., finds: nothing}}"
    if len(given) != 1:
        raise ValueError(f"expected a sentence and its question, such as `{example}`")
    ((sentence, body),) = given.items()
    if isinstance(body, Mapping) and body.keys() == {PYTHON}:
        if not is_own(str(body[PYTHON])):
            raise ValueError(f"{sentence}.{PYTHON}: expected module:function, got {body[PYTHON]!r}")
        return Promise(str(sentence), PYTHON, body)
    if (
        not isinstance(body, Mapping)
        or len(body) != 1
        or next(iter(body)) not in (ALWAYS, IN_THE_END)
    ):
        near = nearest(
            str(next(iter(body), "")) if isinstance(body, Mapping) else "", {ALWAYS, IN_THE_END}
        )
        raise ValueError(f"{sentence}: expected `always` or `in the end`: {near}")
    ((when, asked),) = body.items()
    where = f"{sentence}.{when}"
    if not isinstance(asked, Mapping):
        raise ValueError(f"{where}: expected a question such as {{sql: ..., finds: nothing}}")
    question = {key: value for key, value in asked.items() if key not in JUDGING}
    if "run" in question and "finds" not in asked:
        question["value"] = EXIT
    named = {match.groups() for match in OF_OPERATION.finditer(str(question))}
    fields = {*named, *(match.groups() for match in OF_OPERATION.finditer(str(asked.get("finds"))))}
    for name, field in sorted(fields):
        if name not in kinds:
            raise ValueError(f"{where}: there is no operation {name!r}: {nearest(name, [*kinds])}")
        if field != COUNT:
            kinds[name].check(f"{name}.{field}", where)
    of = {name for name, _ in named}
    if len(of) > 1 or (of and when == ALWAYS):
        what = "one alone" if when == IN_THE_END else "`in the end` alone"
        raise ValueError(f"{where}: words of operations can be asked about for {what}")
    times = asked.get("times", ONCE)
    if times not in (ONCE, AT_LEAST, AT_MOST):
        raise ValueError(f"{where}.times: expected {ONCE}, {AT_LEAST} or {AT_MOST}, got {times!r}")
    if "finds" not in asked and "run" not in question:
        raise ValueError(f"{where}: what does it find? `finds: nothing`, or a value")
    return Promise(
        sentence=str(sentence),
        when=when,
        question=_plain(question),
        finds=asked.get("finds", NOTHING),
        times=times,
        within=_time(where, asked, "within", 30 * SECOND),
        every=_time(where, asked, "every", SECOND),
        each=next(iter(of), ""),
    )


def _plain(question: Any) -> Any:
    """A question in which the words of an operation have its own names: {id}, not {order.id}."""
    if isinstance(question, Mapping):
        return {key: _plain(part) for key, part in question.items()}
    if isinstance(question, (list, tuple)):
        return [_plain(part) for part in question]
    return OF_OPERATION.sub(r"{\2}", question) if isinstance(question, str) else question


def _time(where: str, asked: Mapping[str, Any], name: str, default: Nanos) -> Nanos:
    try:
        return duration(asked[name]) if name in asked else default
    except (ValueError, OverflowError, TypeError) as error:
        raise ValueError(f"{where}.{name}: {error}") from None
