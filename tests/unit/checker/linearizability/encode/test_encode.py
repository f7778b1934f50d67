"""The tasks of a history are what its lines say, at both speeds and however it was read."""

from __future__ import annotations

import pickle
import random
import re
from contextlib import suppress
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from tests.support.generators.any_model import Drawn
from tests.support.seeds import Seeds
from weaklink import MODELS
from weaklink.checker.base.op_queries import Unfit
from weaklink.checker.linearizability.checker import division
from weaklink.checker.linearizability.encode.encode import encode, join
from weaklink.checker.linearizability.encode.op_classes import WIDTH, Coded, Objects
from weaklink.checker.linearizability.encode.operations import (
    FOREVER,
    Task,
    Tasks,
    columns,
    in_turn,
    until,
)
from weaklink.checker.linearizability.encode.register_values import INITIAL, numbers_of
from weaklink.checker.models.base import DIFFERED, UNKNOWN, freeze, same, tag
from weaklink.checker.models.kv import Kv
from weaklink.checker.models.register import CasRegister, Register, VersionedRegister
from weaklink.harness.history.formats.jsonl_columnar import read
from weaklink.harness.history.history import Call, History, encode as line
from weaklink.harness.history.interning import coded
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, Op

pytestmark = pytest.mark.usefixtures("speed")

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


def meant(call: Call, model: Any, split: str | None) -> Any:
    """What an operation is to a model; None if it certainly did nothing."""
    op, done = call.invoke, call.last
    f = model.aliases.get(op.f, op.f)
    head: Any = f, freeze(op.value), freeze(done.value) if call.is_ok else UNKNOWN
    if call.is_failed:
        saw = UNKNOWN if done.observed is UNSET else freeze(done.observed)
        code = DIFFERED if done.code is None and saw is not UNKNOWN else done.code
        head = model.refused(*head[:2], saw) if code in model.refusals else None
    if head and model.owned:
        head = head[0], (op.process, head[1]), head[2]
    return join(op.key, head) if head and model.keyed and not split else head


def assert_right(some: History, model: Any, split: str | None, early: int = 0) -> None:
    """Each key has the operations that it should, and their ranks are in the order of time."""
    found = encode(some, model, split, early)
    calls = dict(zip(some.invoked, some.calls, strict=True))
    key = {at: tag(freeze(call.invoke.key)) if split else None for at, call in calls.items()}
    heads = {at: head for at, call in calls.items() if (head := meant(call, model, split))}
    assert (found.ops, found.ok) == (len(calls), sum(call.is_ok for call in calls.values()))
    turns = in_turn(
        (i, op.time, key[i if i in key else some.partner[i]], op.process, i in key)
        for i, op in enumerate(some.ops)
        if op.is_client and op.type != INFO and not early
    )

    def when(i: int) -> tuple[int, int, int]:
        time = some.ops[i].time - early * (i in heads and heads[i][0] == "read")
        return time, 1 if i in turns else 0 if i in key else 2, i

    by_key: dict[Any, list[int]] = {}
    for at in heads:
        by_key.setdefault(key[at], []).append(at)
    assert len(found.tasks) == len(by_key)
    for name, tasks in zip(found.keys, found.tasks, strict=True):
        ats = by_key.pop(key[tasks[0].at])
        given = some.ops[ats[0]].key
        assert same(name, freeze(given) if split and given is not UNSET else None)
        assert [task.at for task in tasks] == sorted(ats, key=when)
        assert all(repr((t.f, t.value, t.result)) == repr(heads[t.at]) for t in tasks)
        assert all(task.must != calls[task.at].is_unsure for task in tasks)
        assert sorted(map(repr, tasks.classes)) == sorted({repr(heads[at]) for at in ats})
        ranks = {t.at: t.call for t in tasks} | {some.partner[t.at]: t.ret for t in tasks if t.must}
        in_time = [ranks[i] for i in sorted(ranks, key=when)]
        assert in_time == sorted(set(in_time)) and in_time[-1] < tasks.events


@pytest.mark.parametrize("keys", [1, 3, 9])
@pytest.mark.parametrize("early", [0, 2])
def test_tasks_are_what_the_lines_say(keys: int, early: int, seeds: Seeds) -> None:
    for seed in seeds(30):
        some = history(random.Random(seed), keys=keys, plain=seed % 2 == 0)
        assert_right(some, CasRegister(), "key", early)


def test_all_keys_are_one_where_the_model_takes_them(seeds: Seeds) -> None:
    for seed in seeds(30):
        assert_right(history(random.Random(seed), keys=4), OfAllKeys(), None)


@pytest.mark.parametrize("keys", [1, 3])
def test_lines_need_neither_share_times_nor_stand_in_their_order(keys: int, seeds: Seeds) -> None:
    for seed in seeds(30):
        ops = history(random.Random(seed), keys=keys, plain=seed % 4 > 0).ops
        in_time = [replace(op, time=i) for i, op in enumerate(ops)]
        by_process = sorted(ops, key=lambda op: str(op.process))
        assert_right(History(in_time), CasRegister(), "key")
        assert_right(History(by_process), CasRegister(), "key")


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
def test_lines_that_were_read_as_columns_have_the_same_tasks(
    keys: int, early: int, seeds: Seeds
) -> None:
    for seed in seeds(20):
        some = small(random.Random(seed), keys=keys, pairs=seed % 3 == 0)
        assert_right(some, Loose(), "key", early)
        assert_right(as_columns(some), Loose(), "key", early)


def test_lines_that_were_read_as_columns_are_unfit_in_the_same_words(seeds: Seeds) -> None:
    unfit = 0
    for seed in seeds(30):
        some = small(random.Random(seed), keys=3, pairs=seed % 3 == 0)
        for model, split in ((CasRegister(), "key"), (VersionedRegister(), "key"), (Loose(), None)):
            try:
                assert_right(some, model, split)
            except Unfit as error:
                unfit += 1
                with pytest.raises(Unfit, match=re.escape(str(error))):
                    encode(as_columns(some), model, split)
            else:
                assert_right(as_columns(some), model, split)
    assert unfit > 0.7 * seeds.cases


def test_values_have_the_same_number_exactly_if_they_are_the_same(seeds: Seeds) -> None:
    """A list of two has two codes where it is written, but one where a compare-and-set names it."""
    for seed in seeds(200):
        rng = random.Random(seed)
        values = rng.sample([*VALUES, [0, 1], [0, 1], 10**30], 4)
        ops = []
        for op in history(rng, plain=True).ops:
            value = op.value and [values[int(it)] for it in op.value] if op.f == "cas" else op.value
            value = values[2 + value] if type(value) is int else value
            ops.append(replace(op, value=value))
        model = CasRegister(rng.choice(values))
        (tasks,) = encode(History(ops), model, "key").tasks
        numbers = numbers_of(model, tasks)
        pairs = {(tag(model.initial()[0]), INITIAL)}
        for (f, value, result), old, new in zip(
            tasks.classes, numbers.old, numbers.new, strict=True
        ):
            if f in ("write", "cas"):
                pairs.add((tag(value[1] if f == "cas" else value), new))
            if f == "cas" or (f == "refused" and result is UNKNOWN):
                pairs.add((tag(value[0]), old))
            elif f != "write" and result is not UNKNOWN:
                pairs.add((tag(result), old))
        assert len({value for value, _ in pairs}) == len(pairs)
        assert sorted(number for _, number in pairs) == list(range(numbers.count))


def test_the_initial_value_is_looked_for_once_however_many_keys_there_are() -> None:
    """There may be as many objects as operations, and as many keys as that."""
    looks = 0

    class Counted(Objects):
        def __iter__(self) -> Any:
            nonlocal looks
            looks += 1
            return super().__iter__()

    objects = Counted(("a", True, 1.0))
    for _ in range(50):
        mine = Coded(("read",), WIDTH * [0], objects)
        found = [mine.code(it) for it in ("a", True, 1.0, "b", 1)]
        assert found == [coded(0), coded(1), coded(2), coded(3), 1]
    assert looks == 1


class Owned(CasRegister):
    """A register that asks whose an operation is, and knows other words for some."""

    owned = True
    echoes = frozenset()
    fs = frozenset({"look", "write", "swap"})
    aliases = {"read": "look", "cas": "swap"}  # noqa: RUF012
    refusals = frozenset({"busy"})

    def refused(self, f: str, value: Any, observed: Any) -> Any:
        return f, value, observed


def test_owners_aliases_and_a_models_own_refusals_are_encoded(seeds: Seeds) -> None:
    for seed in seeds(30):
        assert_right(history(random.Random(seed), keys=3), Owned(), "key")


@pytest.mark.parametrize("name", MODELS)
def test_tasks_are_to_every_model_what_the_lines_say(name: str, seeds: Seeds) -> None:
    model = MODELS[name]()
    told = 0
    for seed in seeds(20):
        some = Drawn(random.Random(f"columns/{name}/{seed}"), model).history()
        for split in ("key", None):
            with suppress(Unfit):
                assert_right(some, *division(some, model, split))
                told += 1
    assert told > 0.7 * seeds.cases


def long(*wrong: Op) -> History:
    """Many operations, then these."""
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


@pytest.mark.parametrize("process", [-1, -5, 1 << 70])
def test_processes_of_unusual_numbers_are_not_left_out(process: int) -> None:
    rows = [("write", 1), ("write", 2), ("read", 1)]  # the last is stale
    ops = [
        Op(2 * i + k, 2 * i + k, process, type_, f, value)
        for i, (f, value) in enumerate(rows)
        for k, type_ in enumerate((INVOKE, OK))
    ]
    assert len(encode(History(ops), Register(), "key").tasks[0]) == 3


def test_times_may_be_too_large_for_a_column() -> None:
    late = long(Op(5000, 1 << 70, 1, INVOKE, "write", 5, key="x"))
    assert encode(late, Register(), "key").tasks[0][-1] == Task(
        "write", 5, UNKNOWN, 5000, FOREVER, 5000
    )


def test_times_that_are_fractions_are_not_cut_off() -> None:
    """Those of one second would all be equal, and then nothing would come before anything."""
    some = history(random.Random(1))
    times = [replace(op, time=i / 100) for i, op in enumerate(some.ops)]  # type: ignore[arg-type]
    assert_right(History(times), CasRegister(), "key")


def test_what_is_no_number_is_the_same_as_itself() -> None:
    rows = [("write", float("nan"), float("nan")), ("read", None, float("nan"))]
    ops = [
        Op(2 * i + k, 2 * i + k, 0, type_, f, answer if k else value)
        for i, (f, value, answer) in enumerate(rows)
        for k, type_ in enumerate((INVOKE, OK))
    ]
    wanted = encode(History(ops), CasRegister(), "key")
    (_, written, _), (_, _, read) = wanted.tasks[0].classes
    assert same(written, read)
    assert same(written, pickle.loads(pickle.dumps(read)))  # as other processes have it
    assert not same(written, 1.0)


def test_columns_hold_the_tasks_they_were_made_of(seeds: Seeds) -> None:
    for seed in seeds(20):
        encoded = encode(history(random.Random(seed), keys=3), CasRegister(), "key")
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


def test_a_read_that_was_called_with_its_key_is_refused() -> None:
    lines = [Op(0, 0, 0, INVOKE, "read", [7, None]), Op(1, 1, 0, OK, "read", [7, None])]
    with pytest.raises(Unfit, match="split them by key"):
        encode(History(lines), CasRegister(), "key")


def test_an_answer_may_echo_a_number_as_a_fraction() -> None:
    lines = [Op(0, 0, 0, INVOKE, "write", 1, key=2), Op(1, 1, 0, OK, "write", 1.0, key=2.0)]
    assert_right(History(lines), CasRegister(), "key")
