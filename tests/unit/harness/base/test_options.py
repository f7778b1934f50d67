"""Conversion between plain data and option structs."""

from __future__ import annotations

import pickle
from collections.abc import Mapping
from enum import StrEnum
from functools import partial
from typing import Annotated, Any, Literal

import pytest
from msgspec import UNSET, Meta, UnsetType, field

from tests.support.options import option_errors
from tests.support.paths import ROOT
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.options import (
    Count,
    Duration,
    ExtraKeys,
    OneOrMany,
    OptionCode,
    OptionError,
    OptionErrors,
    Options,
    Period,
    PositiveDuration,
    Probability,
    ScalarType,
    SignedDuration,
    convert_options,
    convert_value,
    default_options,
    dump_options,
    options_type,
)


class Color(StrEnum):
    RED = "red"
    BLUE = "blue"


class GetOptions(Options):
    get: str
    retries: int = 0


class SqlOptions(Options):
    sql: str
    retries: int = 0


class RangeOptions(Options):
    low: int = 0
    high: int = 9

    def __post_init__(self) -> None:
        if self.low > self.high:
            raise OptionError(("low",), "exceeds `high`", OptionCode.CONFLICT)


HexInt = Annotated[int, ScalarType("a hex number", {"type": "string"}, partial(int, base=16), hex)]


class ExampleOptions(Options):
    timeout: Duration = SECOND
    keys: Count  # A required field may follow an optional one.
    color: Color = Color.RED
    mask: HexInt = 0
    names: OneOrMany[str] = ()
    ranges: Mapping[str, RangeOptions] = {}
    request: GetOptions | SqlOptions | None = None
    limit: int | bool | UnsetType = UNSET
    start: Duration = field(default=0, name="from")


class ExtraKeyOptions(Options):
    total: int = 0
    others: ExtraKeys[Period] = field(default_factory=dict)


EXAMPLE_DATA = {
    "timeout": "250ms",
    "keys": 3,
    "color": "blue",
    "mask": "0xff",
    "names": ["a", "b"],
    "ranges": {"a": {"low": 1}},
    "request": {"sql": "select 1"},
    "limit": False,
    "from": "2s",
}


def test_data_is_converted_and_dumped_back() -> None:
    options = convert_options(ExampleOptions, EXAMPLE_DATA)
    assert options == ExampleOptions(
        timeout=250 * MS,
        keys=3,
        color=Color.BLUE,
        mask=255,
        names=("a", "b"),
        ranges={"a": RangeOptions(low=1)},
        request=SqlOptions(sql="select 1"),
        limit=False,
        start=2 * SECOND,
    )
    assert dump_options(options) == EXAMPLE_DATA


def test_defaults_are_dumped_only_on_request() -> None:
    defaults = default_options(ExampleOptions)
    assert (defaults["timeout"], defaults["color"]) == ("1s", "red")
    assert defaults.keys().isdisjoint({"keys", "limit"})
    assert dump_options(ExampleOptions(keys=1)) == {"keys": 1}
    assert dump_options(ExampleOptions(keys=1), omit_defaults=False) == {"keys": 1, **defaults}


def test_all_errors_are_reported_with_their_paths() -> None:
    data = {
        "timeot": "1s",
        "color": "green",
        "mask": "xyz",
        "names": ["a", 1, None],
        "ranges": {"a": {"low": 10}, "b": {"hi": 1}},
    }
    assert option_errors(convert_options, ExampleOptions, data) == [
        ("timeot", "unknown-key"),
        ("color", "invalid-value"),
        ("mask", "invalid-value"),
        ("names.1", "wrong-type"),
        ("names.2", "wrong-type"),
        ("ranges.a.low", "conflict"),
        ("ranges.b.hi", "unknown-key"),
        ("keys", "missing-key"),
    ]


@pytest.mark.parametrize(("data", "suggestion"), [({"kes": 1}, "keys"), ({"color": "blu"}, "blue")])
def test_misspelling_gets_a_suggestion(data: dict[str, Any], suggestion: str) -> None:
    with pytest.raises(OptionErrors) as raised:
        convert_options(ExampleOptions, data)
    assert repr(suggestion) in raised.value.errors[0].message


@pytest.mark.parametrize(
    ("annotation", "data", "value"),
    [
        (Duration, 0, 0),
        (Duration, 1.5, 1500 * MS),
        (Period, "1ms", MS),
        (SignedDuration, "-2s", -2 * SECOND),
        (SignedDuration, -2, -2 * SECOND),
        (Probability, 1, 1.0),
        (OneOrMany[Duration], "1s", (SECOND,)),
        (tuple[str, Duration], ["a", 1], ("a", SECOND)),
        (Literal["all"] | Count, 2, 2),
        (Annotated[Duration | None, Meta(le=SECOND)], None, None),
    ],
)
def test_valid_value(annotation: Any, data: object, value: object) -> None:
    converted = convert_value(annotation, data)
    assert converted == value and type(converted) is type(value)


@pytest.mark.parametrize(
    ("annotation", "data", "code"),
    [
        (int, True, "wrong-type"),
        (int, 1.0, "wrong-type"),
        (bool, 1, "wrong-type"),
        (str, 1, "wrong-type"),
        (Literal[1], True, "wrong-type"),
        (float, float("nan"), "out-of-range"),
        (Duration, True, "wrong-type"),
        (Duration, "10", "invalid-value"),
        (Duration, -1, "out-of-range"),
        (PositiveDuration, "0s", "out-of-range"),
        (Period, "999us", "out-of-range"),
        (SignedDuration, "-1us", "out-of-range"),
        (Annotated[Duration, Meta(le=SECOND)], "2s", "out-of-range"),
        (Probability, 1.01, "out-of-range"),
        (Count, 0, "out-of-range"),
        (Annotated[list[int], Meta(min_length=1)], [], "out-of-range"),
        (Annotated[str, Meta(pattern="^a")], "b", "invalid-value"),
        (tuple[int, int], [1], "invalid-value"),
        (Literal["all"] | Count, 0, "out-of-range"),
        (RangeOptions, [], "wrong-type"),
    ],
)
def test_invalid_value(annotation: Any, data: object, code: str) -> None:
    assert option_errors(convert_value, annotation, data) == [("", code)]


@pytest.mark.parametrize(
    ("data", "errors"),
    [
        ({"sql": "x", "retries": "x"}, [("retries", "wrong-type")]),
        ({"sql": "x", "retrys": 1}, [("retrys", "unknown-key")]),
        ({"sqll": "x"}, [("sqll", "unknown-key")]),
        ({"retries": 1}, [("", "missing-key")]),
    ],
)
def test_union_reports_the_errors_of_the_closest_struct(data: object, errors: object) -> None:
    assert option_errors(convert_value, GetOptions | SqlOptions, data) == errors


def test_extra_keys_are_collected_and_validated() -> None:
    options = convert_options(ExtraKeyOptions, {"total": 1, "a": "1s"})
    assert (options.others, dump_options(options)) == ({"a": SECOND}, {"a": "1s", "total": 1})
    assert option_errors(convert_options, ExtraKeyOptions, {"a": 0}) == [("a", "out-of-range")]


def test_options_type_reads_only_the_annotation_of_options() -> None:
    def function(options: RangeOptions, other: NotImported) -> None: ...  # noqa: F821

    def untyped(options: Mapping[str, Any]) -> None: ...

    class Component:
        def __init__(self, nodes: int, options: RangeOptions) -> None: ...

    assert options_type(function) is options_type(partial(function, other=1)) is RangeOptions
    assert options_type(Component) is RangeOptions
    assert options_type(untyped) is options_type(dict) is None


def test_errors_survive_pickling() -> None:
    errors = OptionError(("a", 0), "text", OptionCode.CONFLICT).with_path_prefix("b")
    (copy,) = pickle.loads(pickle.dumps(errors)).errors
    assert (copy.path, copy.message, copy.code) == (("b", "a", 0), "text", "conflict")


def test_every_code_is_documented() -> None:
    page = (ROOT / "docs/generated/codes.md").read_text()
    assert [code for code in OptionCode if f"`{code}`" not in page] == []


@pytest.mark.parametrize(
    ("annotation", "data", "suggested"),
    [
        (Literal["always", "no"], False, ["no"]),
        (Literal["on", "off"] | None, True, ["on"]),
        (str, False, ["no", "off", "false"]),
        (Literal["always", "no"], True, []),
        (Duration, False, []),
    ],
)
def test_quotes_are_suggested_for_a_string_that_yaml_read_as_a_boolean(
    annotation: Any, data: bool, suggested: list[str]
) -> None:
    with pytest.raises(OptionError) as raised:
        convert_value(annotation, data)
    assert raised.value.message.split('"')[1::2] == suggested


class Circle(Options):
    kind: Literal["circle"]
    radius: int


class Square(Options):
    kind: Literal["square"]
    side: int


def test_valid_tag_selects_the_member_of_a_union() -> None:
    errors = option_errors(convert_value, Circle | Square, {"kind": "square", "radius": 1})
    assert errors == [("radius", "unknown-key"), ("side", "missing-key")]
