"""Typed options: declare them as a struct, and convert plain YAML data to it.

A component declares its options as one subclass of `Options`. The annotations drive validation
(`convert_options`), serialization (`dump_options`) and the JSON Schema of plans. They may use
`bool`, `int`, `float`, `str`, `None`, `UnsetType`, `Any`, `Literal`, enums, unions, lists, tuples,
sets, mappings, nested `Options`, msgspec `Meta` constraints and the annotated types defined here.

`msgspec.convert` is not enough here: it stops at the first error, reports the location only as
text, and rejects unions of untagged structs.
"""

from __future__ import annotations

import inspect
import math
import operator
import re
import sys
from collections import abc
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from enum import Enum, StrEnum
from functools import cache, partial
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    ClassVar,
    Literal,
    NamedTuple,
    TypeVar,
    Union,
    dataclass_transform,
    get_args,
    get_origin,
    get_type_hints,
)

from msgspec import NODEFAULT, UNSET, Meta, Struct, StructMeta, UnsetType, field

from weaklink.harness.base.durations import MS, Nanos, parse_duration, serialize_duration
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import UserError, suggest_spelling

T = TypeVar("T")
S = TypeVar("S", bound=Struct)
OptionPath = tuple[str | int, ...]


class OptionCode(StrEnum):
    """The stable code of a problem in a plan."""

    UNKNOWN_KEY = "unknown-key"
    MISSING_KEY = "missing-key"
    MISSING_PORT_PLACEHOLDER = "missing-port-placeholder"  # No `{client}` in a node's command.
    DUPLICATE_KEY = "duplicate-key"
    WRONG_TYPE = "wrong-type"
    OUT_OF_RANGE = "out-of-range"
    INVALID_VALUE = "invalid-value"
    UNKNOWN_NAME = "unknown-name"  # No such system, workload, fault, checker, node or service.
    CONFLICT = "conflict"  # Options that are valid alone cannot be combined.
    UNSUPPORTED = "unsupported"  # The system or driver lacks a capability.
    PLUGIN_FAILED = "plugin-failed"  # A `module:name` could not be imported or built.
    UNSET_VARIABLE = "unset-variable"
    INVALID_YAML = "invalid-yaml"
    UNREADABLE_FILE = "unreadable-file"
    EXTERNAL_REFERENCE = "external-reference"  # A variable in an env file points outside the run.


class OptionErrors(UserError, ValueError):
    """One or more invalid options. Catching this class also catches a single `OptionError`."""

    code: str = ErrorCode.INVALID_PLAN

    def __init__(self, errors: Iterable[OptionError]) -> None:
        self.errors = tuple(errors)
        super().__init__("\n".join(map(str, self.errors)))

    def __reduce__(self) -> tuple[Any, ...]:
        """Tell pickle to rebuild this exception from its list of errors."""
        return type(self), (self.errors,)

    def with_path_prefix(self, *prefix: str | int) -> OptionErrors:
        """Return the same errors with `prefix` prepended to each path."""
        return OptionErrors(
            OptionError((*prefix, *error.path), error.message, error.code) for error in self.errors
        )


class OptionError(OptionErrors):
    """An invalid option of a plan.

    Args:
        path: The keys and list indexes that lead to the option. Empty for the component itself.
        message: What is wrong. It does not repeat the path.
        code: The kind of problem.
    """

    code: OptionCode

    def __init__(
        self, path: Sequence[str | int], message: str, code: OptionCode = OptionCode.INVALID_VALUE
    ) -> None:
        self.path: OptionPath = (path,) if isinstance(path, str) else tuple(path)
        self.message = message
        self.code = code
        super().__init__([self])

    def __str__(self) -> str:
        return f"{format_path(self.path)}: {self.message}" if self.path else self.message

    def __reduce__(self) -> tuple[Any, ...]:
        """Tell pickle to rebuild this exception from its path, message and code."""
        return type(self), (self.path, self.message, self.code)


def raise_errors(errors: Iterable[OptionError]) -> None:
    """Raise the errors together as OptionErrors, if there are any."""
    if collected := list(errors):
        raise OptionErrors(collected)


@contextmanager
def collect_errors(errors: list[OptionError], *prefix: str | int) -> Iterator[None]:
    """Catch any OptionErrors that a `with` block raises, and append them to `errors`.

    The keys in `prefix` are prepended to the path of each error.
    """
    try:
        yield
    except OptionErrors as caught:
        errors += caught.with_path_prefix(*prefix).errors


def format_path(path: OptionPath) -> str:
    """Join the keys of an option's path with dots, as in `--set workload.keys=3`."""
    return ".".join(map(str, path))


class _KeywordOnly(StructMeta):
    """Applies `kw_only` to every subclass; msgspec does not inherit that setting."""

    def __new__(
        mcs, name: str, bases: tuple[type, ...], namespace: dict[str, Any], **config: Any
    ) -> _KeywordOnly:
        """Create a struct class whose fields are keyword-only by default."""
        config.setdefault("kw_only", True)
        return super().__new__(mcs, name, bases, namespace, **config)


@dataclass_transform(kw_only_default=True, frozen_default=True, field_specifiers=(field,))
class Options(Struct, metaclass=_KeywordOnly, frozen=True, forbid_unknown_fields=True):
    """Base class of option structs. Subclasses are frozen and keyword-only.

    Describe each field in an `Attributes:` section of the docstring; the JSON Schema quotes it.
    Checks across fields belong in `find_errors`. If that requires one of several keys, list them in
    `ALTERNATIVE_KEYS`, so that the JSON Schema requires one too.
    """

    ALTERNATIVE_KEYS: ClassVar[tuple[str, ...]] = ()

    def __post_init__(self) -> None:
        """Raise OptionErrors if `find_errors` reports any problem."""
        raise_errors(self.find_errors())

    def find_errors(self) -> Iterator[OptionError]:
        """Yield every problem that the types of the fields cannot express.

        This runs when the struct is constructed, so each field is already valid on its own.
        """
        return iter(())


class ScalarType:
    """A custom option type, used as `Annotated[T, ScalarType(...)]`.

    Args:
        expected: What the user should write, such as "a duration such as 10s".
        schema: The JSON Schema of the written form. Values that do not have its `type`, if it has
            one, are rejected before `parse` is called. Lists and mappings are allowed as types.
        parse: Converts the written form to `T`. Raises ValueError or OptionError.
        dump: The inverse of `parse`. By default the value is written unchanged.
    """

    def __init__(
        self,
        expected: str,
        schema: Mapping[str, Any],
        parse: Callable[[Any], Any],
        dump: Callable[[Any], Any] = lambda value: value,
    ) -> None:
        self.expected = expected
        self.schema = schema
        self.parse = parse
        self.dump = dump

    def __repr__(self) -> str:
        return f"ScalarType({self.expected!r})"


class OptionMarker(Enum):
    """Annotations that change how a list or a mapping is written."""

    ONE_OR_MANY = "one-or-many"
    EXTRA_KEYS = "extra-keys"
    KEY_ORDER = "key-order"


def _parse_duration(minimum: Nanos, value: str | float) -> Nanos:
    """Parse a duration option into nanoseconds. Raise OptionError if it is below `minimum`."""
    if not isinstance(value, str) and value < 0:
        raise OptionError((), f"expected 0 or more, got {value!r}", OptionCode.OUT_OF_RANGE)
    nanos = parse_duration(value)
    if nanos < minimum:
        bound = "more than 0" if minimum == 1 else f"at least {serialize_duration(minimum)}"
        raise OptionError((), f"expected {bound}, got {value!r}", OptionCode.OUT_OF_RANGE)
    return nanos


def _parse_signed_duration(value: str | float) -> Nanos:
    """Parse a duration that may be negative, such as "-5s". Its magnitude must be at least 1 ms."""
    if isinstance(value, str) and value.strip().startswith("-"):
        return -_parse_duration(MS, value.strip()[1:])
    if not isinstance(value, str) and value < 0:
        return -_parse_duration(MS, -value)
    return _parse_duration(MS, value)


DURATION_PATTERN = r"(\s*\d+(\.\d+)?\s*(ns|us|ms|s|m|h))+\s*"


class _DurationType(ScalarType):
    """The type of a duration, which a plan may write as a number of seconds."""


def _duration_type(parse: Callable[[Any], Nanos], sign: str = "", **bounds: float) -> ScalarType:
    schema = {"type": ["string", "number"], "pattern": f"^{sign}{DURATION_PATTERN}$", **bounds}
    return _DurationType("a duration such as 10s", schema, parse, serialize_duration)


Duration = Annotated[int, _duration_type(partial(_parse_duration, 0), minimum=0)]
"""The type of an option that is written as "10s" or in seconds, and held as integer nanoseconds."""
PositiveDuration = Annotated[int, _duration_type(partial(_parse_duration, 1), exclusiveMinimum=0)]
Period = Annotated[int, _duration_type(partial(_parse_duration, MS), minimum=0.001)]
SignedDuration = Annotated[int, _duration_type(_parse_signed_duration, r"\s*-?")]  # |x| >= 1 ms
Probability = Annotated[float, Meta(ge=0, le=1)]
MAX_COUNT = 100_000  # A typo must not exhaust the machine's memory.
Count = Annotated[int, Meta(ge=1, le=MAX_COUNT)]
# Text that is passed to the operating system: an argument, a path or the value of a variable.
OsString = Annotated[str, Meta(pattern=r"^[^\x00]*$", title="text without NUL characters")]
# A list in which a single item may be written without the brackets.
OneOrMany = Annotated[tuple[T, ...], OptionMarker.ONE_OR_MANY]
# A field that collects the keys which no other field of the struct declares.
ExtraKeys = Annotated[Mapping[str, T], OptionMarker.EXTRA_KEYS]
# A field that is not an option: it records the struct's keys in the order in which they are
# written.
KeyOrder = Annotated[tuple[str, ...], OptionMarker.KEY_ORDER]


def _format_environment_value(value: str | float) -> str:
    if "\0" in str(value):
        raise ValueError("expected text without NUL characters")
    return str(value).lower() if isinstance(value, bool) else str(value)


VariableName = Annotated[
    str, Meta(pattern=r"^[^=\x00]+$", title="a variable name without `=` or NUL characters")
]
EnvironmentValue = Annotated[
    str,
    ScalarType(
        "a string, a number or a boolean",
        {"type": ["string", "number", "boolean"], "pattern": r"^[^\x00]*$"},
        _format_environment_value,
    ),
]


def convert_options(cls: type[S], data: object) -> S:
    """Validate plain data and convert it to an option struct.

    Raises:
        OptionErrors: With every problem, each with its path relative to `data`.
    """
    converted: S = convert_value(cls, data)
    return converted


def convert_fields(
    cls: type[Struct], data: Mapping[str, Any]
) -> tuple[dict[str, Any], list[OptionError]]:
    """Convert each field of the struct `cls` from `data`, without stopping at invalid ones.

    Returns:
        The converted values of the valid fields by attribute name, and the errors of all other
            fields.
    """
    return _struct_shape(cls).convert_fields(data)


def convert_value(annotation: Any, data: object) -> Any:
    """Validate plain YAML data, and convert it to the type `annotation`. Raises OptionErrors."""
    return compile_shape(annotation).convert(data)


def dump_options(
    options: Struct, cls: type[Struct] | None = None, *, omit_defaults: bool = True
) -> dict[str, Any]:
    """Return plain data that `convert_options` converts back to an equal struct.

    If `cls` is given, only the fields of that base class are written.
    """
    return _struct_shape(cls or type(options)).dump_fields(options, omit_defaults=omit_defaults)


def default_options(cls: type[Struct]) -> dict[str, Any]:
    """Return the default of each optional field, as a plan would write it."""
    return {
        key: option.shape.dump(option.default)
        for key, option in _struct_shape(cls).fields.items()
        if not option.is_required and option.default is not UNSET
    }


def is_duration_option(cls: type[Struct], key: str) -> bool:
    """Return whether the struct `cls` has an option named `key` that takes a duration."""
    option = _struct_shape(cls).fields.get(key)
    if option is None:
        return False
    shapes = option.shape.members if isinstance(option.shape, UnionShape) else [option.shape]
    return any(
        isinstance(shape, ScalarShape) and isinstance(shape.scalar, _DurationType)
        for shape in shapes
    )


def options_type(factory: Callable[..., object]) -> type[Options] | None:
    """Return the `Options` subclass that annotates the factory's `options` parameter, or None."""
    while isinstance(factory, partial):
        factory = factory.func
    function = factory
    if not inspect.isroutine(factory):
        function = factory.__init__ if isinstance(factory, type) else type(factory).__call__  # type: ignore[misc]
    function = inspect.unwrap(function)
    annotation = getattr(function, "__annotations__", {}).get("options")
    if isinstance(annotation, str):
        try:  # Only this annotation: the others may name imports under TYPE_CHECKING.
            annotation = eval(annotation, function.__globals__)
        except (NameError, AttributeError, SyntaxError):
            return None
    return annotation if isinstance(annotation, type) and issubclass(annotation, Options) else None


def describe_value(value: object) -> str:
    """Describe a value for an error message, in YAML's terms."""
    if isinstance(value, Mapping):
        return "a mapping"
    if isinstance(value, (list, tuple)):
        return "a list"
    if isinstance(value, bool):
        return "true" if value else "false"
    return "null" if value is None else repr(value)


_JSON_TYPES: dict[str, type | tuple[type, ...]] = {
    "null": NoneType,
    "boolean": bool,
    "integer": int,
    "number": (int, float),
    "string": str,
    "array": (list, tuple),
    "object": Mapping,
}
_YAML_BOOLEANS = {True: ("yes", "on", "true"), False: ("no", "off", "false")}


def _has_json_type(value: object, name: str) -> bool:
    """Return whether `value` has the JSON type `name`. A boolean does not count as a number."""
    return isinstance(value, _JSON_TYPES[name]) and isinstance(value, bool) == (name == "boolean")


def _convert_all(items: Iterable[tuple[str | int, OptionShape, object]]) -> list[Any]:
    """Convert the value of each `(key, shape, value)` with its shape, and return the results.

    Raises:
        OptionErrors: With the errors of all invalid values, each under its key.
    """
    converted = []
    errors = list[OptionError]()
    for key, shape, value in items:
        try:
            converted.append(shape.convert(value))
        except OptionErrors as error:
            errors += error.with_path_prefix(key).errors
    if errors:
        raise OptionErrors(errors)
    return converted


class OptionShape:
    """The compiled form of an annotation. This base class is `Any`: it accepts every value."""

    expected = "any value"

    def accepts(self, data: object) -> bool:
        """Return whether YAML data has this option's basic type, ignoring its contents."""
        return True

    def rejects_keys(self, data: object) -> bool:
        """Return whether `data` is a mapping with a key that this type does not allow."""
        return False

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` could be a result of this shape's `convert` method.

        A union uses this to choose the member type that serializes the value.
        """
        return self.accepts(value)

    def convert(self, data: object) -> Any:
        """Validate YAML data, and convert it to the option's Python type. Raises OptionErrors."""
        if not self.accepts(data):
            message = f"expected {self.expected}, got {describe_value(data)}"
            raise OptionError((), message + self._quoting_hint(data), OptionCode.WRONG_TYPE)
        return self._convert(data)

    def _quoting_hint(self, data: object) -> str:
        """Return advice to quote a word such as `no` that YAML read as a boolean, or "".

        The advice is given only if the word would be valid for this option as a string.
        """
        if not isinstance(data, bool):
            return ""
        valid = []
        for word in _YAML_BOOLEANS[data]:
            with suppress(OptionErrors):
                self.convert(word)
                valid.append(f'"{word}"')
        hint = "; YAML reads the unquoted word as a boolean, so write {} in quotes"
        return hint.format(_join_alternatives(valid)) if valid else ""

    def _convert(self, data: Any) -> Any:
        return data

    def dump(self, value: Any) -> Any:
        """Convert an option's Python value back to plain YAML data: the inverse of `convert`."""
        return value


class PrimitiveShape(OptionShape):
    """None, a boolean, a number or a string."""

    def __init__(self, json_type: str, expected: str) -> None:
        self.json_type = json_type
        self.expected = expected

    def accepts(self, data: object) -> bool:
        """Return whether `data` has the JSON type that this option expects."""
        return _has_json_type(data, self.json_type)

    def _convert(self, data: Any) -> Any:
        """Return `data`, as a float if the option is a number. Reject infinity and NaN."""
        if self.json_type != "number":
            return data
        if not abs(data) <= sys.float_info.max:
            raise OptionError((), "expected a finite number", OptionCode.OUT_OF_RANGE)
        return float(data)


class ChoiceShape(OptionShape):
    """A `Literal` or an enum. `choices` pairs each written value with its converted value."""

    def __init__(self, values: Iterable[Any]) -> None:
        self.choices = [
            (choice.value if isinstance(choice, Enum) else choice, choice) for choice in values
        ]
        self.expected = _join_alternatives(describe_value(written) for written, _ in self.choices)

    def accepts(self, data: object) -> bool:
        """Return whether `data` has the same type as any of the allowed choices."""
        data = self.dump(data)
        return any(type(data) is type(written) for written, _ in self.choices)

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` is one of the allowed enum members or literals."""
        return any(type(value) is type(choice) and value == choice for _, choice in self.choices)

    def _convert(self, data: Any) -> Any:
        """Return the enum member or literal that `data` names, or raise OptionError."""
        data = self.dump(data)
        for written, value in self.choices:
            if type(data) is type(written) and data == written:
                return value
        hint = suggest_spelling(str(data), {str(written) for written, _ in self.choices})
        raise OptionError((), f"unknown value {describe_value(data)}: {hint}")

    def dump(self, value: Any) -> Any:
        """Return a choice as plain YAML data: an enum member's value, or the literal itself."""
        return value.value if isinstance(value, Enum) else value


class ScalarShape(OptionShape):
    """A custom type with its own parser."""

    def __init__(self, scalar: ScalarType, annotation: Any) -> None:
        self.scalar = scalar
        self.expected = scalar.expected
        self._annotation = annotation
        types = scalar.schema.get("type", list(_JSON_TYPES))
        self.json_types: Sequence[str] = [types] if isinstance(types, str) else types

    def accepts(self, data: object) -> bool:
        """Return whether `data` has one of the JSON types that the custom type's schema allows."""
        return any(_has_json_type(data, name) for name in self.json_types)

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` has the Python type that the custom parser returns."""
        cls = get_origin(self._annotation) or self._annotation
        if cls in (Any, Union, UnionType) or not isinstance(cls, type):
            return value is not None
        return isinstance(value, cls) and isinstance(value, bool) == (cls is bool)

    def _convert(self, data: Any) -> Any:
        """Parse `data` with the custom type's parser, reporting any failure as an OptionError."""
        try:
            return self.scalar.parse(data)
        except OptionErrors:
            raise
        except (ValueError, OverflowError, UserError) as error:
            raise OptionError((), str(error)) from None

    def dump(self, value: Any) -> Any:
        """Convert a parsed value back to YAML data with the custom type's serializer."""
        return self.scalar.dump(value)


_BOUNDS = (
    ("ge", operator.ge, "{} or more"),
    ("gt", operator.gt, "more than {}"),
    ("le", operator.le, "{} or less"),
    ("lt", operator.lt, "less than {}"),
)


class ConstrainedShape(OptionShape):
    """A shape with the constraints of a msgspec `Meta`, which apply to the converted value."""

    def __init__(self, inner: OptionShape, meta: Meta) -> None:
        self.inner = inner
        self.meta = meta
        self.expected = inner.expected

    def accepts(self, data: object) -> bool:
        """Return whether `data` has the option's basic type, ignoring the constraints."""
        return self.inner.accepts(data)

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` has the option's Python type, ignoring the constraints."""
        return self.inner.matches_converted(value)

    def _convert(self, data: Any) -> Any:
        """Convert `data` to the underlying type, then check its bounds, length and pattern."""
        value = self.inner.convert(data)
        meta = self.meta
        if value is None:
            return None
        if bound := self._violated_bound(value):
            actual = describe_value(data) if isinstance(value, (int, float)) else len(value)
            raise OptionError((), f"expected {bound}, got {actual}", OptionCode.OUT_OF_RANGE)
        if meta.pattern is not None and not re.search(meta.pattern, value):
            expected = meta.title or f"a string that matches {meta.pattern}"
            raise OptionError((), f"expected {expected}, got {describe_value(data)}")
        return value

    def _violated_bound(self, value: Any) -> str | None:
        """Describe the first constraint that `value` violates, or return None."""
        meta = self.meta
        for name, satisfies, text in _BOUNDS:
            if (bound := getattr(meta, name)) is not None and not satisfies(value, bound):
                return text.format(self.inner.dump(bound))
        if meta.multiple_of is not None and math.fmod(value, meta.multiple_of):
            return f"a multiple of {self.inner.dump(meta.multiple_of)}"
        if meta.min_length is not None and len(value) < meta.min_length:
            return f"a length of {meta.min_length} or more"
        if meta.max_length is not None and len(value) > meta.max_length:
            return f"a length of {meta.max_length} or less"
        return None

    def dump(self, value: Any) -> Any:
        """Convert a value back to YAML data, as the underlying unconstrained type does."""
        return self.inner.dump(value)


class ListShape(OptionShape):
    """A list, a set or a tuple of any length.

    With `allows_single`, one item may also be written without the enclosing list.
    """

    def __init__(self, item: OptionShape, container: type, *, allows_single: bool = False) -> None:
        self.item = item
        self.container = container
        self.allows_single = allows_single
        self.expected = f"a list or {item.expected}" if allows_single else "a list"

    def accepts(self, data: object) -> bool:
        """Return whether `data` is a list, or a single item where the brackets are optional."""
        return isinstance(data, (list, tuple)) or (self.allows_single and self.item.accepts(data))

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` is a list, a tuple or a set."""
        return isinstance(value, (list, tuple, abc.Set))

    def _convert(self, data: Any) -> Any:
        if not isinstance(data, (list, tuple)):
            return self.container([self.item.convert(data)])
        return self.container(_convert_all((i, self.item, item) for i, item in enumerate(data)))

    def dump(self, value: Any) -> Any:
        """Convert a list, tuple or set back to a YAML list. The items of a set are sorted."""
        items = [self.item.dump(item) for item in value]
        return sorted(items, key=str) if isinstance(value, abc.Set) else items


class TupleShape(OptionShape):
    """A tuple of fixed length."""

    def __init__(self, items: Sequence[OptionShape]) -> None:
        self.items = items
        self.expected = f"a list of {len(items)} items"

    def accepts(self, data: object) -> bool:
        """Return whether `data` is a list or a tuple, of any length."""
        return isinstance(data, (list, tuple))

    def _convert(self, data: Any) -> Any:
        """Convert a YAML list to a tuple, checking its length and the type at each position."""
        if len(data) != len(self.items):
            raise OptionError((), f"expected {self.expected}, got {len(data)}")
        return tuple(_convert_all(zip(range(len(data)), self.items, data, strict=True)))

    def dump(self, value: Any) -> Any:
        """Convert a tuple back to a YAML list."""
        return [shape.dump(item) for shape, item in zip(self.items, value, strict=True)]


class MappingShape(OptionShape):
    """A mapping whose keys the user chooses. Keys are always strings in a plan."""

    expected = "a mapping"

    def __init__(self, key: OptionShape, value: OptionShape) -> None:
        self.key = key
        self.value = value

    def accepts(self, data: object) -> bool:
        """Return whether `data` is a mapping."""
        return isinstance(data, Mapping)

    def _convert(self, data: Any) -> Any:
        """Convert each key and value of a YAML mapping, and return them as a dict."""
        parts = []
        for key, value in data.items():
            parts += [(key, self.key, key), (key, self.value, value)]
        converted = _convert_all(parts)  # Keys and values alternate.
        return dict(zip(converted[::2], converted[1::2], strict=True))

    def dump(self, value: Any) -> Any:
        """Convert each key and value of a mapping back to plain YAML data."""
        return {self.key.dump(k): self.value.dump(v) for k, v in value.items()}


class OptionField(NamedTuple):
    """One field of a struct: its attribute name, its shape, and its default or NODEFAULT."""

    name: str
    shape: OptionShape
    default: Any

    @property
    def is_required(self) -> bool:
        return self.default is NODEFAULT

    @property
    def is_optional_mapping(self) -> bool:
        """Whether this is a mapping that defaults to empty, so a plan may leave it blank."""
        return isinstance(self.shape, MappingShape) and self.default == {}


class _CompiledFields(NamedTuple):
    by_key: dict[str, OptionField]  # The ordinary fields, by their key in a plan.
    extra_keys: OptionField | None  # The field that collects undeclared keys.
    key_order_name: str  # The field that records the order of the keys, or "".


class StructShape(OptionShape):
    """A struct. Its fields are compiled on first use, so a struct may refer to itself."""

    expected = "a mapping"

    def __init__(self, cls: type[Struct]) -> None:
        self.cls = cls

    @property
    def fields(self) -> Mapping[str, OptionField]:
        """The struct's fields, indexed by the key that sets them in a plan file."""
        return _compile_fields(self.cls).by_key

    @property
    def extra_keys_field(self) -> OptionField | None:
        """The field that collects all keys which the struct does not declare, if it has one."""
        return _compile_fields(self.cls).extra_keys

    def accepts(self, data: object) -> bool:
        """Return whether `data` is a mapping, or already an instance of the struct class."""
        return isinstance(data, (Mapping, self.cls))

    def rejects_keys(self, data: object) -> bool:
        if not isinstance(data, Mapping) or self.extra_keys_field:
            return False
        return not data.keys() <= self.fields.keys()

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` is an instance of the struct class."""
        return isinstance(value, self.cls)

    def match_tags(self, data: Mapping[str, Any]) -> list[bool]:
        """Return, for each discriminator field in `data`, whether its value fits this struct.

        A discriminator (or tag) is a required field with a fixed set of choices. It selects one
        struct among the members of a union.
        """
        return [
            any(data[key] == written for written, _ in option.shape.choices)
            for key, option in self.fields.items()
            if key in data and option.is_required and isinstance(option.shape, ChoiceShape)
        ]

    def similarity(self, data: Mapping[str, Any]) -> tuple[int, ...]:
        """Return a sort key for how closely `data` resembles this struct. Higher is closer."""
        fields = self.fields
        wrong_tags = self.match_tags(data).count(False)
        is_given = [key in data for key, option in fields.items() if option.is_required]
        known = sum(key in fields for key in data)
        return sum(is_given) - wrong_tags, known, -wrong_tags, -is_given.count(False)

    def convert_fields(self, data: Mapping[str, Any]) -> tuple[dict[str, Any], list[OptionError]]:
        """Convert each field of the struct from `data`, without stopping at invalid ones.

        Returns:
            The converted values of the valid fields by attribute name, and the errors for invalid,
                unknown and missing keys.
        """
        fields = self.fields
        extra = self.extra_keys_field
        values = dict[str, Any]()
        errors = list[OptionError]()
        for key, value in data.items():
            if key in fields:
                if value is None and fields[key].is_optional_mapping:
                    continue
                try:
                    values[fields[key].name] = fields[key].shape.convert(value)
                except OptionErrors as error:
                    errors += error.with_path_prefix(key).errors
            elif extra is None:
                hint = (
                    suggest_spelling(str(key), set(fields))
                    if fields
                    else "no keys are allowed here"
                )
                errors.append(OptionError((key,), f"unknown key: {hint}", OptionCode.UNKNOWN_KEY))

        if name := _compile_fields(self.cls).key_order_name:
            values[name] = tuple(data)
        if extra is not None:
            try:
                others = {key: value for key, value in data.items() if key not in fields}
                values[extra.name] = extra.shape.convert(others)
            except OptionErrors as error:
                errors += error.errors
        errors += [
            OptionError((key,), "required, but missing", OptionCode.MISSING_KEY)
            for key, option in fields.items()
            if option.is_required and key not in data
        ]
        return values, errors

    def _convert(self, data: Any) -> Any:
        """Build an instance of the struct from a YAML mapping. Raises OptionErrors."""
        if isinstance(data, self.cls):
            return data
        values, errors = self.convert_fields(data)
        if errors:
            raise OptionErrors(errors)
        try:
            return self.cls(**values)
        except OptionErrors:
            raise
        except ValueError as error:
            raise OptionError((), str(error)) from None

    def dump(self, value: Any) -> Any:
        """Convert an option struct back to a YAML mapping, omitting fields with default values."""
        return dump_options(value)

    def dump_fields(self, value: Struct, *, omit_defaults: bool) -> dict[str, Any]:
        """Convert the fields of the struct `value` to plain YAML data, by their keys in a plan."""
        data = (
            self.extra_keys_field.shape.dump(getattr(value, self.extra_keys_field.name))
            if self.extra_keys_field
            else {}
        )
        for key, option in self.fields.items():
            field_value = getattr(value, option.name)
            # Python treats 0 and False as equal.
            is_same_kind = isinstance(field_value, bool) == isinstance(option.default, bool)
            is_default = is_same_kind and field_value == option.default
            if field_value is not UNSET and not (omit_defaults and is_default):
                data[key] = option.shape.dump(field_value)
        return dict(data)


class UnionShape(OptionShape):
    """A union. The first member that converts the data wins."""

    def __init__(self, members: Sequence[OptionShape]) -> None:
        self.members = members
        self.expected = _join_alternatives(
            member.expected for member in members if member is not _NULL_SHAPE
        )

    def accepts(self, data: object) -> bool:
        """Return whether `data` has the basic type of any member of the union."""
        return any(member.accepts(data) for member in self.members)

    def matches_converted(self, value: object) -> bool:
        """Return whether `value` has the Python type of any member of the union."""
        return any(member.matches_converted(value) for member in self.members)

    def _convert(self, data: Any) -> Any:
        """Convert `data` to the first member type of the union for which it is valid.

        If there is none, raise the errors of the member that the user most likely meant.
        """
        candidates = [member for member in self.members if member.accepts(data)]
        errors: dict[OptionShape, OptionErrors] = {}
        # Try the members that cannot succeed last, because their spelling hints are slow to find.
        for member in sorted(candidates, key=lambda member: member.rejects_keys(data)):
            try:
                return member.convert(data)
            except OptionErrors as error:
                errors[member] = error
        failures = [(member, errors[member]) for member in candidates]
        if len(failures) == 1:
            raise errors[candidates[0]]
        structs = [(shape, error) for shape, error in failures if isinstance(shape, StructShape)]
        if structs:
            raise self._closest_struct_errors(structs, data)
        if isinstance(data, (Mapping, list, tuple)):
            raise min((error for _, error in failures), key=lambda error: len(error.errors))
        raise OptionError((), f"expected {self.expected}, got {describe_value(data)}")

    @staticmethod
    def _closest_struct_errors(
        failures: Sequence[tuple[StructShape, OptionErrors]], data: Mapping[str, Any]
    ) -> OptionErrors:
        """Choose the errors to report when `data` is invalid for every struct in a union.

        These are the errors of the struct that `data` resembles most. If no key identifies a
        struct, the unknown or missing keys are reported instead. `failures` pairs each struct with
        the errors from converting `data` to it.
        """
        # A wrong tag rules out a member only if the tag is right for another member.
        has_tag = any(True in shape.match_tags(data) for shape, _ in failures)

        def resemblance(failure: tuple[StructShape, OptionErrors]) -> tuple[bool, tuple[int, ...]]:
            shape, _ = failure
            return has_tag and all(shape.match_tags(data)), shape.similarity(data)

        _, error = max(failures, key=resemblance)

        required = [
            [key for key, option in shape.fields.items() if option.is_required]
            for shape, _ in failures
        ]
        known_keys = {key for shape, _ in failures for key in shape.fields}
        if all(required):  # Every member has required keys, so only those select a member.
            is_selected = any(key in data for keys in required for key in keys)
        else:
            is_selected = not data or not known_keys.isdisjoint(data)
        if len(failures) == 1 or is_selected:
            return error

        # No key selects a member, so the errors of any single member would mislead.
        unknown = [
            OptionError(
                (key,),
                f"unknown key: {suggest_spelling(str(key), known_keys)}",
                OptionCode.UNKNOWN_KEY,
            )
            for key in data
            if key not in known_keys
        ]
        if unknown:
            return OptionErrors(unknown)
        keys = _join_alternatives(repr(keys[0]) for keys in required)
        return OptionError((), f"expected a mapping with {keys}", OptionCode.MISSING_KEY)

    def dump(self, value: Any) -> Any:
        """Convert `value` back to YAML data, using the first union member whose type it has."""
        return next(
            (member.dump(value) for member in self.members if member.matches_converted(value)),
            value,
        )


def _join_alternatives(texts: Iterable[str]) -> str:
    """Join the distinct strings as "a, b or c"."""
    *first, last = dict.fromkeys(texts)
    return f"{', '.join(first)} or {last}" if first else last


_NULL_SHAPE = PrimitiveShape("null", "null")
_SIMPLE_SHAPES: dict[Any, OptionShape] = {
    Any: OptionShape(),
    object: OptionShape(),
    None: _NULL_SHAPE,
    NoneType: _NULL_SHAPE,
    bool: PrimitiveShape("boolean", "true or false"),
    int: PrimitiveShape("integer", "an integer"),
    float: PrimitiveShape("number", "a number"),
    str: PrimitiveShape("string", "a string"),
}
_CONTAINERS: dict[Any, type] = {
    list: list,
    tuple: tuple,
    abc.Sequence: tuple,
    frozenset: frozenset,
    set: set,
    abc.Set: frozenset,
}


def compile_shape(annotation: Any) -> OptionShape:
    """Return the `OptionShape` that validates and converts YAML data for a type annotation.

    Raises:
        TypeError: If options cannot have that type.
    """
    origin = get_origin(annotation)
    args = get_args(annotation)
    if origin is Annotated:
        return _annotated_shape(args[0], args[1:])
    if origin in (Union, UnionType):
        members = [compile_shape(member) for member in args if member is not UnsetType]
        return members[0] if len(members) == 1 else UnionShape(members)
    if origin is Literal:
        return ChoiceShape(args)
    if origin is tuple and args[-1] is not ...:
        return TupleShape([compile_shape(item) for item in args])
    if origin in _CONTAINERS:
        return ListShape(compile_shape(args[0]), _CONTAINERS[origin])
    if origin in (dict, Mapping):
        return MappingShape(compile_shape(args[0]), compile_shape(args[1]))
    if annotation in _SIMPLE_SHAPES:
        return _SIMPLE_SHAPES[annotation]
    if isinstance(annotation, type) and issubclass(annotation, Enum):
        return ChoiceShape(annotation)
    if isinstance(annotation, type) and issubclass(annotation, Struct):
        return _struct_shape(annotation)
    raise TypeError(f"unsupported type for an option: {annotation!r}")


def _annotated_shape(base: Any, metadata: Sequence[object]) -> OptionShape:
    """Return the validator for `Annotated[base, *metadata]`, with its parser and constraints."""
    scalars = [item for item in metadata if isinstance(item, ScalarType)]
    if scalars:
        shape: OptionShape = ScalarShape(scalars[-1], base)
    elif OptionMarker.ONE_OR_MANY in metadata:
        shape = ListShape(compile_shape(get_args(base)[0]), tuple, allows_single=True)
    else:
        shape = compile_shape(base)
    for meta in metadata:
        if isinstance(meta, Meta):
            shape = ConstrainedShape(shape, meta)
    return shape


@cache
def _struct_shape(cls: type[Struct]) -> StructShape:
    return StructShape(cls)


@cache
def _compile_fields(cls: type[Struct]) -> _CompiledFields:
    """Build a validator for each field of the option struct `cls`."""
    hints = get_type_hints(cls, include_extras=True)
    names = cls.__struct_fields__
    defaults = cls.__struct_defaults__
    defaults = (NODEFAULT,) * (len(names) - len(defaults)) + defaults
    fields = {}
    extra = None
    key_order = ""
    for name, key, default in zip(names, cls.__struct_encode_fields__, defaults, strict=True):
        if type(default).__name__ == "Factory":  # How msgspec stores a mutable default.
            default = default.factory()
        option = OptionField(name, compile_shape(hints[name]), default)
        if OptionMarker.EXTRA_KEYS in getattr(hints[name], "__metadata__", ()):
            extra = option
        elif hints[name] == KeyOrder:
            key_order = name
        else:
            fields[key] = option
    return _CompiledFields(fields, extra, key_order)
