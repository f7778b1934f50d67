"""The encoding of a history by its columns: what checker/encode/encode.py does one by one, its
twin."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any

import numpy as np
from msgspec import UNSET

from weaklink.checker.compiled import machine_code
from weaklink.checker.encode import kinds
from weaklink.checker.encode.kinds import Coded, Keys, Objects
from weaklink.checker.encode.tasks import Encoded, Event, Tasks, in_turn
from weaklink.checker.kernels import sort
from weaklink.checker.model import DIFFERED, READS, Model, freeze, tag, unfit
from weaklink.checker.models.register import refused_cas
from weaklink.harness.columns import ABSENT, MOST, NULL, HistoryColumns, coded, decoded, plain
from weaklink.harness.history import History
from weaklink.harness.lazy_ops import InternedOps, Kinds
from weaklink.harness.op import INFO, INVOKE, TYPES, Op

_ASK = "?"  # before the name of an operation of which the model is to say what its refusal tells
_INVOKE, _INFO = TYPES.index(INVOKE), TYPES.index(INFO)
_LATE = 1 << 60  # times from here on do not fit
_AS_THEY_STAND = np.zeros(0, np.int64)


def by_columns(history: History, model: Model, split: str | None, early: int = 0) -> Encoded | None:
    """Encode a history; None where something is unfit, which is for the loop to say."""
    is_joined = model.keyed and not split
    whose = kinds.OF_KEY if is_joined else kinds.OF_NOBODY
    if model.owned:
        if is_joined:
            return None
        whose = kinds.OF_PROCESS
    ops = history.ops
    if isinstance(ops, InternedOps) and ops.kinds.rows and not early:
        source: Kinds | HistoryColumns = ops.kinds
        names, meaning = _meaning(source, model)
        columns = ops.process, ops.which, ops.partner, ops.kinds.rows
        log = sort.InternedLines(*[np.frombuffer(column, np.int64) for column in columns])
        grouped = machine_code(sort.sort_interned)(
            log, meaning, names.get("cas", -2), whose, bool(split)
        )
    else:
        sheet = sheet_of(history)
        if sheet is None:
            return None
        source = sheet
        names, meaning = _meaning(source, model)
        order = _order(history, sheet, split, early, meaning.f[:, 0], names.get("read", -2))
        if order is None:
            return None
        lines = sort.Lines(
            order, sheet.process, sheet.type, sheet.f, sheet.a, sheet.b, sheet.error, sheet.key,
            sheet.seen_a, sheet.seen_b, sheet.partner,
        )  # fmt: skip
        grouped = machine_code(sort.sort)(lines, meaning, names.get("cas", -2), whose, bool(split))
    operations, oks, _, _, count = grouped.counts.tolist()
    if count < 0:
        return None
    objects = Objects(source.objects)
    per_key = Keys(grouped, Coded(tuple(names), grouped.classes, objects, whose))
    keys = per_key.names[:-1] if split else [ABSENT] * count
    tasks: Sequence[Tasks] = per_key
    if any(name.startswith(_ASK) for name in names):
        refusing = []
        for of_key in per_key:
            classes: Any = of_key.classes
            refusing.append(of_key.with_classes(classes.replaced(_ASK, model.refused)))
        keys = [key for key, of_key in zip(keys, refusing, strict=True) if len(of_key)]
        tasks = tuple([of_key for of_key in refusing if len(of_key)])
    are_texts = not model.texts or objects.texts is not None
    if (model.defines(Model.unfit) or not are_texts) and any(
        unfit(model, of_key.classes) for of_key in tasks
    ):
        return None
    named = [None if key == ABSENT else decoded(key, ABSENT, objects) for key in keys]
    return Encoded(tuple(named), tasks, operations, oks)


def _meaning(source: Kinds | HistoryColumns, model: Model) -> tuple[dict[str, int], sort.Meaning]:
    """The model's names for what is done, by number; and what the columns mean to it."""
    known, echoes, repeats, texts = model.fs, model.echoes, model.repeats, model.texts
    is_alike = getattr(model.refused, "__func__", None) is refused_cas
    names: dict[str, int] = {}
    rows = []
    for word in source.fs:
        f = model.aliases.get(word, word)
        if known is not None and f not in known:
            rows.append((-1, -1, sort.FREE, 0))
            continue
        number, refused = names.setdefault(f, len(names)), -1
        if model.defines(Model.refused) and (f == "cas" or not is_alike):
            refused = names.setdefault("refused" if is_alike else _ASK + f, len(names))
        echo = sort.FREE if f not in echoes else sort.SEEN if f in READS else sort.ALIKE
        echo = sort.REPEATED if f in repeats else echo
        rows.append((number, refused, echo, 0 if f not in texts else 2 if f == "cas" else 1))
    compared = model.refusals
    telling = [
        (int(error in compared), int(error is None and DIFFERED in compared), 0, 0)
        for error in source.errors
    ]
    table = np.array(rows + telling, np.int64)
    return names, sort.Meaning(table[: len(rows)], table[len(rows) :])


def _order(
    history: History, sheet: HistoryColumns, split: str | None, early: int, fs: Any, read: int
) -> Any:
    """The lines in the order of their events, or nothing where they stand in it: at equal times
    calls come before returns, lines that are in turn between them (see checker/encode/tasks.py),
    and then the order of the lines counts. None where times are too large to be told apart so."""
    time = sheet.time
    if not len(time) or (not history.timed and not early):
        return _AS_THEY_STAND
    if not early and (time[1:] > time[:-1]).all():
        return _AS_THEY_STAND
    first, last = int(time.min()), int(time.max())
    if max(-first, last) >= _LATE:
        return None
    is_call = sheet.type == _INVOKE
    if early:  # all reads before everything else, where it is more than the whole history took
        time = time - min(early, last - first + 1) * (is_call & (fs == read)[sheet.f])
        return np.argsort(2 * time + ~is_call, kind="stable")
    place = np.where(is_call, 0, 2)
    place[list(in_turn(_tied(sheet, split)))] = 1
    return np.argsort(3 * time + place, kind="stable")


def _tied(sheet: HistoryColumns, split: str | None) -> Iterator[Event]:
    """The calls and returns of clients at whose time there is another, as `in_turn` takes them."""
    is_call = sheet.type == _INVOKE
    lines = np.flatnonzero((sheet.process >= 0) & (sheet.type != _INFO))
    lines = lines[np.argsort(sheet.time[lines], kind="stable")]
    is_same = sheet.time[lines[1:]] == sheet.time[lines[:-1]]
    lines = np.sort(lines[np.append(is_same, False) | np.append(False, is_same)])
    calls = np.where(is_call[lines], lines, sheet.partner[lines])
    keys = sheet.key[calls] if split else np.zeros(len(lines))
    columns = lines, sheet.time[lines], keys, sheet.process[lines], is_call[lines]
    return zip(*[column.tolist() for column in columns], strict=True)


# Ops as a sheet: for histories that were not read as columns.

_PIECE = 4096  # lines that are gone through together: they fit into a cache
_NONE, _ABSENT = type(None), type(UNSET)
_LISTS = frozenset([list, tuple])
_NUMBERS = frozenset([int, _NONE])
_EASY = frozenset([int, str, _NONE, _ABSENT])  # equal only if they are the same value
_TYPE = {name: i for i, name in enumerate(TYPES)}
_OTHER = Op(-1, 0, -1, TYPES[0], "")  # stands for a line of the nemesis or of a watch


def sheet_of(history: History) -> HistoryColumns | None:
    """The history's lines as columns; None where times or processes do not fit into one."""
    if history.sheet is not None and history.sheet.parts is None:
        return history.sheet
    ops = list(history.ops) if isinstance(history.ops, InternedOps) else history.ops
    pieces = _Pieces(ops)
    time = np.array(history.times)
    if len(time) and time.dtype != np.int64:
        return None  # where some are fractions, to cut them off would make them equal
    try:
        columns = list(pieces.take(0))
        if len(ops) > _PIECE:
            more = [pieces.take(i) for i in range(_PIECE, len(ops), _PIECE)]
            columns = [np.concatenate(column) for column in zip(columns, *more, strict=True)]
    except OverflowError:
        return None
    process, types, f, a, b, error, key, seen_a, seen_b = columns
    return HistoryColumns(
        time.astype(np.int64, copy=False), process, types, f, a, b, error, key, seen_a, seen_b,
        tuple(pieces.fs), tuple(pieces.errors), {}, np.array(history.partner, np.int64),
        tuple(pieces.objects),
    )  # fmt: skip


class _Pieces:
    """Goes through the lines, some at a time."""

    def __init__(self, ops: Sequence[Op]) -> None:
        self._ops = ops
        self.fs: dict[str, int] = {}
        self.errors: dict[str | None, int] = {None: 0}
        self.objects: list[Any] = []
        self._codes: dict[Any, int] = {}  # of objects, by their tags

    def take(self, start: int) -> tuple[Any, ...]:
        """The columns of the lines from this one on. Raises OverflowError."""
        ops = self._ops[start : start + _PIECE]
        others = [i for i, op in enumerate(ops) if isinstance(op.process, str)]
        if others:
            ops = list(ops)
            for i in others:
                ops[i] = _OTHER
        process = np.array([op.process for op in ops], np.int64)
        if np.count_nonzero(process < 0) != len(others):
            raise OverflowError
        fs = [op.f for op in ops]
        for f in set(fs):
            self.fs.setdefault(f, len(self.fs))
        return (
            process,
            np.array([_TYPE[op.type] for op in ops], np.int8),
            np.array([self.fs[f] for f in fs], np.int32),
            *self._values([op.value for op in ops]),
            self._errors([op.error for op in ops]),
            self._scalars([op.key for op in ops]),
            *self._values([op.observed for op in ops]),
        )

    def _errors(self, errors: list[Any]) -> Any:
        """The errors by what they begin with, which is what they are called."""
        if errors.count(UNSET) == len(errors):
            return np.zeros(len(errors), np.int32)
        codes = []
        for error in errors:
            code = error[0] if isinstance(error, (list, tuple)) and error else error
            name = code if isinstance(code, str) else None if code in (UNSET, None) else str(code)
            codes.append(self.errors.setdefault(name, len(self.errors)))
        return np.array(codes, np.int32)

    def _values(self, values: list[Any]) -> tuple[Any, Any]:
        """Values as two columns."""
        second = np.full(len(values), ABSENT)
        kinds = set(map(type, values))
        if kinds.isdisjoint(_LISTS):
            return self._scalars(values), second
        where = [i for i, value in enumerate(values) if type(value) in _LISTS and len(value) == 2]
        both = self._scalars(list(chain.from_iterable([values[i] for i in where]))).reshape(-1, 2)
        firsts = list(values)
        for i in where:
            firsts[i] = None
        first = self._scalars(firsts)
        first[where], second[where] = both[:, 0], both[:, 1]
        return first, second

    def _scalars(self, values: list[Any]) -> Any:
        """Values as one column."""
        kinds = set(map(type, values))
        if len(kinds) == 1 and (_NONE in kinds or _ABSENT in kinds):
            return np.full(len(values), NULL if _NONE in kinds else ABSENT)
        if kinds <= _NUMBERS:
            with suppress(OverflowError):
                nulls = values.count(None) if _NONE in kinds else 0
                column = np.array(
                    [NULL if value is None else value for value in values] if nulls else values
                )
                whole = column[column != NULL] if nulls else column
                if (
                    len(whole) + nulls == len(column)
                    and -MOST < whole.min(initial=0) <= whole.max(initial=0) < MOST
                ):
                    return column
        if kinds <= _EASY:
            codes = {value: self._code(value) for value in set(values)}
            return np.array(list(map(codes.__getitem__, values)), np.int64)
        return np.array([self._code(value) for value in values], np.int64)

    def _code(self, value: Any) -> int:
        """What stands for one value."""
        code = plain(value)
        if code is not None:
            return code
        frozen = value if type(value) is str else freeze(value)
        name = tag(frozen)
        number = self._codes.get(name)
        if number is None:
            number = self._codes[name] = coded(len(self.objects))
            self.objects.append(frozen)
        return number
