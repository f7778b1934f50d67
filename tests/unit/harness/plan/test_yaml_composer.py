"""A plan means the same however an editor saved it, and one past a limit is refused."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.input_limits import (
    MAX_DEPTH,
    MAX_YAML_BYTES,
    MAX_YAML_CHARACTERS,
    MAX_YAML_VALUES,
)
from weaklink.harness.plan.parser import read_plan
from weaklink.harness.plan.yaml_composer import compose_document
from weaklink.harness.plan.yaml_source import parse_yaml_file

PLAN = """\
# Lease\u00a0: 2\u202fs
title: Caf\u00e9\u00a0\u200b\U0001f469\u200d\U0001f4bb
system: raft # The default.
workload: {name: register, keys: 2}
nemesis:
  - {fault: kill, targets:[n1]}
"""
NEEDS_LIBYAML = pytest.mark.skipif(not yaml.__with_libyaml__, reason="PyYAML lacks libyaml")


@pytest.fixture(params=[pytest.param(True, marks=NEEDS_LIBYAML), False], ids=["libyaml", "python"])
def either_parser(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    monkeypatch.setattr(yaml, "__with_libyaml__", request.param)
    compose_document.cache_clear()
    yield
    compose_document.cache_clear()


def parse(directory: Path, data: bytes) -> object:
    path = directory / "plan.yaml"
    path.write_bytes(data)
    return parse_yaml_file(path, {}, []).to_builtins()


@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.usefixtures("either_parser")
def test_encoding_and_line_ends_do_not_matter(encoding: str, newline: str, tmp_path: Path) -> None:
    data = f"\ufeff{PLAN}".replace("\n", newline).encode(encoding)
    assert parse(tmp_path, data) == parse(tmp_path, PLAN.encode()) == yaml.safe_load(PLAN)


@NEEDS_LIBYAML
def test_tabs_may_separate_words(tmp_path: Path) -> None:
    assert parse(tmp_path, b"a:\t1\t# One.\nb: [x,\ty]\t\n") == {"a": 1, "b": ["x", "y"]}


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (b"a: 1\nb: caf\xe9\nc: 2\n", ":2: not UTF-8 or UTF-16 text"),
        (b"a: 1\n\nb: \x1b[0m\n", ":3: not UTF-8 or UTF-16 text: .* characters are not allowed"),
        (b"a:\n\tb: 1\n", ":2: not YAML: found a tab"),
        (b"a: 1\nb:\xc2\xa0x\nc: 2\n", "Line 2 has a no-break space"),
    ],
)
@pytest.mark.usefixtures("either_parser")
def test_error_names_the_cause_and_the_line(data: bytes, message: str, tmp_path: Path) -> None:
    with pytest.raises(PlanError, match=message):
        parse(tmp_path, data)


def test_earlier_merged_mapping_takes_precedence(tmp_path: Path) -> None:
    text = "a: &a {x: 1, y: 1}\nb: &b {y: 2, z: 2}\nc: {<<: [*a, *b], x: 3}\n"
    assert parse(tmp_path, text.encode()) == yaml.safe_load(text)


@pytest.mark.parametrize(
    ("file", "name"),
    [("my plan.yaml", "my-plan"), ("latest.yaml", "latest-plan"), ("(.).yaml", "plan")],
)
def test_any_file_name_gives_a_valid_plan_name(file: str, name: str, tmp_path: Path) -> None:
    (tmp_path / file).write_text(PLAN, encoding="utf-8")
    assert read_plan(tmp_path / file).name == name


def repeat(item: str, count: int) -> str:
    return f"[{','.join([item] * count)}]"


WIDE_MAPPING = "{" + ",".join(f"k{index}: 0" for index in range(1000)) + "}"
PAST_LIMITS = {
    "size": ("#" * (MAX_YAML_BYTES + 1), "the limit is 8 MB"),
    "nesting": (f"a: {'[' * MAX_DEPTH}x{']' * MAX_DEPTH}", "nested more than 50 deep"),
    "brackets": ("[" * 400_000, "nested more than 50 deep"),
    "dashes": ("- " * 400_000, "nested more than 50 deep"),
    "values": (f"a: {repeat('x', 3 * MAX_YAML_VALUES)}", "100,000 values"),
    "aliases": (f"a: &a {repeat('x', 400)}\nb: {repeat('*a', 400)}", "100,000 values"),
    "merges": (f"a: &a {WIDE_MAPPING}\nb: {{<<: {repeat('*a', 20_000)}}}", "100,000 values"),
    "long value": (f"a: &a {'x' * 400_000}\nb: {repeat('*a', 20_000)}", "2,000,000 characters"),
    "long key": (f"a: &a {{{'x' * 1000}: 0}}\nb: {repeat('*a', 20_000)}", "2,000,000 characters"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PAST_LIMITS)
def test_file_past_a_limit_is_refused(name: str, tmp_path: Path) -> None:
    text, message = PAST_LIMITS[name]
    with pytest.raises(PlanError, match=message):
        parse(tmp_path, text.encode())


def test_file_at_the_limits_is_read(tmp_path: Path) -> None:
    assert parse(tmp_path, f"a: {'[' * (MAX_DEPTH - 1)}{']' * (MAX_DEPTH - 1)}".encode())
    value = "x" * (MAX_YAML_CHARACTERS - 1)
    assert parse(tmp_path, f"a: {value}".encode()) == {"a": value}
