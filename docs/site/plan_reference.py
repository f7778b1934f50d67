"""Generate the reference of plan keys from the JSON Schema that `weaklink schema` prints."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterator

from docs.site.markdown import format_table
from weaklink.harness.build.describe.plan_schema import plan_json_schema
from weaklink.harness.plan.json_schema import VARIABLE, VARIABLE_PATTERN, JsonSchema

_INTRODUCTION = """\
A *duration* is a number of seconds, or a string with units such as `500ms` or `1m30s`. Any scalar
value may contain a `${NAME}` variable. The Default column shows only defaults that are scalars."""
_SECTION_INTRODUCTIONS = {
    "system": "A system is a name, or a mapping with the key `name` and the options below.",
    "workload": "A workload is a name, or a mapping with the key `name` and the options below.",
    "fault": "A fault is a name, or a mapping with the key `fault` and the options below.",
}
_TYPE_NAMES = {"array": "list", "object": "mapping"}
_BOUNDS = {"minimum": "≥", "exclusiveMinimum": ">", "maximum": "≤", "exclusiveMaximum": "<"}
_DRIVER_OPTIONS = "DriverOptions"


def format_plan_reference() -> str:
    """Return Markdown with a table for the plan and for each mapping that it can contain."""
    schema = plan_json_schema()
    definitions = schema["definitions"]
    schema["required"] = schema["allOf"][0]["else"]["required"]  # Unless a matrix has them.
    blocks = [_INTRODUCTION, "## Top-level keys", _format_keys(schema)]
    for kind, introduction in _SECTION_INTRODUCTIONS.items():
        blocks += [f"## {kind.capitalize()}s", introduction]
        blocks += _format_components(kind, definitions)
    blocks.append("## Driver options")
    blocks += _format_struct(definitions[_DRIVER_OPTIONS])
    blocks += ["## Nested mappings", "The tables above refer to these types."]
    for name, definition in definitions.items():
        if "properties" in definition and "." not in name and name != _DRIVER_OPTIONS:
            blocks += [f"### {name}", *_format_struct(definition)]
    return "\n\n".join(blocks)


def _format_components(kind: str, definitions: dict[str, JsonSchema]) -> Iterator[str]:
    """Yield a section for each set of options, titled with the components that accept it."""
    names: dict[str, list[str]] = defaultdict(list)
    for name, struct in _find_cases(definitions[kind]):
        names[struct].append(name)
    for struct in sorted(names, key=names.__getitem__):
        yield "### " + ", ".join(f"`{name}`" for name in names[struct])
        yield from _format_struct(definitions[struct])


def _find_cases(selector: JsonSchema) -> Iterator[tuple[str, str]]:
    """Yield the name of each component, and the name of the definition of its options."""
    for case in selector["then"]["allOf"]:
        for condition in case["if"].get("properties", {}).values():
            if "const" in condition:
                yield condition["const"], _referenced_name(case["then"])


def _format_struct(struct: JsonSchema) -> list[str]:
    return [struct.get("description", ""), _format_keys(struct)]


def _format_keys(struct: JsonSchema) -> str:
    rows = []
    for key, schema in struct["properties"].items():
        default = f"`{_format_value(schema['default'])}`" if "default" in schema else ""
        if key in struct.get("required", ()):
            default = "required"
        rows.append((f"`{key}`", format_type(schema), default, schema.get("description", "")))
    if isinstance(other := struct.get("additionalProperties"), dict):
        rows.append(("any other key", format_type(other), "", ""))
    return format_table(("Key", "Type", "Default", "Description"), rows)


def format_type(schema: JsonSchema) -> str:
    """Describe the values that a schema accepts, apart from null and `${NAME}` variables."""
    return " or ".join(dict.fromkeys(_list_alternatives(schema))) or "any"


def _list_alternatives(schema: JsonSchema) -> Iterator[str]:
    members = [*schema.get("anyOf", ()), *schema.get("allOf", ())]
    members += [schema[branch] for branch in ("else", "then") if branch in schema]
    if "$ref" in schema:
        name = _referenced_name(schema)
        yield f"[{name}](#{_find_anchor(name)})"
    elif "enum" in schema:
        yield from (f"`{_format_value(value)}`" for value in schema["enum"])
    elif members:
        for member in members:
            yield from _list_alternatives(member)
    elif "(ns|us|ms|s|m|h)" in schema.get("pattern", ""):
        yield "duration"
    elif schema != VARIABLE:
        types = schema.get("type", ["array"] if "items" in schema else [])
        for name in [types] if isinstance(types, str) else types:
            is_only_for_variables = name == "string" and schema.get("pattern") == VARIABLE_PATTERN
            if name != "null" and not is_only_for_variables:
                yield _TYPE_NAMES.get(name, name) + _format_details(name, schema)


def _format_details(type_name: str, schema: JsonSchema) -> str:
    """Return the bounds of a number, or the type of the items of a collection."""
    if type_name in ("integer", "number"):
        bounds = [f"{sign}\xa0{schema[key]}" for key, sign in _BOUNDS.items() if key in schema]
        return f" ({', '.join(bounds)})" if bounds else ""
    items = schema.get({"array": "items", "object": "additionalProperties"}.get(type_name, ""))
    if isinstance(items, list):
        return f" \\[{', '.join(map(format_type, items))}\\]"
    if not items or (item_type := format_type(items)) == "any":
        return ""
    return f" of ({item_type})" if " or " in item_type else f" of {item_type}"


def _format_value(value: object) -> str:
    return value if isinstance(value, str) and value else json.dumps(value)


def _referenced_name(schema: JsonSchema) -> str:
    return str(schema["$ref"]).rpartition("/")[2]


def _find_anchor(definition: str) -> str:
    """Return the anchor of the heading that describes a definition of the schema."""
    if definition in _SECTION_INTRODUCTIONS:
        return f"{definition}s"
    if definition == _DRIVER_OPTIONS:
        return "driver-options"
    return definition.lower()
