"""Columns of tasks, and the encoding of long histories by columns, against the plain loop."""

from __future__ import annotations

import pickle
import random
from typing import Any

import numpy as np
import pytest
from drawn import Drawn
from msgspec import UNSET
from msgspec.structs import replace

from tests.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.calls import Unfit
from weaklink.checker.encode.by_columns import by_columns
from weaklink.checker.encode.encode import encode, meaningless, one_by_one
from weaklink.checker.encode.kinds import Coded, Objects
from weaklink.checker.encode.tasks import FOREVER, Encoded, Task, Tasks, columns, until
from weaklink.checker.encode.values import Numbers, prepare
from weaklink.checker.linearizable import division
from weaklink.checker.model import UNKNOWN, same
from weaklink.checker.models.kv import Kv
from weaklink.checker.models.register import CasRegister, Register, VersionedRegister
from weaklink.harness.columns import ABSENT, NULL, coded
from weaklink.harness.history import History, encode as line
from weaklink.harness.op import FAIL, INFO, INVOKE, NEMESIS, OK, Op
from weaklink.harness.readers.lines import read

VALUES: tuple[Any, ...] = (0, 1, 1.0, True, None, "a", [1], [True], [[1], {"b": 1}], {"b": [2]})


class OfAllKeys(Kv):
    """A model that takes the operations of all keys at once."""

    keyed = True
    echoes = frozenset()


def history(rng: random.Random, *, keys: int = 1, plain: bool = False) -> History:
    """Operations that mean nothing, with equal times, unknown outcomes and refusals."""
    values = VALUES[:2] if plain else VALUES
    ops: list[Op] = [Op(0, 0, NEMESIS, INFO, "kill")]
    open_: dict[int, Op] = {}
    time, process = 0, 10
    while len(ops) < 80:
        time += rng.choice((0, 0, 1, 3))
        key = rng.choice([UNSET, *VALUES][:keys]) if keys > 1 else UNSET
        slot = rng.randrange(5)
        if slot not in open_:
            f = rng.choice(("read", "write", "cas"))
            value = None if f == "read" else rng.choice(values)
            value = [value, rng.choice(values)] if f == "cas" else value
            open_[slot] = Op(len(ops), time, process + slot, INVOKE, f, value, key=key)
            ops.append(open_[slot])
            continue
        asked = open_.pop(slot)
        if rng.random() < 0.1:
            process += 10
            continue
        done = replace(asked, index=len(ops), time=time, type=rng.choice((OK, OK, OK, FAIL, INFO)))
        if done.type == OK and done.f == "read":
            done = replace(done, value=rng.choice(values))
        if done.type == FAIL:
            errors = "busy", "precondition-failed", ["precondition-failed", "x"], UNSET
            error: Any = rng.choice(errors if plain else (*errors, None, 7))
            seen = rng.choice((UNSET, *values))
            done = replace(done, error=error, observed=seen)
        if done.type == INFO:
            process += 10
        ops.append(done)
    return History(ops)


def assert_same(found: Encoded | None, expected: Encoded) -> None:
    assert found is not None
    assert repr(found.keys) == repr(expected.keys)
    assert (found.ops, found.ok) == (expected.ops, expected.ok)
    assert len(found.tasks) == len(expected.tasks)
    for mine, wanted in zip(found.tasks, expected.tasks, strict=True):
        assert repr(mine) == repr(wanted)
        assert len({repr(c) for c in mine.classes}) == len(mine.classes) == len(wanted.classes)


@pytest.mark.parametrize("keys", [1, 3, 9])
@pytest.mark.parametrize("early", [0, 2])
def test_bulk_encodes_as_the_plain_loop_does(keys: int, early: int, seeds: Seeds) -> None:
    for seed in seeds(30):
        some = history(random.Random(seed), keys=keys, plain=seed % 2 == 0)
        assert_same(
            by_columns(some, CasRegister(), "key", early),
            one_by_one(some, CasRegister(), "key", early),
        )


def test_bulk_encodes_all_keys_together_where_the_model_takes_them(seeds: Seeds) -> None:
    for seed in seeds(30):
        some = history(random.Random(seed), keys=4)
        assert_same(by_columns(some, OfAllKeys(), None), one_by_one(some, OfAllKeys(), None))


def ranked(encoded: Encoded) -> Encoded:
    """The same with the ranks that leave none out."""
    keys = []
    for tasks in encoded.tasks:
        events = sorted({*tasks.lists()[0], *tasks.lists()[1]} - {FOREVER})
        rank = {event: i for i, event in enumerate(events)} | {FOREVER: FOREVER}
        call, ret, class_of, at = tasks.lists()
        keys.append(
            Tasks([rank[i] for i in call], [rank[i] for i in ret], class_of, at, tasks.classes)
        )
    return Encoded(encoded.keys, tuple(keys), encoded.ops, encoded.ok)


def in_time(some: History) -> History:
    """The same operations, each line later than the one before."""
    return History([replace(op, time=i) for i, op in enumerate(some.ops)])


@pytest.mark.parametrize("keys", [1, 3])
def test_in_brief_is_encoded_as_the_plain_loop_does_where_nothing_is_unusual(
    keys: int, seeds: Seeds
) -> None:
    told = 0
    for seed in seeds(60):
        some = in_time(history(random.Random(seed), keys=keys, plain=seed % 4 > 0))
        found = by_columns(some, CasRegister(), "key")
        if found is not None:
            told += 1
            assert_same(ranked(found), one_by_one(some, CasRegister(), "key"))
    assert told > seeds.cases / 5


SMALL: tuple[Any, ...] = (0, 1, -7, None)


class Loose(CasRegister):
    """A register whose operations may be answered with anything."""

    echoes = frozenset()
    aliases = {"read": "look"}  # noqa: RUF012
    fs = frozenset({"look", "write", "cas"})


def small(rng: random.Random, *, keys: int, pairs: bool) -> History:
    """The same with null and small numbers only, and pairs of them."""
    drawn = history(rng, keys=keys, plain=True)
    values = [*SMALL, [1, None], [0, 1]] if pairs else SMALL
    ops = []
    for op in drawn.ops:
        if op.is_client and op.f != "cas" and op.value is not None:
            op = replace(op, value=rng.choice(values))
        if op.observed is not UNSET:
            op = replace(op, observed=rng.choice(values))
        if keys > 1 and op.is_client:
            op = replace(op, key=3 - len(repr(op.key)))
        ops.append(op)
    return History(ops)


def as_columns(some: History) -> History:
    """The same history, read from a file as columns."""
    ops = [replace(op, error=op.error[0]) if type(op.error) is list else op for op in some.ops]
    found = read(b"".join(map(line, ops)))
    assert found is not None
    return History.of(*found)


@pytest.mark.parametrize("keys", [1, 3, 9])
@pytest.mark.parametrize("early", [0, 2])
def test_plain_histories_are_encoded_as_the_plain_loop_does(
    keys: int, early: int, seeds: Seeds
) -> None:
    for seed in seeds(20):
        some = small(random.Random(seed), keys=keys, pairs=seed % 3 == 0)
        wanted = one_by_one(some, Loose(), "key", early)
        assert_same(by_columns(some, Loose(), "key", early), wanted)
        assert_same(by_columns(as_columns(some), Loose(), "key", early), wanted)


def test_plain_histories_of_which_something_is_unfit_are_left_to_the_loop(
    seeds: Seeds,
) -> None:
    unfit = 0
    for seed in seeds(30):
        some = small(random.Random(seed), keys=3, pairs=seed % 3 == 0)
        for model, split in ((CasRegister(), "key"), (VersionedRegister(), "key"), (Loose(), None)):
            for it in (some, as_columns(some)):
                found = by_columns(it, model, split)
                try:
                    wanted = ranked(encode(some, model, split))  # short: by the loop
                except Unfit:
                    unfit += 1
                    assert found is None
                else:
                    assert_same(found, wanted)
    assert unfit > 0.7 * seeds.cases


def test_values_of_columns_are_numbered_as_those_of_a_loop_are(seeds: Seeds) -> None:
    """Numbers may differ, but what is equal, and what is the initial value, does not."""
    kept = 0
    for seed in seeds(1000):
        rng = random.Random(seed)
        heads = unique_heads(rng)
        initial = rng.choice((None, 0, 5))
        coded, plain = coded_of(heads), Tasks([0], [1], [0], [0], heads)
        found = prepare(CasRegister(initial), Tasks([0], [1], [0], [0], coded))
        wanted = prepare(CasRegister(initial), plain)
        assert (found is None) == (wanted is None)
        if found is not None and wanted is not None:
            kept += 1
            assert renumbered(found._numbers) == renumbered(wanted._numbers)
    assert kept > seeds.cases / 7


def test_the_initial_value_is_looked_for_once_however_many_keys_there_are() -> None:
    """There may be as many objects as operations, and as many keys as that."""
    looks = 0

    class Counted(Objects):
        def __iter__(self) -> Any:
            nonlocal looks
            looks += 1
            return super().__iter__()

    heads = Coded(("read",), np.zeros((8, 50), np.int64), Counted(("a", True, 1.0)))
    for key in range(50):
        mine = heads[key : key + 1]
        found = [mine.code(it) for it in ("a", True, 1.0, "b", 1)]
        assert found == [coded(0), coded(1), coded(2), coded(3), 1]
    assert looks == 1


def unique_heads(rng: random.Random) -> list[Any]:
    """Distinct operations of a register that hardly ever write a value twice."""
    values = [None, 0, 5, 7, 10**9] if rng.random() < 0.5 else [None, *range(12)]
    heads = []
    for f in rng.choices(("read", "write", "cas", "refused"), k=rng.randrange(1, 7)):
        a, b, c = (rng.choice(values) for _ in range(3))
        value: Any = None if f == "read" else a if f == "write" else (a, b)
        result = (a, b) if f == "cas" else None if f == "write" else c
        heads.append((f, value, rng.choice((result, result, UNKNOWN))))
    return list(dict.fromkeys(heads))


def coded_of(heads: list[Any]) -> Coded:
    fs = ("read", "write", "cas", "refused")
    rows = [(fs.index(f), *two(value), *two(result), 0, 0, 0) for f, value, result in heads]
    return Coded(fs, np.ascontiguousarray(np.array(rows, np.int64).T), ())


def two(value: Any) -> tuple[int, int]:
    """A value as two numbers."""
    if value is UNKNOWN:
        return ABSENT, ABSENT
    first, second = value if isinstance(value, tuple) else (value, ABSENT)
    return NULL if first is None else first, NULL if second is None else second


def renumbered(numbers: Numbers) -> Any:
    """The same with numbers in the order in which they come, after that of the initial value."""
    names = {-1: -1, 0: 0}
    kind, old, new = (list(map(int, column)) for column in (numbers.kind, numbers.old, numbers.new))
    both = [names.setdefault(n, len(names)) for pair in zip(old, new, strict=True) for n in pair]
    assert all(n < numbers.count for n in old + new)
    return kind, both


class Owned(CasRegister):
    """A register that asks whose an operation is, and knows other words for some."""

    owned = True
    echoes = frozenset()
    fs = frozenset({"look", "write", "swap"})
    aliases = {"read": "look", "cas": "swap"}  # noqa: RUF012
    refusals = frozenset({"busy"})

    def refused(self, f: str, value: Any, observed: Any) -> Any:
        return f, value, observed


def test_bulk_encodes_owners_aliases_and_a_models_own_refusals(seeds: Seeds) -> None:
    for seed in seeds(30):
        some = history(random.Random(seed), keys=3)
        assert_same(by_columns(some, Owned(), "key"), one_by_one(some, Owned(), "key"))
        assert {t.f for key in one_by_one(some, Owned(), "key").tasks for t in key} <= Owned.fs
        owners = {op.process for op in some.ops}
        assert {t.value[0] for key in by_columns(some, Owned(), "key").tasks for t in key} <= owners


@pytest.mark.parametrize("name", MODELS)
def test_columns_are_to_every_model_what_the_plain_loop_says(name: str, seeds: Seeds) -> None:
    model = MODELS[name]()
    told = 0
    for seed in seeds(20):
        some = Drawn(random.Random(f"columns/{name}/{seed}"), model).history()
        for split in ("key", None):
            judge, split = division(some, model, split)
            try:
                wanted = ranked(one_by_one(some, judge, split))
            except Unfit:
                continue
            found = by_columns(some, judge, split)
            if found is not None:
                told += 1
                assert_same(ranked(found), wanted)
    assert told > 0.7 * seeds.cases


def long(*wrong: Op) -> History:
    """Enough operations for columns, then these."""
    fine = [Op(i, i, 0, OK if i % 2 else INVOKE, "write", i // 2, key="x") for i in range(5000)]
    return History([*fine, *wrong])


def test_long_history_with_what_is_unfit_is_refused_in_words() -> None:
    with pytest.raises(Unfit, match="operation 5000: the model has no 'cas'"):
        encode(long(Op(5000, 5000, 1, INVOKE, "cas", [1, 2])), Register(), "key")
    with pytest.raises(Unfit, match=r"operation 7: a cas takes \[old, new\], not 3"):
        encode(long(Op(7, 5000, 1, INVOKE, "cas", 3)), CasRegister(), "key")
    with pytest.raises(Unfit, match="operation 5000: write was called with 5 and answered ok"):
        wrong = Op(5000, 5000, 1, INVOKE, "write", 5), Op(5001, 5001, 1, OK, "write", 6)
        encode(long(*wrong), Register(), "key")
    with pytest.raises(Unfit, match="operation 0: called without a key, answered of key 'x'"):
        unsaid = [replace(op, key=UNSET) if op.type == INVOKE else op for op in long().ops]
        encode(History(unsaid), Register(), "key")
    with pytest.raises(Unfit, match="2 keys"):
        encode(long(Op(5000, 5000, 1, INVOKE, "write", 2, key="y")), Register(), None)


@pytest.mark.parametrize("process", [-5, 1 << 70])
def test_processes_of_unusual_numbers_are_not_left_out(process: int) -> None:
    rows = [("write", 1), ("write", 2), ("read", 1)]  # the last is stale
    ops = [
        Op(2 * i + k, 2 * i + k, process, type_, f, value)
        for i, (f, value) in enumerate(rows)
        for k, type_ in enumerate((INVOKE, OK))
    ]
    encode(long(), Register(), "key")  # from now on all are encoded by columns, if they can be
    assert len(encode(History(ops), Register(), "key").tasks[0]) == 3


def test_times_too_large_for_a_column_are_encoded_one_by_one() -> None:
    late = long(Op(5000, 1 << 70, 1, INVOKE, "write", 5, key="x"))
    assert encode(late, Register(), "key").tasks[0][-1] == Task(
        "write", 5, UNKNOWN, 5000, FOREVER, 5000
    )


def test_times_that_are_fractions_are_not_cut_off() -> None:
    """Those of one second would all be equal, and then nothing would come before anything."""
    some = history(random.Random(1))
    times = [replace(op, time=i / 100) for i, op in enumerate(some.ops)]  # type: ignore[arg-type]
    assert by_columns(History(times), CasRegister(), "key") is None


def test_what_is_no_number_is_the_same_as_itself() -> None:
    rows = [("write", float("nan"), float("nan")), ("read", None, float("nan"))]
    ops = [
        Op(2 * i + k, 2 * i + k, 0, type_, f, answer if k else value)
        for i, (f, value, answer) in enumerate(rows)
        for k, type_ in enumerate((INVOKE, OK))
    ]
    wanted = one_by_one(History(ops), CasRegister(), "key")
    assert meaningless(CasRegister(), wanted.tasks[0].classes) is None
    assert_same(by_columns(History(ops), CasRegister(), "key"), wanted)
    (_, written, _), (_, _, read) = wanted.tasks[0].classes
    assert same(written, read)
    assert same(written, pickle.loads(pickle.dumps(read)))  # as other processes have it
    assert not same(written, 1.0)


def test_columns_hold_the_tasks_they_were_made_of(seeds: Seeds) -> None:
    for seed in seeds(20):
        encoded = by_columns(history(random.Random(seed), keys=3), CasRegister(), "key")
        assert encoded is not None
        for found in encoded.tasks:
            tasks = list(found)
            again = columns(tasks)
            assert columns(again) is again
            assert repr(again) == repr(found) == repr(Tasks(*found.lists(), found.classes))
            assert repr([found[i] for i in range(len(found))]) == repr(tasks)
            for end in range(0, tasks[-1].call + 3, 3):
                cut = columns(until(tasks, end))
                for shorter in (columns(until(found, end)), columns(until(again, end))):
                    assert repr(shorter) == repr(cut)
                    assert len(shorter.classes) == len(cut.classes)


def test_a_read_that_was_called_with_its_key_is_for_the_plain_loop_to_refuse() -> None:
    lines = [Op(0, 0, 0, INVOKE, "read", [7, None]), Op(1, 1, 0, OK, "read", [7, None])]
    assert by_columns(History(lines), CasRegister(), "key") is None
