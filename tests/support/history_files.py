"""Generate history files with awkward syntax and values, and compare how they are loaded."""

from __future__ import annotations

import csv
import io
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from msgspec.structs import astuple

from weaklink.harness.base.errors import HistoryError
from weaklink.harness.history.history import History
from weaklink.harness.importers.file_loader import load_file
from weaklink.harness.importers.import_assumptions import describe_assumptions

_NUMBERS = (
    "0", "-0", "1", "-1", "1.0", "1.1", "1.10", "1e0", "-0.0", "1048576", "9" * 18, "9" * 19,
    str(2**60), str(-(2**62)), str(-(2**62) - 1), str(2**64 + 1),
)  # fmt: skip
_SHARED_ATOMS = (
    *_NUMBERS, "true", "false", '"1"', '"a"', '":a"', '""', '"é"', r'"\u00e9"', r'"\"]}\\"',
)  # fmt: skip
JSON_ATOMS = (*_SHARED_ATOMS, "null", '{"a": 1, "b": 2}', '{"b": 2, "a": 1}', '{"a": 1.0, "b": 2}')
EDN_ATOMS = (
    *_SHARED_ATOMS, "nil", ":a", "a", ":1", ":nil", ":é", ":a/b", "+1", "01", "1N", "1M", "1/2",
    "0x1f", "-", "##Inf", '"two\nlines ;"', '#inst "2020"', "#tag :a", "a.b$c_1#", "#{:a :b}",
    "#{[1 :a]}", "{[1] 2, 1 :a}", "#a.B{:x 1}", "(1 2)", '#object[a.B 0x1 "x"]', "; }\n 1",
    r"\a", r"\}", "#_ 2 1", "^:meta 1", "^{:a 1} [1]", "[1\u20032]", "#:a{:b 1}", ":r",
    '"r"', "#{1 true {:a 1.0}}", '#uuid "A"', "1/3", '{"a" :b}', "{:a 1}", "#'a/b",
)  # fmt: skip
CELL_ATOMS = (
    *JSON_ATOMS, "", "a", "007", "12e3", "1e999", "1.5e999", "9" * 400, "None", "True", "nan", "OK",
    "t", "'a'", "'1'", "'None'", "{1,a}", "{}", '"[1]"', '"true "', " 1", "1a", "1\u0661", r"\N",
    "'aNTb'", "'is True'", "'é.'", "{'a': [False, 1.10]}",
    "{1,20}", "{01,-0}", "{'a': 1}", "{1: None}", "1.00000000000000000001",
)  # fmt: skip


def generate_value(rng: Random, atoms: tuple[str, ...]) -> str:
    """Return the text of an atom, or of nested lists of atoms."""
    if rng.random() < 0.7:
        return rng.choice(atoms)
    return f"[{', '.join(generate_value(rng, atoms) for _ in range(rng.randrange(4)))}]"


def _generate_entries(rng: Random, atoms: tuple[str, ...], word: str) -> Iterator[dict[str, str]]:
    """Yield the text of each field of each entry. `word` is the format string for a name."""
    atoms = tuple(rng.sample(atoms, 8))
    omitted = rng.choice([[], [], [], ["index"], ["time"], ["index", "time"], ["process"], ["f"]])
    keys = rng.choice(["none", "none", "field", "pair", "both"])
    fs = rng.choice([["read", "write", "cas"], ["txn"]])
    pending: dict[int, str] = {}
    for i in range(rng.randint(1, 16)):
        process = rng.randrange(3)
        key = rng.choice(atoms)
        value = generate_value(rng, atoms)
        if process in pending:
            f = pending.pop(process)
            type_ = rng.choice(["ok", "ok", "fail", "info"])
        else:
            f = pending.setdefault(process, rng.choice(fs))
            type_ = "invoke"
        if f == "txn":
            value = f"[[{word.format(rng.choice(['r', 'w', 'append']))}, {key}, {value}]]"
        entry = {"index": str(i), "time": str(i + process), "process": str(process)}
        entry |= {"type": word.format(type_), "f": word.format(f)}
        entry["value"] = f"[{key}, {value}]" if keys in ("pair", "both") else value
        entry |= {"key": key} if keys in ("field", "both") else {}
        for name in rng.sample(["error", "observed", "position", "exception", "link"], i % 3):
            entry[name] = generate_value(rng, atoms)
        names = [name for name in rng.sample(list(entry), len(entry)) if name not in omitted]
        yield {name: entry[name] for name in names}
        if rng.random() < 0.1:
            entry.pop(rng.choice(["time", "value", "error", "key"]), None)
            yield entry | {"process": word.format("nemesis"), "type": word.format("info")}


def generate_edn(rng: Random) -> str:
    """Return an EDN history, which is usually well-formed."""
    tag = rng.choice(["", "#jepsen.history.Op"])
    comma = rng.choice([", ", " ", ",\r\n "])
    entries = [
        f"{tag}{{{comma.join(f':{name} {text}' for name, text in entry.items())}}}"
        for entry in _generate_entries(rng, EDN_ATOMS, ":{}")
    ]
    separator = rng.choice(["\n", "\n", "", " ; é {\n", " #_{:a 1}\n"])
    return rng.choice(["{}", "{}\n", "[{}]", "; [\n({})\n"]).format(separator.join(entries))


def generate_json(rng: Random) -> str:
    """Return a JSON history, which is usually well-formed."""
    entries = [
        "{" + ", ".join(f'"{name}": {text}' for name, text in entry.items()) + "}"
        for entry in _generate_entries(rng, JSON_ATOMS, '"{}"')
    ]
    return rng.choice(["\n".join(entries), "\r\n\n".join(entries), "[" + ",\n".join(entries) + "]"])


def generate_csv(rng: Random) -> str:
    """Return a table with one row per operation or per event, which is usually well-formed."""
    atoms = tuple(rng.sample(CELL_ATOMS, 5))
    are_events = rng.random() < 0.5
    names = ["process", "f", "type", "value", *(["time"] if are_events else ["start", "end"])]
    names += rng.sample(["key", "output", "old", "error", "node", "unused"], rng.randrange(4))
    time = rng.choice(["{}", "{}.25", "1790000000.{:03}", "2026-01-01T00:00:{:02}.5+01:00"]).format
    rows = []
    for i in range(rng.randint(1, 8)):
        row = {name: generate_value(rng, atoms) for name in names}
        row |= {"process": str(i % 3), "f": rng.choice(["read", "WRITE", "cas", "contains", "add"])}
        row |= {"type": rng.choice(["ok", "ok", "ok", "fail", "timeout", ""])}
        row |= {
            "start": time(i),
            "time": time(i + 2),
            "end": rng.choice(["", time(i + 3), time(i)]),
        }
        if are_events:
            rows.append(row | {"type": "invoke", "time": row["start"]})
        rows.append(row | {rng.choice(["value", "output", "node", "error"]): ""})
    file = io.StringIO()
    writer = csv.DictWriter(file, names, extrasaction="ignore", delimiter=rng.choice(",;\t"))
    writer.writeheader()
    writer.writerows(rng.choice([rows, rows[::-1], rng.sample(rows, len(rows))]))
    return file.getvalue()


GENERATORS = {"edn": generate_edn, "jsonl": generate_json, "csv": generate_csv}


def mutate_text(text: str, rng: Random) -> str:
    """Truncate `text`, or replace a few characters."""
    start = rng.randrange(len(text) + 1)
    if rng.random() < 0.1:
        return text[:start]
    inserted = "".join(rng.choices("019-+.eN,:;\"'#_^{}[]()\\ \n\x0b\xa0é", k=rng.randrange(3)))
    return text[:start] + inserted + text[start + rng.randrange(3) :]


def load_text(text: str, format: str, *, is_columnar: bool, **options: Any) -> History | str:
    """Load `text` as if it were a large or a small file, and return the history or the error."""
    threshold = 0 if is_columnar else 1 << 60
    with (
        tempfile.NamedTemporaryFile() as file,
        patch("weaklink.harness.history.history.COLUMNAR_MIN_BYTES", threshold),
    ):
        Path(file.name).write_bytes(text.encode())
        try:
            return load_file(file.name, format, **options)
        except HistoryError as error:
            return str(error).replace(file.name, "file")


def describe_loaded(history: History | str) -> Any:
    """Return everything that a checker can observe about a result of `load_text`."""
    if isinstance(history, str):
        return history
    ops = [
        (history.line_number(i), with_types(astuple(history.ops[i]))) for i in range(len(history))
    ]
    order = history.partner, history.times, history.tied_times(), history.fault_positions
    return ops, order, describe_assumptions(history), with_types(sorted(history.details.items()))


def with_types(value: Any) -> Any:
    """Return a form of `value` that is equal only to that of a value with the same types."""
    if isinstance(value, (list, tuple, dict, frozenset)):
        items = list(map(with_types, value.items() if isinstance(value, dict) else value))
        return type(value).__name__, sorted(items, key=repr) if type(value) is frozenset else items
    return type(value).__name__, repr(value)
