"""A history's lines sorted out into the tasks of each key, in one pass over their columns: what
checker/encode/encode.py does line by line, its slow twin."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from weaklink.checker.encode.kinds import OF, OF_KEY, OF_PROCESS, OWN, WHO, A, B, C, D, F
from weaklink.checker.encode.tasks import FOREVER
from weaklink.harness.columns import ABSENT, NULL
from weaklink.harness.op import FAIL, INFO, INVOKE, OK, TYPES

_INVOKE, _OK, _FAIL, _INFO = (TYPES.index(it) for it in (INVOKE, OK, FAIL, INFO))
_FOREVER, _ABSENT, _NULL = FOREVER, ABSENT, NULL
_GOLDEN, _MIX = np.uint64(0x9E3779B97F4A7C15), np.uint64(0xBF58476D1CE4E5B9)
_SHIFT = np.uint64(32)

# What an operation may be answered ok with: anything; what it was called with, or nothing; or, of
# those that are called with nothing, anything; or what it was called with, which tells nothing
FREE, ALIKE, SEEN, REPEATED = 0, 1, 2, 3
NAME, EVENTS, CLASSES, SIZE = range(4)  # of `keys` and `bounds`
ALL, OKS, TASKS, KINDS, KEYS = range(5)  # places of `counts`


class Lines(NamedTuple):
    """Columns of a HistoryColumns; and `order`, the lines in the order of their events, where that
    is not the order in which they stand, else nothing."""

    order: Any
    process: Any
    type: Any
    f: Any
    a: Any
    b: Any
    error: Any
    key: Any
    seen_a: Any
    seen_b: Any
    partner: Any


class InternedLines(NamedTuple):
    """The lines of a log, as InternedOps has them: what line i says stands at `which[i]` of `rows`,
    six numbers for each."""

    process: Any
    which: Any
    partner: Any
    rows: Any


class Meaning(NamedTuple):
    """What a model makes of them. `f` has a row for each f of the lines: its number among the
    model's names (-1: it does not know it), the number that it has where it was refused by a
    comparison (-1: that tells nothing), what it may be answered, and how many texts it is called
    with (0: with anything). `errors` has a row for each error: whether it is that of a comparison,
    and whether it is one where the refusal says what it saw."""

    f: Any
    errors: Any


class Sorted(NamedTuple):
    """The sorted tasks, key by key, the keys in the order of their first lines. `counts`: all
    operations, those answered ok, tasks, classes and keys, of which there are -1 where something is
    unfit. `bounds`, (4, keys + 1): the key, and where its events, classes and tasks begin, at last
    where they end. Of the tasks, by call, `call` and `ret`, their ranks among the events of the
    key, the place `at` of each, and `class_of`, its class among those of its key. `classes`, (8,
    n), as Coded has them."""

    counts: Any
    bounds: Any
    call: Any
    ret: Any
    at: Any
    class_of: Any
    classes: Any


class Unsorted(NamedTuple):
    """The tasks as they come: of each task `of` has the number of its key. `keys`, (4, n): the key,
    and how many events, classes and tasks it has. `counts`: all operations, those answered ok,
    tasks, classes and keys. Of each line `owner` has the task; `heads` and `names` are the hash
    tables. `classes`, (n, 8), have in a row what Coded has in a column: that is sooner written."""

    counts: Any
    keys: Any
    call: Any
    ret: Any
    at: Any
    classes: Any
    class_of: Any
    of: Any
    owner: Any
    heads: Any
    names: Any


def _key(name, keys, names, counts):  # type: ignore[no-untyped-def]
    """The number of a key, which may be a new one."""
    h = np.uint64(name) * _GOLDEN
    i = np.int64((h ^ h >> _SHIFT) & np.uint64(len(names) - 1))
    while names[i] > 0:
        if keys[NAME, names[i] - 1] == name:
            return np.int64(names[i] - 1)
        i = (i + 1) & (len(names) - 1)
    k = counts[KEYS]
    names[i] = k + 1
    keys[NAME, k], keys[EVENTS, k], keys[CLASSES, k], keys[SIZE, k] = name, 0, 0, 0
    counts[KEYS] += 1
    return k


def _class(f, a, b, c, d, who, k, table):  # type: ignore[no-untyped-def]
    """The class of an operation of key k, which may be a new one."""
    classes, heads = table.classes, table.heads
    h = np.uint64(a) * _GOLDEN ^ np.uint64(c + f)
    h = (h ^ h >> _SHIFT) * _MIX ^ np.uint64(b) * _GOLDEN ^ np.uint64(d + k)
    h = (h ^ h >> _SHIFT) * _GOLDEN ^ np.uint64(who)
    i = np.int64((h ^ h >> _SHIFT) & np.uint64(len(heads) - 1))
    while heads[i] > 0:
        x = heads[i] - 1
        if (
            classes[x, A] == a
            and classes[x, C] == c
            and classes[x, F] == f
            and classes[x, B] == b
            and classes[x, D] == d
            and classes[x, OF] == k
            and classes[x, WHO] == who
        ):
            return np.int64(x)
        i = (i + 1) & (len(heads) - 1)
    x = table.counts[KINDS]
    heads[i] = x + 1
    classes[x, F], classes[x, A], classes[x, B], classes[x, C], classes[x, D] = f, a, b, c, d
    classes[x, WHO], classes[x, OF], classes[x, OWN] = who, k, table.keys[CLASSES, k]
    table.keys[CLASSES, k] += 1
    table.counts[KINDS] += 1
    return x


def _is_odd(meant, a, b, c, d, is_ok):  # type: ignore[no-untyped-def]
    """Whether an operation is called with what it never is, or answered so."""
    echo, texts = meant[2], meant[3]
    if texts > 0 and (a >= _ABSENT or (b >= _ABSENT if texts == 2 else b != _ABSENT)):
        return True
    if not is_ok or echo == FREE or echo == REPEATED:
        return False
    if echo == SEEN and b == _NULL:
        return True  # a read that was called with its key
    is_null = a == _NULL and b == _ABSENT if echo == SEEN else c == _NULL and d == _ABSENT
    return not is_null and (a != c or b != d)


def _sort(lines, meaning, cas, whose, is_split, table):  # type: ignore[no-untyped-def]
    """Sort the lines out as they come; false where something is unfit."""
    keys, counts, owner = table.keys, table.counts, table.owner
    n = k = np.int64(0)
    for e in range(len(lines.type)):
        i = lines.order[e] if len(lines.order) else e
        if lines.process[i] < 0:
            continue
        if lines.type[i] != _INVOKE:
            t = owner[lines.partner[i]]
            if t >= 0 and lines.type[i] != _INFO:
                k = np.int64(table.of[t])
                table.ret[t] = keys[EVENTS, k]
                keys[EVENTS, k] += 1
            continue
        counts[ALL] += 1
        owner[i] = -1
        j = lines.partner[i]
        end = lines.type[j] if j >= 0 else _INFO
        how = lines.f[i]
        f, a, b, c, d = np.int64(meaning.f[how, 0]), lines.a[i], lines.b[i], _ABSENT, _ABSENT
        name = lines.key[i]
        if f < 0 or (f == cas and b == _ABSENT):
            return False
        if j >= 0 and lines.key[j] != name and lines.key[j] != _ABSENT:
            return False
        if end == _OK:
            counts[OKS] += 1
            c = _NULL
            if meaning.f[how, 2] != REPEATED:
                c, d = lines.a[j], lines.b[j]
        elif end == _FAIL:
            f = np.int64(meaning.f[how, 1])
            c, d = lines.seen_a[j], lines.seen_b[j]
            told = meaning.errors[lines.error[j]]
            if f < 0 or not (told[0] or (told[1] and c != _ABSENT)):
                continue
        who = np.int64(0)
        if whose == OF_PROCESS:
            who = lines.process[i]
        elif whose == OF_KEY:
            who = name
        if counts[KEYS] == 0 or keys[NAME, k] != name:
            if counts[KEYS] == 0 or is_split:
                k = _key(name, keys, table.names, counts)
            elif whose != OF_KEY:
                return False
        kinds = counts[KINDS]
        x = _class(f, a, b, c, d, who, k, table)
        is_new = counts[KINDS] > kinds  # what is odd is so whenever it is said
        if is_new and end != _FAIL and _is_odd(meaning.f[how], a, b, c, d, end == _OK):
            return False
        owner[i] = n
        table.call[n], table.ret[n], table.at[n] = keys[EVENTS, k], _FOREVER, i
        table.class_of[n], table.of[n] = table.classes[x, OWN], k
        keys[EVENTS, k] += 1
        keys[SIZE, k] += 1
        n += 1
    counts[TASKS] = n
    return True


def _order_keys(table, place):  # type: ignore[no-untyped-def]
    """Fill in of each key its place in the order of their first lines."""
    owner = table.owner
    place[: table.counts[KEYS]] = -1
    owner[:] = -1
    for t in range(table.counts[TASKS]):
        owner[table.at[t]] = table.of[t]
    count = 0
    for k in owner:
        if k >= 0 and place[k] < 0:
            place[k] = count
            count += 1


def _by_key(table, grouped):  # type: ignore[no-untyped-def]
    """Put all of one key together."""
    keys, classes, bounds = table.keys, table.classes, grouped.bounds
    place, count = table.names, table.counts[KEYS]
    _order_keys(table, place)
    bounds[:, 0] = 0
    for k in range(count):
        bounds[NAME, place[k]] = keys[NAME, k]
        for row in (EVENTS, CLASSES, SIZE):
            bounds[row, place[k] + 1] = keys[row, k]
    for k in range(count):
        for row in (EVENTS, CLASSES, SIZE):
            bounds[row, k + 1] += bounds[row, k]
    for k in range(count):
        keys[SIZE, k] = bounds[SIZE, place[k]]  # where the next of its tasks goes
    for t in range(table.counts[TASKS]):
        to = keys[SIZE, table.of[t]]
        keys[SIZE, table.of[t]] += 1
        grouped.call[to], grouped.ret[to], grouped.at[to] = table.call[t], table.ret[t], table.at[t]
        grouped.class_of[to] = table.class_of[t]
    for c in range(table.counts[KINDS]):
        to = bounds[CLASSES, place[classes[c, OF]]] + classes[c, OWN]
        for row in range(OWN + 1):
            grouped.classes[row, to] = classes[c, row]


def _sorted(lines, meaning, cas, whose, is_split):  # type: ignore[no-untyped-def]
    """See `sort`. Of each type there is one piece of memory where that will do: Numba takes half a
    second to compile how another one is had, and the system some time to give what is large."""
    n, spots = 1, 2
    for line in range(len(lines.type)):
        n += lines.type[line] == _INVOKE
    while spots < 2 * n:
        spots *= 2
    wide = np.empty(15 * n + KEYS + 1, np.int64)
    narrow = np.empty(2 * n + 2 * spots + len(lines.type), np.int32)
    counts, tables = wide[15 * n :], narrow[2 * n : 2 * n + 2 * spots]
    counts[:], tables[:] = 0, 0
    call, ret, at = wide[:n], wide[n : 2 * n], wide[2 * n : 3 * n]
    each, classes = wide[3 * n : 7 * n].reshape((4, n)), wide[7 * n : 15 * n].reshape((n, 8))
    table = Unsorted(
        counts, each, call, ret, at, classes, narrow[:n], narrow[n : 2 * n],
        narrow[2 * n + 2 * spots :], tables[:spots], tables[spots:],
    )  # fmt: skip
    if not _sort(lines, meaning, cas, whose, is_split, table):
        counts[KEYS] = -1
    n, kinds, keys = counts[TASKS], counts[KINDS], max(0, counts[KEYS])
    bounds = np.empty(4 * (keys + 1), np.int64).reshape((4, keys + 1))
    if keys < 2:  # all stand as they should
        for row in range(4):
            bounds[row, 0] = 0
            bounds[row, keys] = each[row, 0] if keys else 0
        bounds[NAME, 0] = bounds[NAME, keys]
        classes = classes.T[:, :kinds]
        return Sorted(counts, bounds, call[:n], ret[:n], at[:n], table.class_of[:n], classes)
    wide, class_of = np.empty(3 * n + 8 * kinds, np.int64), np.empty(n, np.int32)
    call, ret, at = wide[:n], wide[n : 2 * n], wide[2 * n : 3 * n]
    classes = wide[3 * n :].reshape((kinds, 8)).T
    _by_key(table, Sorted(counts, bounds, call, ret, at, class_of, classes))
    return Sorted(counts, bounds, call, ret, at, class_of, classes[:, :kinds])


def sort(lines, meaning, cas, whose, is_split):  # type: ignore[no-untyped-def]
    """Sort the lines out; `cas` is the number of compare-and-set among the names, `whose` what
    operations are told apart by, too, and with `is_split` each key is by itself. What is unfit is
    for the twin to say."""
    return _sorted(lines, meaning, cas, whose, is_split)


def sort_interned(log, meaning, cas, whose, is_split):  # type: ignore[no-untyped-def]
    """Sort the lines of a log, as `sort` does those of a sheet."""
    size = len(log.which)
    wide, narrow = np.empty(4 * size, np.int64).reshape((4, size)), np.empty(2 * size, np.int32)
    a, b, key, seen = wide[0], wide[1], wide[2], wide[3]
    f, error, types = narrow[:size], narrow[size:], np.empty(size, np.int8)
    for i in range(size):
        row = 6 * log.which[i]
        types[i], f[i] = log.rows[row], log.rows[row + 1]
        a[i], b[i] = log.rows[row + 2], log.rows[row + 3]
        error[i], key[i], seen[i] = log.rows[row + 4], log.rows[row + 5], _ABSENT
    lines = Lines(a[:0], log.process, types, f, a, b, error, key, seen, seen, log.partner)
    return _sorted(lines, meaning, cas, whose, is_split)
