"""Custom operations: request templates whose values are drawn anew for each invocation.

`{unique}` is a number that no other invocation has, `{1..5}` is a number in that range,
`{red|green}` is one of those words, and `{order.id}` is the `id` that an earlier `order` sent or
captured. A value is named after the JSON field that it fills, unless the template names it:
`{amount=1..100}`. Within one invocation, equal placeholders have equal values.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator, Mapping
from random import Random
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import nearest
from weaklink.harness.base.options import (
    KeyOrder,
    OptionCode,
    OptionError,
    convert_options,
    raise_errors,
)
from weaklink.harness.contracts.requests import ServiceRequest
from weaklink.harness.contracts.workload import WorkloadOptions

UNIQUE = "unique"
DRAWN = re.compile(
    r"\{(?:([a-z_]\w*)=)?(unique|-?\d+\.\.-?\d+|[\w-]+(?:\|[\w-]+)+|[a-z][\w-]*\.\w+)\}"
)
REMEMBERED = 1_000  # operations of a kind that later ones may take a value of
COUNT = "count"  # {order.count}: how many there were

OperationName = Annotated[str, Meta(pattern=r"^[a-z][\w-]*$", title="a name such as order")]


class OperationOptions(ServiceRequest):
    """A custom operation: a request with placeholders such as `{unique}` or `{1..5}`.

    Attributes:
        weight: How often the operation is chosen, relative to the others.
    """

    weight: Annotated[float, Meta(gt=0)] = 1.0
    key_order: KeyOrder = ()  # Values are named and drawn in the order in which they are written.


class OperationsOptions(WorkloadOptions):
    """Custom operations against the plan's own services. The plan's properties judge them.

    Attributes:
        operations: The operations, by name.
    """

    operations: Annotated[Mapping[OperationName, OperationOptions], Meta(min_length=1)]


class OperationTemplate(Struct, frozen=True):
    """A parsed custom operation.

    Attributes:
        name: The name of the operation, which is the `f` of its invocations.
        request: The request, in which each generated value is a plain `{name}` placeholder.
        draws: The expression that generates each value, by name.
    """

    name: str
    request: OperationOptions
    draws: Mapping[str, str]

    @property
    def sources(self) -> frozenset[str]:
        """The operations that must have succeeded before this one can be invoked."""
        return frozenset(word.partition(".")[0] for word in self.draws.values() if is_earlier(word))

    @property
    def fields(self) -> frozenset[str]:
        """The names of the generated and the captured values."""
        return frozenset((*self.draws, *self.request.capture))


def is_earlier(word: str) -> bool:
    """Whether a word stands for something of an earlier operation.

    >>> is_earlier("order.id"), is_earlier("1..5"), is_earlier("a|b")
    (True, False, False)
    """
    return "." in word and ".." not in word


def custom_operations(workload_options: Mapping[str, Any]) -> dict[str, OperationTemplate]:
    """Return the `operations` in the options of any workload. Raises OptionErrors."""
    if "operations" not in workload_options:
        return {}
    data = {"operations": workload_options["operations"]}
    return parse_operations(convert_options(OperationsOptions, data))


def parse_operations(options: OperationsOptions) -> dict[str, OperationTemplate]:
    """Parse the templates of a workload's operations.

    Raises:
        OptionErrors: If an operation refers to an unknown operation or field, if a range is
            reversed, or if every operation depends on another one.
    """
    templates = {name: _parse_operation(name, it) for name, it in options.operations.items()}
    raise_errors(
        error
        for name, template in templates.items()
        for expression in template.draws.values()
        for error in _check_expression(("operations", name), expression, templates)
    )
    if all(template.sources for template in templates.values()):
        message = "every operation uses a value of another one, so none can run first"
        raise OptionError(("operations",), message, OptionCode.CONFLICT)
    return templates


def _check_expression(
    path: tuple[str | int, ...], expression: str, templates: Mapping[str, OperationTemplate]
) -> Iterator[OptionError]:
    first, is_range, last = expression.partition("..")
    if is_range and int(first) > int(last):
        message = f"the range {{{expression}}} is empty; write {{{last}..{first}}}"
        yield OptionError(path, message, OptionCode.OUT_OF_RANGE)
    elif is_earlier(expression):
        yield from check_reference(path, expression, templates)


def check_reference(
    path: tuple[str | int, ...], reference: str, templates: Mapping[str, OperationTemplate]
) -> Iterator[OptionError]:
    """Yield an error if `reference`, such as "order.id", names an unknown operation or field."""
    name, _, field = reference.partition(".")
    if name not in templates:
        message = f"there is no operation {name!r}: {nearest(name, set(templates))}"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
    elif field not in templates[name].fields:
        known = ", ".join(sorted(templates[name].fields)) or "none"
        message = f"{name} has no field {field!r}: it has {known}; use `capture` to add one"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _parse_operation(name: str, options: OperationOptions) -> OperationTemplate:
    draws: dict[str, str] = {}
    keys = options.key_order or options.__struct_fields__
    named = {key: _named(getattr(options, key), draws, key) for key in keys}
    return OperationTemplate(name, replace(options, **named), draws)


def _named(template: Any, draws: dict[str, str], field: str) -> Any:
    """The template with a name for each word that is drawn, which `draws` then has."""
    if isinstance(template, Mapping):
        return {
            _named(key, draws, ""): _named(part, draws, str(key)) for key, part in template.items()
        }
    if isinstance(template, list):
        return [_named(part, draws, "") for part in template]
    if not isinstance(template, str):
        return template
    alone = DRAWN.fullmatch(template)

    def name(match: re.Match[str]) -> str:
        own, word = match.groups()
        known = next((name for name, drawn in draws.items() if drawn == word), None)
        if own is None and known is not None:
            return f"{{{known}}}"
        of_field = field if alone and re.fullmatch(r"[^\W\d]\w*", field) else ""
        called = own or of_field or re.sub(r"\W+", "_", word).strip("_")
        called = f"_{called}" if called[0].isdigit() else called
        while draws.get(called, word) != word:
            called += "_"
        draws[called] = word
        return f"{{{called}}}"

    return DRAWN.sub(name, template)


class Drawer:
    """Draws operations of these kinds, by their weights, and remembers what came of them."""

    def __init__(self, kinds: Mapping[str, OperationTemplate], rng: Random) -> None:
        self._kinds, self._rng = kinds, rng
        needed = frozenset().union(*(kind.sources for kind in kinds.values()))
        self._known: dict[str, deque[Mapping[str, Any]]] = {
            name: deque(maxlen=REMEMBERED) for name in needed
        }
        self._unique = 0

    def draw(self) -> tuple[str, dict[str, Any]]:
        """A kind of which all that it needs is there, and its values by name."""
        able = [k for k in self._kinds.values() if all(self._known[s] for s in k.sources)]
        kind = self._rng.choices(able, [one.request.weight for one in able])[0]
        earlier = {source: self._rng.choice(self._known[source]) for source in sorted(kind.sources)}
        self._unique += 1
        values = {name: self._value(word, earlier) for name, word in kind.draws.items()}
        return kind.name, values

    def _value(self, word: str, earlier: Mapping[str, Mapping[str, Any]]) -> Any:
        if word == UNIQUE:
            return self._unique
        if is_earlier(word):
            source, _, name = word.partition(".")
            return earlier[source].get(name)
        if "|" in word:
            return self._rng.choice(word.split("|"))
        first, last = map(int, word.split(".."))
        return self._rng.randint(min(first, last), max(first, last))

    def remember(self, name: str, values: Any) -> None:
        """An operation was answered ok, with these values."""
        if name in self._known and isinstance(values, Mapping):
            self._known[name].append(values)
