"""Custom operations: request templates whose values are generated for each invocation.

`{unique}` is a number that no other invocation has, `{1..5}` is a number in that range,
`{red|green}` is one of those strings, and `{order.id}` is the `id` that an earlier `order` sent or
captured. A value is named after the JSON field that it fills, unless the template names it:
`{amount=1..100}`. A field such as `id: "ord-{unique}"` has the whole value that was sent. Within
one invocation, equal placeholders have equal values.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections import deque
from collections.abc import Iterator, Mapping
from random import Random
from typing import Annotated, Any

from msgspec import Meta, Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.literal_braces import protect_doubled_braces, restore_braces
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
    r"\{(?:([a-z_]\w*)=)?(unique|-?\d+\.\.-?\d+"
    r"|[\w-]+(?:\.\d+)*(?:\|[\w-]+(?:\.\d+)*)+|[a-z][\w-]*\.\w+)\}"
)
_DECIMAL_ALTERNATIVES = re.compile(r"(?=.*\.)-?\d+(\.\d+)?(\|-?\d+(\.\d+)?)+")
MAX_REMEMBERED_OPS = 1_000  # Per operation name: how many recent operations can be referenced.
COUNT_FIELD = "count"  # `{order.count}` is the number of `order` operations.
RESULT_FIELD = "result"  # The field that an operation's `value_path` captures.
_NAMED_PLACEHOLDER = re.compile(r"(?!(?<=\{)\{\w+\}\})\{([^\W\d]\w*)(:text|:base64)?\}")
KeyPath = tuple[str | int, ...]  # The position of a string in a request.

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

    def find_errors(self) -> Iterator[OptionError]:
        """Yield the errors in the definition of a custom operation.

        Besides the usual checks of a request, this rejects the keys `next_page` and `expect`. Those
        keys apply only to the query of a property.
        """
        yield from super().find_errors()
        yield from self.reject_keys(("next_page",), "applies only to the query of a property")
        message = "does not apply to an operation; classify its response with `ok_if` or `fail_if`"
        yield from self.reject_keys(("expect",), message)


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
        composed_fields: The template of each other field that has generated values, by name.
    """

    name: str
    request: OperationOptions
    expressions: Mapping[str, str]
    composed_fields: Mapping[str, str] = {}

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
        return frozenset((*self.expressions, *self.composed_fields, *self.request.capture))


def is_field_reference(expression: str) -> bool:
    """Return whether a placeholder refers to a field of an earlier operation.

    >>> is_field_reference("order.id"), is_field_reference("1..5"), is_field_reference("a|b")
    (True, False, False)
    """
    return "." in expression and ".." not in expression and "|" not in expression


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
    request = {key: getattr(options, key) for key in keys}
    field_names = _name_fields([path for path, text in _find_strings(request) if "{" in text])
    named = {
        key: _name_placeholders(value, expressions, (key,), field_names)
        for key, value in request.items()
    }
    # Generated values in the keys of a mapping change the paths, but not their order.
    composed_fields = {
        field_names[path]: text
        for (path, _), (_, text) in zip(_find_strings(request), _find_strings(named), strict=False)
        if path[0] in ("json", "headers") and path[1:] and path in field_names
        if field_names[path] not in expressions
        and (used := {name for name, _ in _NAMED_PLACEHOLDER.findall(text)})
        and used <= expressions.keys()
    }
    if options.value_path:
        named["capture"] = {RESULT_FIELD: named["value_path"], **named.get("capture", {})}
    return OperationTemplate(name, replace(options, **named), expressions, composed_fields)


def _find_strings(data: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, str]]:
    """Yield each string in nested JSON data, with its path."""
    if isinstance(data, str):
        yield path, data
    elif isinstance(data, (Mapping, list)):
        for key, part in data.items() if isinstance(data, Mapping) else enumerate(data):
            yield from _find_strings(part, (*path, key))


def _name_fields(paths: list[KeyPath]) -> dict[KeyPath, str]:
    """Choose a name for each field of a request, given the fields' paths in nested JSON.

    The name is normally the last key of the path. If another field with the same key is nested no
    deeper, the name also includes the parent keys.

    >>> [*_name_fields([("json", "customer", "id"), ("json", "id")]).values()]
    ['customer_id', 'id']
    """
    fields = [path for path in paths if str(path[-1]).isidentifier() and path[0] != "capture"]
    names = {}
    for path in fields:
        is_shadowed = any(
            other != path and other[-1] == path[-1] and 1 < len(other) <= len(path)
            for other in fields
        )
        parts = path[1:] if is_shadowed else path[-1:]
        names[path] = re.sub(r"\W+|^(?=\d)", "_", "_".join(map(str, parts)))
    return names


def _compose_field(template: str, values: Mapping[str, Any]) -> Any:
    """Fill in the placeholders of a string such as "ord-{unique}" from `values`.

    If the whole string is one plain placeholder, the value is returned with its own type instead of
    as a string.
    """
    whole = _NAMED_PLACEHOLDER.fullmatch(template)
    if whole and not whole[2]:
        return values[whole[1]]

    def substitute(match: re.Match[str]) -> str:
        value = values[match[1]]
        text = value if isinstance(value, str) else json.dumps(value)
        return b64encode(text.encode()).decode() if match[2] == ":base64" else text

    return restore_braces(_NAMED_PLACEHOLDER.sub(substitute, protect_doubled_braces(template)))


def _name_placeholders(
    template: Any, expressions: dict[str, str], path: KeyPath, field_names: Mapping[KeyPath, str]
) -> Any:
    """Return `template` with each random placeholder, such as `{1..5}`, replaced by a `{name}`.

    Args:
        template: A string or nested JSON data from a request.
        expressions: Receives each new name, mapped to the expression that the name replaces.
        path: The location of `template` within the request.
        field_names: The preferred name for a placeholder that is a whole field, by the field's
            path.
    """
    if isinstance(template, Mapping):
        return {
            _name_placeholders(key, expressions, (), {}): _name_placeholders(
                part, expressions, (*path, key), field_names
            )
            for key, part in template.items()
        }
    if isinstance(template, list):
        return [
            _name_placeholders(part, expressions, (*path, index), field_names)
            for index, part in enumerate(template)
        ]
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
        field_name = field_names.get(path) if is_whole_value else None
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
        """Create a random generator of the custom operations that `templates` defines by name."""
        self._templates, self._rng = templates, rng
        dependencies = frozenset().union(
            *(template.dependencies for template in templates.values())
        )
        self._acknowledged: dict[str, deque[Mapping[str, Any]]] = {
            name: deque(maxlen=MAX_REMEMBERED_OPS) for name in dependencies
        }
        self._references = {
            expression
            for template in templates.values()
            for expression in template.expressions.values()
            if is_field_reference(expression)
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
        for name, text in template.composed_fields.items():
            values[name] = _compose_field(text, values)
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
            choice = self._rng.choice(expression.split("|"))
            return float(choice) if _DECIMAL_ALTERNATIVES.fullmatch(expression) else choice
        first, last = map(int, expression.split(".."))
        return self._rng.randint(min(first, last), max(first, last))

    def record_ok(self, name: str, values: Any) -> None:
        """Remember the field values of a successful operation, for use by later operations.

        A later operation refers to such a value with a placeholder like `{order.id}`, where "order"
        is `name`. Nothing is stored if no template refers to `name`, or if `values` lacks a field
        that a template needs.
        """
        if name not in self._acknowledged or not isinstance(values, Mapping):
            return
        references = (reference.partition(".") for reference in self._references)
        if all(field in values for source, _, field in references if source == name):
            self._acknowledged[name].append(values)
