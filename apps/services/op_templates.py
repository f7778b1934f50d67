"""Custom operations: request templates whose values are generated for each invocation.

`{unique}` is a number that no other invocation has, `{1..5}` is a number in that range,
`{red|green}` is one of those strings, and `{order.id}` is the `id` that an earlier `order` sent or
captured. A value is named after the JSON field that it fills, unless the template names it:
`{amount=1..100}`. A field such as `id: "ord-{unique}"` has the whole value that was sent. Within
one invocation, equal placeholders have equal values.

`{login.token}` is a value of the client's login step. The client fills it in, so it is not part of
the invocation.
"""

from __future__ import annotations

import json
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping
from typing import Annotated, Any

from msgspec import UNSET, Meta, Struct
from msgspec.structs import asdict, replace

from weaklink.apps.services.workload_options import CustomWorkloadOptions
from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.literal_braces import protect_doubled_braces, restore_braces
from weaklink.harness.base.options import (
    Duration,
    KeyOrder,
    OptionCode,
    OptionError,
    OptionPath,
    convert_options,
    raise_errors,
)
from weaklink.harness.clients.requests import RequestKind, ServiceRequest

GENERATED_PLACEHOLDER = re.compile(
    r"\{(?:([a-z_]\w*)=)?(unique|-?\d+\.\.-?\d+"
    r"|[\w-]+(?:\.\d+)*(?:\|[\w-]+(?:\.\d+)*)+|[a-z][\w-]*\.\w+)\}"
)
COUNT_FIELD = "count"  # `{order.count}` is the number of `order` operations.
ALL_FIELDS = "*"  # The expression `order.*` copies each field, such as `id` to `order.id`.
RESULT_FIELD = "result"  # The field that an operation's `value_path` captures.
_NAMED_PLACEHOLDER = re.compile(r"(?!(?<=\{)\{\w+\}\})\{([^\W\d]\w*)(:text|:base64)?\}")
LOGIN = "login"
LOGIN_PREFIX = "login__"  # In a parsed request, `{login.token}` is `{login__token}`.
_LOGIN_REFERENCE = re.compile(rf"\{{{LOGIN}\.(?=\w+(?::text|:base64)?\}})")
_LOGIN_PLACEHOLDER = re.compile(rf"\{{{LOGIN_PREFIX}(\w+)")
KeyPath = tuple[str | int, ...]  # The position of a string in a request.

OperationName = Annotated[str, Meta(pattern=r"^[a-z][\w-]*$", title="a name such as order")]


class OperationOptions(ServiceRequest):
    """A request of a custom operation, with placeholders such as `{unique}` or `{1..5}`.

    In a list of requests, only the first may have `weight` and `min_ok_ops`.

    Attributes:
        weight: How often the operation is chosen, relative to the others.
        min_ok_ops: How often the operation must succeed, instead of `thresholds.min_ok_ops`. Use 0
            if it is rare, or meant to be rejected.
        expect: What the response, or its part at `value_path`, must be: `empty`, `not_empty`, a
            value, `{equals: VALUE}` or a range such as `{min: 0}`. It may contain placeholders.
        retry_for: How long the client keeps sending this HTTP request again after a transient
            error or a lost response, as the sender of a webhook does. A sweep also repeats it.
    """

    expect: Any = UNSET  # `properties.response_expectations` validates and evaluates it.
    weight: Annotated[float, Meta(gt=0)] = 1.0
    min_ok_ops: Annotated[int, Meta(ge=0)] | None = None
    retry_for: Duration = 0
    key_order: KeyOrder = ()  # Values are named and generated in the order of the keys.

    def find_errors(self) -> Iterator[OptionError]:
        """Yield the errors of the request, which may not have `next_page`."""
        yield from super().find_errors()
        yield from self.reject_keys(("next_page",), "applies only to the query of a property")
        if self.retry_for and self.kind is not RequestKind.HTTP:
            yield from self.reject_keys(("retry_for",), "applies only to an HTTP request")


OperationRequests = OperationOptions | Annotated[list[OperationOptions], Meta(min_length=1)]


class OperationsOptions(CustomWorkloadOptions):
    """Custom operations against the plan's services, checked by the plan's properties.

    Attributes:
        operations: The request of each operation, or a list of requests, by name.
        login: A request, or a list of requests, that each client sends before its first operation.
            Later requests send its cookies, and can use what it captures, as in `{login.token}`.
        headers: Headers for every HTTP request that does not set them itself, including the
            queries of properties. The login omits those that use its own fields.
    """

    operations: Annotated[Mapping[OperationName, OperationRequests], Meta(min_length=1)]
    login: OperationRequests | None = None
    headers: Mapping[str, str] = {}

    def find_errors(self) -> Iterator[OptionError]:
        """Yield an error for each misplaced `weight` or `min_ok_ops`, and an ambiguous `login`."""
        yield from super().find_errors()
        for name, requests in self.operations.items():
            for path, request in _pair_with_paths(("operations", name), requests)[1:]:
                message = "applies to the whole operation; move it to the first request"
                yield from _reject_frequency(path, request, message)

        if not self.login:
            return
        for path, request in _pair_with_paths((LOGIN,), self.login):
            yield from _reject_frequency(path, request, "does not apply to the login step")
            yield from request.reject_keys(("retry_for",), "does not apply to the login step", path)
            if request.expect is not UNSET:
                message = "does not apply to the login step; use `ok_if` or `fail_if`"
                yield OptionError((*path, "expect"), message, OptionCode.CONFLICT)
        if LOGIN in self.operations:
            message = "`{login.NAME}` refers to the login step; give this operation another name"
            yield OptionError(("operations", LOGIN), message, OptionCode.CONFLICT)


def _pair_with_paths(
    path: OptionPath, requests: OperationRequests
) -> list[tuple[OptionPath, OperationOptions]]:
    if isinstance(requests, list):
        return [((*path, index), request) for index, request in enumerate(requests)]
    return [(path, requests)]


def _reject_frequency(
    path: OptionPath, request: OperationOptions, message: str
) -> Iterator[OptionError]:
    if request.weight != 1:
        yield OptionError((*path, "weight"), message, OptionCode.CONFLICT)
    if request.min_ok_ops is not None:
        yield OptionError((*path, "min_ok_ops"), message, OptionCode.CONFLICT)


class OperationTemplate(Struct, frozen=True):
    """A parsed custom operation.

    Attributes:
        name: The name of the operation, which is the `f` of its invocations.
        requests: The requests, in which each generated value is a plain `{name}` placeholder.
        expressions: The expression that generates each value, by name.
        composed_fields: The template of each other field that has generated values, by name.
        is_list: Whether the plan writes the requests as a list, even if there is only one.
    """

    name: str
    requests: tuple[OperationOptions, ...]
    expressions: Mapping[str, str]
    composed_fields: Mapping[str, str] = {}
    is_list: bool = False

    @property
    def weight(self) -> float:
        """How often the operation is chosen, relative to the others."""
        return self.requests[0].weight

    @property
    def min_ok_ops(self) -> int | None:
        """How often the operation must succeed, if the plan says so."""
        return self.requests[0].min_ok_ops

    @property
    def expectation_count(self) -> int:
        """The number of requests that have `expect`."""
        return sum(request.expect is not UNSET for request in self.requests)

    @property
    def is_deletion(self) -> bool:
        """Whether one of the requests has the method DELETE."""
        return any(request.delete for request in self.requests)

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
        captured = (name for request in self.requests for name in request.capture)
        return frozenset((*self.expressions, *self.composed_fields, *captured))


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
    options = _convert_operations(workload_options)
    return parse_operations(options) if options else {}


def parse_login(workload_options: Mapping[str, Any]) -> OperationTemplate | None:
    """Parse the `login` step in a workload's options, if there is one. Raises OptionErrors."""
    options = _convert_operations(workload_options) if has_login(workload_options) else None
    if options is None or options.login is None:
        return None
    template = _parse_operation(LOGIN, options.login)
    for expression in template.expressions.values():
        if is_field_reference(expression):
            message = (
                f"the login precedes all operations, so it cannot use {{{expression}}}; write "
                "{NAME} for a value that an earlier request of the login captured"
            )
            raise OptionError((LOGIN,), message, OptionCode.CONFLICT)
        raise_errors(_check_expression((LOGIN,), expression, {}))
    return template


def has_login(workload_options: Mapping[str, Any]) -> bool:
    """Return whether a workload has custom operations and a login step."""
    return "operations" in workload_options and bool(workload_options.get(LOGIN))


def _convert_operations(workload_options: Mapping[str, Any]) -> OperationsOptions | None:
    if "operations" not in workload_options:
        return None
    keys = ("operations", LOGIN, "headers")
    data = {key: workload_options[key] for key in keys if key in workload_options}
    return convert_options(OperationsOptions, data)


def rename_login_references(data: Any) -> Any:
    """Turn each reference to the login step in nested request data into a plain placeholder.

    >>> rename_login_references({"headers": {"Authorization": "Bearer {login.token}"}})
    {'headers': {'Authorization': 'Bearer {login__token}'}}
    """
    if isinstance(data, Mapping):
        return {
            rename_login_references(key): rename_login_references(value)
            for key, value in data.items()
        }
    if isinstance(data, list):
        return [rename_login_references(value) for value in data]
    return _LOGIN_REFERENCE.sub(f"{{{LOGIN_PREFIX}", data) if isinstance(data, str) else data


def find_login_references(request: ServiceRequest) -> list[tuple[KeyPath, str]]:
    """Return the position and the field name of each use of a login value in a parsed request."""
    return [
        (path, name)
        for path, text in find_strings(asdict(request))
        for name in _LOGIN_PLACEHOLDER.findall(text)
    ]


def parse_operations(options: OperationsOptions) -> dict[str, OperationTemplate]:
    """Parse the templates of a workload's operations.

    Raises:
        OptionErrors: If an operation refers to an unknown operation or field, if a range is
            reversed, or if every operation depends on another one.
    """
    templates = {
        name: _parse_operation(name, requests, has_login=bool(options.login))
        for name, requests in options.operations.items()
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


def _parse_operation(
    name: str, written: OperationRequests, *, has_login: bool = False
) -> OperationTemplate:
    """Build the template of a custom operation, giving each generated placeholder a name."""
    expressions: dict[str, str] = {}
    composed_fields: dict[str, str] = {}
    requests: list[OperationOptions] = []
    listed = written if isinstance(written, list) else [written]
    # A later request could not tell a generated value from a captured one with the same name.
    reserved = {field for options in listed[:-1] for field in options.capture}

    for position, options in _pair_with_paths(("operations", name), written):
        keys = options.key_order or options.__struct_fields__
        request = {key: getattr(options, key) for key in keys}
        if has_login:
            request = rename_login_references(request)
        expect = request.pop("expect", UNSET)

        field_names = _name_fields([path for path, text in find_strings(request) if "{" in text])
        # Maps each name in use to its expression. Names that are only reserved map to "".
        taken = dict.fromkeys(sorted({*reserved, *composed_fields}), "") | expressions
        named = {
            key: _name_placeholders(value, taken, (key,), field_names)
            for key, value in request.items()
        }
        named["expect"] = _name_expected_values((*position, "expect"), expect, taken)
        expressions = {field: expression for field, expression in taken.items() if expression}

        # Generated values in the keys of a mapping change the paths, but not their order.
        strings = zip(find_strings(request), find_strings(named), strict=False)
        for (path, _), (_, text) in strings:
            is_field = path[0] in ("json", "form", "headers") and len(path) > 1
            if is_field and path in field_names and field_names[path] not in taken:
                # A field such as "ord-{unique}" is composed of generated values.
                used = {placeholder for placeholder, _ in _NAMED_PLACEHOLDER.findall(text)}
                if used and used <= expressions.keys():
                    composed_fields[field_names[path]] = text

        if options.value_path and options.expect is UNSET:
            named["capture"] = {RESULT_FIELD: named["value_path"], **named.get("capture", {})}
        requests.append(replace(options, **named))
    is_list = isinstance(written, list)
    return OperationTemplate(name, tuple(requests), expressions, composed_fields, is_list)


def _name_expected_values(path: OptionPath, expect: Any, expressions: dict[str, str]) -> Any:
    """Apply `_name_placeholders` to an `expect`, or raise OptionError if it generates a value."""
    sent = set(expressions)
    named = _name_placeholders(expect, expressions, (), {})
    for name, expression in expressions.items():
        if name not in sent and not is_field_reference(expression):
            message = (
                f"{{{expression}}} would generate a value that no request sent; expect a field of "
                "an operation, or a range such as {min: 1, max: 5}"
            )
            raise OptionError(path, message)
    return named


def find_strings(data: Any, path: KeyPath = ()) -> Iterator[tuple[KeyPath, str]]:
    """Yield each string in nested JSON data, with its path."""
    if isinstance(data, str):
        yield path, data
    elif isinstance(data, (Mapping, list)):
        children = data.items() if isinstance(data, Mapping) else enumerate(data)
        for key, part in children:
            yield from find_strings(part, (*path, key))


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


def compose_field(template: str, values: Mapping[str, Any]) -> Any:
    """Fill in the placeholders of a string such as "ord-{unique}" from `values`.

    If the whole string is one plain placeholder, the value is returned with its own type instead of
    as a string.
    """
    if whole := _NAMED_PLACEHOLDER.fullmatch(template):
        name, suffix = whole.groups()
        if not suffix:
            return values[name]

    def substitute(match: re.Match[str]) -> str:
        name, suffix = match.groups()
        value = values[name]
        text = value if isinstance(value, str) else json.dumps(value)
        return b64encode(text.encode()).decode() if suffix == ":base64" else text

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

    def assign_name(match: re.Match[str]) -> str:
        explicit_name, expression = match.groups()
        existing_name = next(
            (name for name, other in expressions.items() if other == expression), None
        )
        if explicit_name is None and existing_name is not None:
            return f"{{{existing_name}}}"

        field_name = field_names.get(path) if is_whole_value else None
        chosen = explicit_name or field_name or re.sub(r"\W+", "_", expression).strip("_")
        if chosen[0].isdigit():
            chosen = f"_{chosen}"
        while expressions.get(chosen, expression) != expression:
            chosen += "_"
        expressions[chosen] = expression
        return f"{{{chosen}}}"

    return GENERATED_PLACEHOLDER.sub(assign_name, template)
