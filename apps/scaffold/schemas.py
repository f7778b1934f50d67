"""Inspect the JSON Schemas of an OpenAPI document, and generate example values from them."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator, Mapping
from typing import Any

import regex

from weaklink.apps.scaffold.document import OpenApiDocument, as_list, as_mapping

BLANK = "TODO"  # Marks a value that the user must supply.
UNIQUE = "{unique}"
MAX_DEPTH = 6  # Of nested objects and of `allOf`. Schemas may be recursive.
MAX_EXAMPLE_VALUES = 300  # Per example.
MAX_STRING_LENGTH = 256
PATTERN_TIMEOUT_S = 0.1
# Fields that usually identify a record, or that a server may require to be unique.
_IDENTIFYING_NAME = re.compile(r"(^|_)(name|username|login|title|slug|key|label|sku|id)$")
_FREE_TEXT_NAME = re.compile(r"(^|_)(description|text|content|body|message|comment|note)$")
# In a field's name or description: the server will parse the value, so arbitrary text is rejected.
_ENCODED_CONTENT = re.compile(
    r"(^|_)(armored|pem|certificate|(public|private|ssh|gpg|pgp)_key)(_|$)"
)
_STRINGS_BY_FORMAT = {
    "date": "2030-01-31",
    "date-time": "2030-01-31T09:30:00Z",
    "time": "09:30:00",
    "duration": "PT1H",
    "email": f"user{UNIQUE}@example.com",
    "hostname": "example.com",
    "ipv4": "192.0.2.1",
    "ipv6": "2001:db8::1",
    "uri": f"https://example.com/{UNIQUE}",
    "url": f"https://example.com/{UNIQUE}",
    "uuid": "00000000-0000-4000-8000-{100000000000..999999999999}",
    "uuid4": "00000000-0000-4000-8000-{100000000000..999999999999}",
    "byte": "ZXhhbXBsZQ==",
    "decimal": "1",
    "password": "Example-Passw0rd",
}

Schema = Mapping[str, Any]
FieldPath = tuple[str, ...]


def to_snake_case(name: str) -> str:
    """Convert a name to lowercase ASCII words that are separated by underscores.

    >>> to_snake_case("petID"), to_snake_case("X-API-Key")
    ('pet_id', 'x_api_key')
    """
    return "_".join(re.findall("[a-z0-9]+", re.sub("(?<=[a-z0-9])(?=[A-Z])", "_", name).lower()))


def escape_literal(value: Any) -> Any:
    """Escape the strings in JSON data, so that a plan finds no placeholder or variable in them.

    >>> escape_literal({"a": ["{id}", "${HOME}", "{"]})
    {'a': ['{{id}}', '$${{HOME}}', '{']}
    """
    if isinstance(value, Mapping):
        return {escape_literal(key): escape_literal(item) for key, item in value.items()}
    if isinstance(value, list):
        return [escape_literal(item) for item in value]
    if isinstance(value, str):
        return re.sub(r"\{[\w.|=:-]+\}", r"{\g<0>}", value).replace("${", "$${")
    return value


def flatten_schema(document: OpenApiDocument, schema: Any, depth: int = 0) -> Schema:
    """Resolve a schema, and merge in its `allOf` and its first non-null `oneOf` or `anyOf`.

    In the result, `type` is a string, `properties` a mapping and `required` a list.
    """
    own = document.resolve(schema)
    parts = list(as_list(own.get("allOf")))
    for key in ("oneOf", "anyOf"):
        if key in own:
            choices = as_list(own[key])
            non_null = (choice for choice in choices if as_mapping(choice).get("type") != "null")
            parts.append(next(non_null, {}))
    flattened = []
    if depth < MAX_DEPTH:
        flattened = [flatten_schema(document, part, depth + 1) for part in parts]

    merged: dict[str, Any] = {}
    properties: dict[str, Any] = {}
    required: list[str] = []
    for part in (*flattened, own):
        merged |= {key: value for key, value in part.items() if key != "type" or value}
        properties |= as_mapping(part.get("properties"))
        required += [name for name in as_list(part.get("required")) if isinstance(name, str)]
    merged |= {"properties": properties, "required": required}
    return merged | {"type": _infer_type(merged)}


def _infer_type(schema: Schema) -> str:
    """Return the first declared type other than null, or else the one that the keywords imply."""
    declared = schema.get("type")
    for name in as_list(declared) or [declared]:
        if isinstance(name, str) and name != "null":
            return name
    if schema["properties"]:
        return "object"
    return "array" if "items" in schema else ""


def list_fields(document: OpenApiDocument, schema: Any) -> dict[FieldPath, Schema]:
    """Return the fields of an object, followed by those of a wrapped record, as in `data.id`.

    An object is a wrapper if it has no identifying field. The inner `id` in `{id, owner: {id}}`
    belongs to another record.
    """
    properties = flatten_schema(document, schema)["properties"]
    fields: dict[FieldPath, Schema] = {
        (name,): flatten_schema(document, field) for name, field in properties.items()
    }
    if not any(_IDENTIFYING_NAME.search(to_snake_case(name)) for name in properties):
        for (name,), field in list(fields.items()):
            for inner_name, inner in field["properties"].items():
                fields[name, inner_name] = flatten_schema(document, inner)
    return fields


def find_documented_values(schema: Schema) -> Iterator[Any]:
    """Yield the values that a schema gives: its constant, examples, default and alternatives."""
    values = [
        schema.get("const"),
        schema.get("example"),
        *as_list(schema.get("examples")),
        schema.get("default"),
        *as_list(schema.get("enum")),
    ]
    return (value for value in values if value is not None)


def make_unique_value(name: str, schema: Schema) -> str | None:
    """Return a template whose value differs in each request, if the schema allows one."""
    if "enum" in schema or "const" in schema:
        return None
    if schema["type"] == "integer":
        is_unbounded = _get_number(schema, "maximum", math.inf) > 1e6
        return UNIQUE if is_unbounded and _make_number(schema) == 1 else None
    if schema["type"] not in ("string", ""):
        return None
    if formatted := _find_formatted_string(name, schema):
        return formatted if "{" in formatted else None

    # Only letters and digits, which servers are least likely to reject or normalize.
    word = re.sub("[^a-z]", "", name.lower())[:12] or "value"
    length = int(min(_get_number(schema, "minLength", 0), MAX_STRING_LENGTH))
    for start in (word, word[0], word[0].upper(), "1"):
        prefix = start.ljust(length - 1, start[-1])
        if all(_is_allowed_string(prefix + number, schema) for number in ("1", "99999")):
            return prefix + UNIQUE
    return None


class ExampleGenerator:
    """Generates one example value, as a template for a request of a plan.

    An object has its required fields. Fields that identify a record differ in each request. A value
    that cannot be generated is BLANK.
    """

    def __init__(
        self, document: OpenApiDocument, references: Mapping[str, str], own_id: str
    ) -> None:
        """Create a generator. See `endpoints.build_request` for the arguments."""
        self._document = document
        self._references = references
        self._own_id = own_id
        self._remaining_values = MAX_EXAMPLE_VALUES

    def generate(self, name: str, raw_schema: Any, example: Any = None, depth: int = 0) -> Any:
        """Return a value for the field or parameter `name`, based on `example` if there is one."""
        self._remaining_values -= 1
        if depth > MAX_DEPTH or self._remaining_values < 0:
            return BLANK

        schema = flatten_schema(self._document, raw_schema)
        if example is None:
            example = next(find_documented_values(schema), None)

        if schema["type"] == "object" or (not schema["type"] and (schema["required"] or not name)):
            return self._generate_object(schema, example, depth)
        if value := self._generate_from_name(name, schema, example, depth):
            return value
        if example is not None:
            return escape_literal(example)
        if schema["type"] == "array":
            count = int(min(max(_get_number(schema, "minItems", 1), 1), 10))
            return [self.generate(name, schema.get("items"), None, depth + 1) for _ in range(count)]
        if schema["type"] in ("integer", "number"):
            return _make_number(schema)
        if schema["type"] == "boolean":
            return False
        return _find_formatted_string(name, schema) or _make_string(name, schema)

    def _generate_from_name(
        self, name: str, schema: Schema, example: Any, depth: int
    ) -> str | None:
        """Return the value for a field that identifies a record or has encoded content, or None."""
        snake_name = to_snake_case(name)
        if name and snake_name == self._own_id and (unique := make_unique_value(name, schema)):
            return unique
        if reference := self._references.get(snake_name):
            is_related = snake_name.endswith("_id") or schema["type"] == "integer"
            if is_related and schema["type"] != "array":
                return reference
        if snake_name.endswith("_id") and "default" not in schema and depth > 0:
            return BLANK  # Refers to a record that a new system does not have.

        described = to_snake_case(f"{name} {schema.get('description', '')}")
        if schema["type"] == "string" and example is None and _ENCODED_CONTENT.search(described):
            return BLANK
        if _IDENTIFYING_NAME.search(snake_name) or "email" in snake_name:
            return make_unique_value(name, schema)
        return None

    def _generate_object(self, schema: Schema, example: Any, depth: int) -> Any:
        """Return the required fields, and optional ones that name the record or wrap it."""
        examples = as_mapping(example)
        if not schema["properties"] and example is not None:
            return escape_literal(example)

        minimum = int(min(_get_number(schema, "minProperties", 0), MAX_EXAMPLE_VALUES))
        fields = {
            name: flatten_schema(self._document, field)
            for name, field in (dict.fromkeys(schema["required"]) | schema["properties"]).items()
            if name in schema["required"] or depth < 2 or minimum
        }
        fields = {name: field for name, field in fields.items() if not field.get("readOnly")}
        names = [name for name in fields if name in schema["required"]]
        if not names:  # Many documents do not say which fields are required.
            names = [name for name in fields if name in examples and name != "id"]
        body = {
            name: self.generate(name, fields[name], examples.get(name), depth + 1) for name in names
        }

        wants_name = depth < 2 and UNIQUE not in str(body)
        has_room = len(body) < _get_number(schema, "maxProperties", math.inf)
        if wants_name and has_room and (name := _choose_optional_field(fields)):
            body[name] = make_unique_value(name, fields[name])

        extra = {f"key{n + 1}": schema.get("additionalProperties") for n in range(minimum)}
        for name, field in (fields | extra).items():
            if len(body) < minimum and name not in body:
                body[name] = self.generate(name, field, examples.get(name), depth + 1)
        if not body and not depth and "data" in fields:
            body["data"] = self.generate("data", fields["data"], None, depth + 1)
        return {escape_literal(name): value for name, value in body.items()}


def _choose_optional_field(fields: Mapping[str, Schema]) -> str | None:
    """Return a text field by which a record can be recognized later."""
    for pattern in (re.compile("^(name|title|username)$"), _FREE_TEXT_NAME):
        for name, field in fields.items():
            is_text = field["type"] == "string" and pattern.search(to_snake_case(name))
            if is_text and make_unique_value(name, field):
                return name
    return None


def _find_formatted_string(name: str, schema: Schema) -> str | None:
    """Return a string for the schema's `format`, or for a format that the field's name implies."""
    last_word = to_snake_case(name).rpartition("_")[2]
    implied = last_word if last_word in ("email", "password", "url", "uri", "uuid") else ""
    return _STRINGS_BY_FORMAT.get(str(schema.get("format") or implied))


def _make_string(name: str, schema: Schema) -> str:
    if schema["type"] == "file" or schema.get("format") == "binary":
        return BLANK
    candidates = ("example", "a", "A", "1", "AB", "ABC", "12345", "1.00")
    allowed = (text for text in candidates if _is_allowed_string(text, schema))
    return make_unique_value(name, schema) or next(allowed, BLANK)


def _is_allowed_string(text: str, schema: Schema) -> bool:
    shortest = _get_number(schema, "minLength", 0)
    longest = _get_number(schema, "maxLength", 1e9)
    try:
        match = regex.search(str(schema.get("pattern", "")), text, timeout=PATTERN_TIMEOUT_S)
    except (regex.error, TimeoutError):
        return False
    return bool(match) and shortest <= len(text) <= longest


def _make_number(schema: Schema) -> float:
    """Return the allowed number that is closest to 1, and an integer if possible."""
    low = _get_number(schema, "exclusiveMinimum", _get_number(schema, "minimum", -1e18))
    high = _get_number(schema, "exclusiveMaximum", _get_number(schema, "maximum", 1e18))
    step = abs(_get_number(schema, "multipleOf", 1)) or 1
    first = math.ceil(low / step)
    last = math.floor(high / step)
    # An exclusive bound is a number in OpenAPI 3.1, and a flag in earlier versions.
    if schema.get("exclusiveMinimum", False) is not False and first * step == low:
        first += 1
    if schema.get("exclusiveMaximum", False) is not False and last * step == high:
        last -= 1

    if first > last:  # No multiple of `step` is in the range.
        return (low + high) / 2
    return min(max(math.ceil(1 / step), first), last) * step


def _get_number(schema: Schema, key: str, default: float) -> float:
    """Return a numeric keyword of a schema, unless it is missing, malformed or extreme."""
    value = schema.get(key)
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return default
    if value != 0 and not 1e-18 < abs(value) < 1e18:
        return default
    return int(value) if value == int(value) else value
