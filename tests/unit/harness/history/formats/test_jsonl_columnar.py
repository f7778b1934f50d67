"""Lines read as columns are those that msgspec reads, and what is not plain is left to it."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec import UNSET

from tests.support.seeds import Seeds
from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.formats import jsonl_columnar
from weaklink.harness.history.formats.assumptions import notes
from weaklink.harness.history.history import LONG, History, encode, load_jsonl
from weaklink.harness.history.interning import ABSENT, NULL
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, WATCH, Op
from weaklink.harness.store.history_loader import load

NUMBERS = (0, 1, -1, 9, 10, 12345678, 123456789, -99999999, 10**16, 10**18 - 1, -(10**18) + 1)


def read(data: bytes, *, whole: bool = False) -> History | None:
    """The history of plain lines, however few; None where some are not plain."""
    found = jsonl_columnar.read(data, whole=whole)
    return None if found is None else History.of(*found)


def plain_ops(rng: random.Random, size: int = 60) -> list[Op]:
    """The lines of a history whose values are plain; some are the nemesis's and a watch's."""
    ops: list[Op] = []
    open_: dict[int, Op] = {}
    time, process = 0, 0
    while len(ops) < size:
        time += rng.choice((0, 1, 20, 10**7, 10**9))
        i = len(ops)
        if rng.random() < 0.1:
            nemesis = Op(i, time, NEMESIS, INFO, rng.choice(("kill", "start")), {"did": ["n1"]})
            ops.append(rng.choice((nemesis, Op(i, time, WATCH, INFO, "watch", ["x", "/é"]))))
            continue
        slot = rng.randrange(5)
        if slot not in open_:
            f = rng.choice(("read", "write", "cas", "compare-and-set-é"))
            key = rng.choice((UNSET, 1, 1234567890))
            open_[slot] = Op(i, time, process + slot, INVOKE, f, value(rng), key=key)
            ops.append(open_[slot])
            continue
        asked = open_.pop(slot)
        type_ = rng.choice((OK, FAIL, INFO))
        error = rng.choice(("timeout", "é", "")) if type_ != OK else UNSET
        if type_ == INFO:
            process += rng.choice((0, 5, 100_000))
        done = Op(
            i, time, asked.process, type_, asked.f, value(rng), error, asked.key,
            node=rng.choice((UNSET, "n1", "n2")), session=rng.choice((UNSET, "0x1")),
            seq=rng.choice((UNSET, 3)), position=rng.choice((UNSET, 4294967446)),
            observed=rng.choice((UNSET, value(rng))),
        )  # fmt: skip
        ops.append(done)
    return ops


def value(rng: random.Random) -> Any:
    one, other = rng.choice((None, *NUMBERS)), rng.choice((None, *NUMBERS))
    return rng.choice((one, [one, other]))


def assert_same(found: History, wanted: History) -> None:
    assert list(found.ops) == list(wanted.ops)
    assert (found.partner, found.invoked) == (wanted.partner, wanted.invoked)
    assert (found.times, found.in_order) == (wanted.times, wanted.in_order)
    assert found.type_code.tolist() == wanted.type_code.tolist()
    assert found.time.tolist() == wanted.time.tolist()
    columns = found.columns
    assert columns is not None
    for i, op in enumerate(wanted.ops):
        if not op.is_client:
            assert columns.process[i] == -1 and columns.others[i] == op
            continue
        assert (columns.process[i], columns.fs[columns.f[i]]) == (op.process, op.f)
        assert pair_of(op.value) == (columns.a[i], columns.b[i])
        assert pair_of(op.observed) == (columns.seen_a[i], columns.seen_b[i])
        assert columns.errors[columns.error[i]] == (None if op.error is UNSET else op.error)
        assert columns.key[i] == (ABSENT if op.key is UNSET else op.key)


def pair_of(it: Any) -> tuple[int, int]:
    def one(part: Any) -> int:
        return NULL if part is None else part

    if it is UNSET:
        return ABSENT, ABSENT
    return (one(it[0]), one(it[1])) if isinstance(it, list) else (one(it), ABSENT)


def test_plain_lines_are_read_as_msgspec_reads_them(seeds: Seeds) -> None:
    for seed in seeds(30):
        ops = plain_ops(random.Random(seed), size=seed % 60 + 1)
        data = b"".join(map(encode, ops))
        for text in (data, data[:-1]):
            found = read(text)
            assert found is not None
            assert_same(found, History(ops))


def test_a_changed_byte_is_read_as_msgspec_reads_it_or_left_to_it(seeds: Seeds) -> None:
    """Whatever is read as columns is what a reader of JSON would have read."""
    decoder = msgspec.json.Decoder(Op)
    kept = 0
    for seed in seeds(250):
        rng = random.Random(seed)
        data = bytearray(b"".join(map(encode, plain_ops(rng, 8))))
        at = rng.randrange(len(data))
        change = bytes(
            rng.choices(b'0123456789-+.eE,:"{}[]\\ \n\t\r\x00\xc3nulx', k=rng.randrange(3))
        )
        data[at : at + rng.randrange(3)] = change
        found = read(bytes(data), whole=True)
        if found is not None:
            kept += 1
            ops = decoder.decode_lines(bytes(data))
            assert_same(found, History(ops))
    assert kept > seeds.cases / 12


@pytest.mark.parametrize(
    "line",
    [
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":01}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":-0}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1.5}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1000000000000000000}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":"x"}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":[1,2,3]}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1}\n'
        '{"index":1,"time":1,"process":0,"type":"ok","f":"re\\u0061d","value":1}',
        '{"index":0,"time":1,"process":0,"type":"begin","f":"read","value":1}',
        '{"time":1,"process":0,"type":"invoke","f":"read"}',
        '{"index":0,"time":1,"process":0,"type":"invoke","value":1}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1,"x":01}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1,"x":[1}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1"x":1}',
        '{"x":[1,2],"value":1,"x":"abcdefgh","process":0,"type":"invoke","f":"read"}',
        '{"index":0,"time":1,"process":-1,"type":"invoke","f":"read","value":1}',
        '{"index":0,"time":1,"process":"p","type":"invoke","f":"read","value":1}',
        '{"index":0,"time":1,"process":0,"type":"invoke","f":"read","value":1,"key":"k"}',
        '{"index":0,"time":1,"process":0,"type":"ok","f":"read","value":1}',
        "",
        "{",
    ],
)
def test_what_is_not_plain_is_left_to_msgspec(line: str) -> None:
    assert read(line.encode()) is None


STRANGE: tuple[Any, ...] = (
    7, -0.25, 1e-7, 12345678.12345678, None, True, "n1", 'a, "b": 1}', "é\\", "x" * 300,
    [], {}, [1, [{}, "]"]], {"value": 5, "time": {"x": ","}},
)  # fmt: skip


def as_others_write(ops: list[Op], rng: random.Random) -> bytes:
    """The same lines with members in another order, with spaces, members that mean nothing, and
    without some of those that need not be there."""
    left_out = rng.choice(((), (), ("index",), ("time",), ("index", "time")))
    strange = {name: rng.choice((STRANGE, *[[it] for it in STRANGE])) for name in ("id", "at", "é")}
    strange = dict(rng.sample(sorted(strange.items()), rng.randrange(4)))
    order, is_mixed = rng.random(), rng.random() < 0.2
    comma, colon = rng.choice(((",", ":"), (", ", ": "), (" , ", " : ")))
    lines = []
    for op in ops:
        row = {name: it for name, it in msgspec.to_builtins(op).items() if name not in left_out}
        if row["value"] is None and rng.random() < 0.5:
            del row["value"]
        row |= {name: rng.choice(its) for name, its in strange.items() if rng.random() < 0.9}
        names = sorted(row)
        random.Random(rng.random() if is_mixed else order).shuffle(names)
        found = [f"{json.dumps(name)}{colon}{json.dumps(row[name])}" for name in names]
        lines.append("{" + comma.join(found) + "}" + rng.choice(("", " ") if is_mixed else ("",)))
    return rng.choice(("\n", "\r\n")).join(lines).encode()


def outcome(path: Path, split_key: bool) -> Any:
    """What loading says: all that a history is, or the error."""
    try:
        found = load(path, split_key=split_key)
    except HistoryError as error:
        return str(error)
    assert found.columns is None or len(found.columns) == len(found)
    return list(found.ops), found.partner, found.invoked, found.times, found.timed, found.in_order


def test_lines_of_others_are_read_as_columns_and_mean_what_they_mean_one_by_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    path, kept = tmp_path / "x.jsonl", 0
    for seed in seeds(60):
        rng = random.Random(seed)
        data = bytearray(as_others_write(plain_ops(rng, rng.randrange(1, 20)), rng))
        if seed % 2:
            at = rng.randrange(len(data))
            data[at : at + rng.randrange(3)] = bytes(rng.choices(b'019-.e,:"{}[] \n\\nulx', k=1))
        path.write_bytes(data)
        split_key = rng.random() < 0.1
        monkeypatch.setattr("weaklink.harness.history.history.LONG", 1 << 60)
        wanted = outcome(path, split_key)
        monkeypatch.setattr("weaklink.harness.history.history.LONG", 0)
        assert outcome(path, split_key) == wanted
        found = read(bytes(data))
        if found is not None and found.timed and not isinstance(wanted, str):
            assert_same(found, History(list(found.ops)))
        kept += found is not None
    assert kept > seeds.cases / 3


def long_file(path: Path, *wrong: str) -> int:
    """Enough plain lines for columns, then these; how many there are."""
    f = "write"
    lines, size = [], 0
    while size < LONG:
        i = len(lines)
        lines.append(encode(Op(i, i, 0, OK if i % 2 else INVOKE, f, i // 2)).decode())
        size += len(lines[-1])
    path.write_text("".join(lines) + "\n".join(wrong))
    return len(lines)


def test_a_long_file_is_read_as_columns_and_its_ops_only_where_they_are_looked_at(
    tmp_path: Path,
) -> None:
    size = long_file(tmp_path / "x.jsonl")
    history = load(tmp_path / "x.jsonl")
    assert history.columns is not None
    assert len(history) == len(history.ops) == size
    assert history.ops[-1] == history.ops[size - 1] and history.ops[3].value == 1
    assert [op.index for op in history.ops[:5]] == list(range(5))
    with pytest.raises(IndexError):
        history.ops[size]
    assert size > 1000  # more than are read one by one
    assert [history.ops[i].index for i in range(size)] == list(range(size))


@pytest.mark.parametrize("left_out", [(), ("index",), ("index", "time")])
def test_a_long_file_of_others_is_read_as_columns_too(
    tmp_path: Path, left_out: tuple[str, ...]
) -> None:
    path = tmp_path / "x.jsonl"
    long_file(path)
    ours = load(path)
    with path.open("w") as file:
        for op in ours.ops:
            row = {"host": "a", **msgspec.to_builtins(op), "took": op.time / 7, "tags": [{}, "}"]}
            rest = {name: it for name, it in row.items() if name not in left_out}
            file.write(json.dumps(rest) + "\n")
    theirs = load(path)
    assert theirs.columns is not None
    assert theirs.timed == ("time" not in left_out)
    assert theirs.ops[5] == ours.ops[5] and theirs.ops == ours.ops


def test_values_of_a_long_file_are_split_where_they_hold_keys(tmp_path: Path) -> None:
    path = tmp_path / "x.jsonl"
    size = long_file(path)
    with pytest.raises(HistoryError, match=r"x\.jsonl:1: the value should be"):
        load(path, split_key=True)
    path.write_text(path.read_text().replace('"value":', '"value":[5,').replace("}", "]}"))
    assert load(path).columns is not None
    split = load(path, split_key=True)
    assert split.ops[size - 1].key == 5 and split.ops[2].value == 1
    path.write_text(path.read_text().replace("]}", '],"key":6}'))
    assert load(path, split_key=True).columns is not None
    assert load(path, split_key=True).ops[2].value == [5, 1]


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ("garbage\n", "JSON is malformed"),
        ('{"index":1,"time":', "the last line is cut short"),
        ('{"index":7,"time":7,"process":7,"type":"ok","f":"read"}', "has no operation open"),
        ('{"index":7,"time":7,"process":"x","type":"ok","f":"read"}', "process is 'x'"),
        ('{"index":7,"time":7,"process":7,"type":"okay","f":"read"}', "type is 'okay'"),
    ],
)
def test_what_is_wrong_in_a_long_file_is_named_with_its_line(
    tmp_path: Path, wrong: str, message: str
) -> None:
    path = tmp_path / "x.jsonl"
    size = long_file(path, wrong)
    with pytest.raises(HistoryError, match=f"x.jsonl:{size + 1}: .*{message}"):
        load_jsonl(path)


def test_what_is_noted_of_columns_is_what_is_noted_of_lines(seeds: Seeds) -> None:
    said = set()
    for seed in seeds(60):
        ops = plain_ops(random.Random(seed), size=seed % 20 + 1)
        found = read(b"".join(map(encode, ops)))
        assert found is not None and found.columns is not None
        assert notes(found) == notes(History(ops))
        assert found.columns.has_ok() == any(op.type == OK and op.is_client for op in ops)
        said.add((found.columns.ties() > 0, found.columns.gone_on() > 0, found.columns.has_ok()))
    assert {gone for _, gone, _ in said} == {False, True}
    assert {ties for ties, _, _ in said} == {ok for _, _, ok in said} == {False, True}
