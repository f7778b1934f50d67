"""Generate the JSON Schema of plans from the option structs of all registered components.

The schema checks keys, types and ranges. Checks that compare several options, or that need the
capabilities of the system, are made only by `weaklink validate`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from weaklink import checker, systems, workloads
from weaklink.harness.base.options import Options, compile_shape, options_type
from weaklink.harness.build.components import system_factory
from weaklink.harness.build.driver_options import build_options_struct
from weaklink.harness.build.driver_providers import DRIVER_PROVIDERS
from weaklink.harness.plan.json_schema import VARIABLE, JsonSchema, SchemaBuilder, annotate
from weaklink.harness.plan.matrix_options import MatrixDisplay
from weaklink.harness.plan.schema import (
    NO_FAULT,
    STANDARD_TEST,
    LogRules,
    PlanDocument,
    list_default_sections,
    list_implied_systems,
    list_implied_workloads,
)
from weaklink.nemesis.faults import REGISTRY as FAULTS
from weaklink.nemesis.runtime.triggers import ScheduleOptions

_MAX_INLINE_LENGTH = 320
_PLUGIN = {"description": "User code, as module:factory.", "type": "string", "pattern": ":"}
_YAML_FILE = {
    "description": "A YAML file with the value of this key.",
    "type": "string",
    "pattern": r"\.ya?ml$",
}


def format_plan_schema() -> str:
    """Return the schema as JSON text."""
    return _format_json(plan_json_schema())


def _format_json(value: Any, indent: str = "") -> str:
    """Indent JSON, but keep short values on one line. The schema would be far longer otherwise."""
    text = json.dumps(value)
    inner = indent + "  "
    if len(text) <= _MAX_INLINE_LENGTH or not isinstance(value, (dict, list)):
        return text
    if isinstance(value, list):
        items = [inner + _format_json(item, inner) for item in value]
    else:
        items = [f"{inner}{json.dumps(k)}: {_format_json(v, inner)}" for k, v in value.items()]
    return f"{text[0]}\n" + ",\n".join(items) + f"\n{indent}{text[-1]}"


def plan_json_schema() -> JsonSchema:
    """Return the JSON Schema (draft 7) of a plan file."""
    builder = SchemaBuilder()
    root = builder.build_struct(PlanDocument)
    root["required"].remove("name")  # It defaults to the name of the file.
    fault = builder.define("fault", _fault_schema(builder))
    checker_name = _name_schema(checker.REGISTRY)
    # `Plan` holds these as plain data, so their types are not in its annotations.
    typed: dict[str, JsonSchema] = {
        "system": {"if": _YAML_FILE, "else": _system_schema(builder)},
        "workload": {"if": _YAML_FILE, "else": _workload_schema(builder)},
        "nemesis": _one_or_many(fault),
        "checkers": _one_or_many(checker_name),
        "driver_options": builder.build(
            compile_shape(build_options_struct(*DRIVER_PROVIDERS.values()))
        ),
    }
    for section in list_default_sections():
        root["properties"] |= builder.build_struct(type(section))["properties"]
        for key, entry in section.list_check_keys().items():
            typed[key] = {"type": "array", "items": builder.build(compile_shape(entry))}
    for key, schema in typed.items():
        description = root["properties"][key]["description"]
        root["properties"][key] = annotate(schema, {"description": description})
    root["properties"]["matrix"] = _matrix_schema(builder)
    for key, schema in root["properties"].items():
        if key not in root["required"]:  # An optional key without a value has its default.
            keywords = {
                keyword: schema.pop(keyword, None) for keyword in ("description", "default")
            }
            root["properties"][key] = annotate({"if": {"type": "null"}, "else": schema}, keywords)
    # A matrix may supply the required keys.
    root["allOf"] = [{"if": {"required": ["matrix"]}, "else": {"required": root.pop("required")}}]
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": "Weaklink plan",
        **root,
        "definitions": dict(sorted(builder.definitions.items())),
    }


def _matrix_schema(builder: SchemaBuilder) -> JsonSchema:
    """Return the JSON Schema for the structure of `matrix`, but not for the values in it."""
    cells = _one_or_many({"type": "object"})
    return {
        "description": "Runs the plan with every combination of these values, and compares the "
        "runs. Each key is a path with a list of values, or a name with named sets of keys.",
        "type": "object",
        "properties": {
            "include": {"description": "Further cells, or further keys for some cells.", **cells},
            "exclude": {"description": "The cells to leave out.", **cells},
            "show": builder.build(compile_shape(MatrixDisplay)),
        },
        "additionalProperties": {
            "type": ["array", "object"],
            "minItems": 1,
            "minProperties": 1,
            "additionalProperties": {"type": ["object", "null"]},
        },
    }


def _one_or_many(item: JsonSchema) -> JsonSchema:
    return {"if": {"type": "array"}, "then": {"items": item}, "else": item}


def _name_schema(names: Iterable[str]) -> JsonSchema:
    return {"anyOf": [{"enum": list(names)}, _PLUGIN, VARIABLE]}


def _has_key(key: str, value: JsonSchema) -> JsonSchema:
    return {"type": "object", "required": [key], "properties": {key: value}}


def _require_options_type(factory: Callable[..., Any]) -> type[Options]:
    cls = options_type(factory)
    assert cls is not None, f"{factory} does not declare its options"
    return cls


def _component_schema(
    builder: SchemaBuilder,
    kind: str,
    structs: Mapping[str, type[Options]],
    implied: Mapping[str, str],
    common: Mapping[str, JsonSchema],
) -> JsonSchema:
    """Return the JSON Schema for a plan's system, workload or fault entry.

    Such an entry is either a name, or a mapping with a name and that component's options.

    Args:
        builder: Receives a definition for the options of each component.
        kind: "system", "workload" or "fault".
        structs: The options of each component, by name.
        implied: The component that each key selects in a mapping without a name.
        common: Keys that all these components take, besides their own options.
    """
    key = "fault" if kind == "fault" else "name"
    name_property = {"description": f"The name of the {kind}.", "type": "string"}
    options = {}
    for name, cls in structs.items():
        schema = builder.build_struct(cls)
        schema["properties"] = {key: name_property, **schema["properties"], **common}
        options[name] = builder.define(f"{kind}.{cls.__name__}", schema)
    unnamed = {option: name for option, name in implied.items() if name in structs}
    cases = [{"if": _has_key(key, {"const": name}), "then": item} for name, item in options.items()]
    earlier_keys = [key]  # The first key that is present selects the component.
    for option, name in unnamed.items():
        has_earlier_key = {"anyOf": [{"required": [other]} for other in earlier_keys]}
        cases.append({"if": {"required": [option], "not": has_earlier_key}, "then": options[name]})
        earlier_keys.append(option)
    return {
        "if": {"type": "object"},
        "then": {
            "properties": {key: _name_schema(structs)},
            "anyOf": [{"required": [item]} for item in (key, *unnamed)],
            "allOf": cases,
        },
        "else": _name_schema(structs),
    }


def _system_schema(builder: SchemaBuilder) -> JsonSchema:
    """Return the JSON Schema for a plan's `system` key, covering all built-in systems."""
    names = systems.REGISTRY | systems.EXTERNAL_SYSTEMS
    structs = {name: _require_options_type(system_factory(name)) for name in names}
    logs = {
        "logs": annotate(
            builder.build(compile_shape(LogRules | None)),
            {"description": "Added to the plan's `logs`."},
        )
    }
    return builder.define(
        "system", _component_schema(builder, "system", structs, list_implied_systems(), logs)
    )


def _fault_schema(builder: SchemaBuilder) -> JsonSchema:
    """Return the JSON Schema for one entry of a plan's `nemesis` list."""
    structs = {name: _require_options_type(factory) for name, factory in FAULTS.items()}
    schema = _component_schema(builder, "fault", structs, {}, {})
    # The standard test and `none` are written like faults.
    names = _name_schema([*structs, STANDARD_TEST, NO_FAULT])
    schema["else"] = schema["then"]["properties"]["fault"] = names
    schedule = {"properties": builder.build_struct(ScheduleOptions)["properties"]}
    schema["then"]["allOf"].append({"if": _has_key("fault", _PLUGIN), "then": schedule})
    return schema


def _workload_schema(builder: SchemaBuilder) -> JsonSchema:
    """Return the JSON Schema for a plan's `workload` key."""
    structs = {name: _require_options_type(factory) for name, factory in workloads.REGISTRY.items()}
    schema = _component_schema(builder, "workload", structs, list_implied_workloads(), {})
    return builder.define("workload", schema)
