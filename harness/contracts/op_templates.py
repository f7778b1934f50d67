"""Custom operations: request templates whose values are generated for each invocation.

`{unique}` is a number that no other invocation has, `{1..5}` is a number in that range,
`{red|green}` is one of those strings, and `{order.id}` is the `id` that an earlier `order` sent or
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

from weaklink.harness.base.errors import suggest_spelling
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
GENERATED_PLACEHOLDER = re.compile(
    r"\{(?:([a-z_]\w*)=)?(unique|-?\d+\.\.-?\d+|[\w-]+(?:\|[\w-]+)+|[a-z][\w-]*\.\w+)\}"
)
MAX_REMEMBERED_OPS = 1_000  # Per operation name: how many recent operations can be referenced.
COUNT_FIELD = "count"  # `{order.count}` is the number of `order` operations.

OperationName = Annotated[str, Meta(pattern=r"^[a-z][\w-]*$", title="a name such as order")]


class OperationOptions(ServiceRequest):
    """A custom operation: a request with placeholders such as `{unique}` or `{1..5}`.

    Attributes:
        weight: How often the operation is chosen, relative to the others.
        min_ok_ops: How often the operation must succeed, instead of `thresholds.min_ok_ops`. Use 0
            if it is rare, or meant to be rejected.
    """

    weight: Annotated[float, Meta(gt=0)] = 1.0
    min_ok_ops: Annotated[int, Meta(ge=0)] | None = None
    key_order: KeyOrder = ()  # Values are named and generated in the order of the keys.


class OperationsOptions(WorkloadOptions):
    """Custom operations against the plan's services, checked by the plan's properties.

    Attributes:
        operations: The operations, by name.
    """

    operations: Annotated[Mapping[OperationName, OperationOptions], Meta(min_length=1)]


class OperationTemplate(Struct, frozen=True):
    """A parsed custom operation.

    Attributes:
        name: The name of the operation, which is the `f` of its invocations.
        request: The request, in which each generated value is a plain `{name}` placeholder.
        expressions: The expression that generates each value, by name.
    """

    name: str
    request: OperationOptions
    expressions: Mapping[str, str]

    @property
    def dependencies(self) -> frozenset[str]:
        """The operations that must have succeeded before this one can be invoked."""
        return frozenset(
            expression.partition(".")[0]
            for expression in self.expressions.values()
            if is_field_reference(expression)
        )

    @property
    def fields(self) -> frozenset[str]:
        """The names of the values generated for this operation or captured from its response."""
        return frozenset((*self.expressions, *self.request.capture))


def is_field_reference(expression: str) -> bool:
    """Return whether a placeholder refers to a field of an earlier operation.

    >>> is_field_reference("order.id"), is_field_reference("1..5"), is_field_reference("a|b")
    (True, False, False)
    """
    return "." in expression and ".." not in expression


def parse_custom_operations(workload_options: Mapping[str, Any]) -> dict[str, OperationTemplate]:
    """Parse the custom `operations` in a workload's options into templates, by operation name.

    The result is empty if there are none. Raises OptionErrors.
    """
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
    templates = {
        name: _parse_operation(name, operation) for name, operation in options.operations.items()
    }
    raise_errors(
        error
        for name, template in templates.items()
        for expression in template.expressions.values()
        for error in _check_expression(("operations", name), expression, templates)
    )
    if all(template.dependencies for template in templates.values()):
        message = "every operation depends on a value from another operation, so none can run first"
        raise OptionError(("operations",), message, OptionCode.CONFLICT)
    return templates


def _check_expression(
    path: tuple[str | int, ...], expression: str, templates: Mapping[str, OperationTemplate]
) -> Iterator[OptionError]:
    """Yield an error if a placeholder is an empty range or an invalid reference."""
    first, is_range, last = expression.partition("..")
    if is_range and int(first) > int(last):
        message = f"the range {{{expression}}} is empty; write {{{last}..{first}}}"
        yield OptionError(path, message, OptionCode.OUT_OF_RANGE)
    elif is_field_reference(expression):
        yield from check_reference(path, expression, templates)


def check_reference(
    path: tuple[str | int, ...], reference: str, templates: Mapping[str, OperationTemplate]
) -> Iterator[OptionError]:
    """Yield an error if `reference`, such as "order.id", names an unknown operation or field."""
    name, _, field = reference.partition(".")
    if name not in templates:
        message = f"there is no operation {name!r}: {suggest_spelling(name, set(templates))}"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
    elif field not in templates[name].fields:
        known_fields = ", ".join(sorted(templates[name].fields)) or "none"
        message = f"{name} has no field {field!r}: it has {known_fields}; use `capture` to add one"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)


def _parse_operation(name: str, options: OperationOptions) -> OperationTemplate:
    """Build the template of a custom operation, giving each generated placeholder a name."""
    expressions: dict[str, str] = {}
    keys = options.key_order or options.__struct_fields__
    named = {key: _name_placeholders(getattr(options, key), expressions, key) for key in keys}
    return OperationTemplate(name, replace(options, **named), expressions)


def _name_placeholders(template: Any, expressions: dict[str, str], field: str) -> Any:
    """Return `template` with each random placeholder, such as `{1..5}`, replaced by a `{name}`.

    `template` is a string, or nested JSON data. Each new name is stored in `expressions`, with the
    expression that it replaces. `field` is the JSON key under which `template` appears, and is the
    preferred name.
    """
    if isinstance(template, Mapping):
        return {
            _name_placeholders(key, expressions, ""): _name_placeholders(
                part, expressions, str(key)
            )
            for key, part in template.items()
        }
    if isinstance(template, list):
        return [_name_placeholders(part, expressions, "") for part in template]
    if not isinstance(template, str):
        return template
    is_whole_value = GENERATED_PLACEHOLDER.fullmatch(template)

    def name(match: re.Match[str]) -> str:
        explicit_name, expression = match.groups()
        existing_name = next(
            (name for name, other in expressions.items() if other == expression), None
        )
        if explicit_name is None and existing_name is not None:
            return f"{{{existing_name}}}"
        field_name = field if is_whole_value and re.fullmatch(r"[^\W\d]\w*", field) else ""
        chosen = explicit_name or field_name or re.sub(r"\W+", "_", expression).strip("_")
        chosen = f"_{chosen}" if chosen[0].isdigit() else chosen
        while expressions.get(chosen, expression) != expression:
            chosen += "_"
        expressions[chosen] = expression
        return f"{{{chosen}}}"

    return GENERATED_PLACEHOLDER.sub(name, template)


class OperationSampler:
    """Generates random invocations from weighted templates.

    It remembers the values of acknowledged operations, so that later operations can refer to them.
    """

    def __init__(self, templates: Mapping[str, OperationTemplate], rng: Random) -> None:
        self._templates, self._rng = templates, rng
        dependencies = frozenset().union(
            *(template.dependencies for template in templates.values())
        )
        self._acknowledged: dict[str, deque[Mapping[str, Any]]] = {
            name: deque(maxlen=MAX_REMEMBERED_OPS) for name in dependencies
        }
        self._unique_counter = 0

    def sample(self) -> tuple[str, dict[str, Any]]:
        """Choose a random custom operation, and return its name and its placeholder values.

        Operations that use values from another operation are eligible only after that one has
        succeeded.
        """
        eligible = [
            t
            for t in self._templates.values()
            if all(self._acknowledged[name] for name in t.dependencies)
        ]
        template = self._rng.choices(
            eligible, [candidate.request.weight for candidate in eligible]
        )[0]
        referenced = {
            source: self._rng.choice(self._acknowledged[source])
            for source in sorted(template.dependencies)
        }
        self._unique_counter += 1
        values = {
            name: self._evaluate(expression, referenced)
            for name, expression in template.expressions.items()
        }
        return template.name, values

    def _evaluate(self, expression: str, referenced: Mapping[str, Mapping[str, Any]]) -> Any:
        """Generate a value for a placeholder such as `unique`, `1..5`, `red|green` or `order.id`.

        `referenced` holds the field values of the earlier operations that it may refer to, by
        operation name.
        """
        if expression == UNIQUE:
            return self._unique_counter
        if is_field_reference(expression):
            source, _, name = expression.partition(".")
            return referenced[source].get(name)
        if "|" in expression:
            return self._rng.choice(expression.split("|"))
        first, last = map(int, expression.split(".."))
        return self._rng.randint(min(first, last), max(first, last))

    def record_ok(self, name: str, values: Any) -> None:
        """Remember the values of an acknowledged operation, if other operations refer to it."""
        if name in self._acknowledged and isinstance(values, Mapping):
            self._acknowledged[name].append(values)
