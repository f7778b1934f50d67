"""Translate option structs to JSON Schema (draft 7, which editors support best)."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping
from typing import Any

from msgspec import UNSET, Meta, Struct

from weaklink.harness.base.options import (
    ChoiceShape,
    ConstrainedShape,
    ListShape,
    MappingShape,
    Options,
    OptionShape,
    PrimitiveShape,
    ScalarShape,
    StructShape,
    TupleShape,
    UnionShape,
)

JsonSchema = dict[str, Any]
VARIABLE_PATTERN = r"\$\{\w+(:-[^}]*)?\}"
VARIABLE: JsonSchema = {"type": "string", "pattern": VARIABLE_PATTERN}
_BOUNDS = {
    "ge": "minimum",
    "gt": "exclusiveMinimum",
    "le": "maximum",
    "lt": "exclusiveMaximum",
    "multiple_of": "multipleOf",
}
_HAS_VALUE: JsonSchema = {"not": {"enum": [None, "", [], {}]}}
_LENGTHS = {"string": "Length", "array": "Items", "object": "Properties"}


class SchemaBuilder:
    """Builds the schemas of shapes, and collects the definitions that they refer to.

    Any scalar may also be written with a `${NAME}` variable, whose value is not known here.
    """

    def __init__(self) -> None:
        self.definitions: dict[str, JsonSchema] = {}
        self._structs: set[type[Struct]] = set()

    def define(self, name: str, schema: JsonSchema) -> JsonSchema:
        """Add a schema to the `definitions` section, and return a `$ref` to it."""
        if self.definitions.setdefault(name, schema) != schema:
            raise TypeError(f"two different definitions are called {name}")
        return _make_reference(name)

    def build(self, shape: OptionShape) -> JsonSchema:
        """Return the JSON Schema for an option's type. A struct type becomes a `$ref`."""
        match shape:
            case StructShape():
                return self._struct_reference(shape)
            case UnionShape():
                return {"anyOf": [self.build(member) for member in shape.members]}
            case ListShape():
                items = self.build(shape.item)
                array = {"type": "array", "items": items}
                return {"anyOf": [array, items]} if shape.allows_single else array
            case TupleShape():
                size = len(shape.items)
                item_schemas = [self.build(item) for item in shape.items]
                return {"type": "array", "items": item_schemas, "minItems": size, "maxItems": size}
            case MappingShape():
                keys = _leaf_schema(shape.key)  # Variables are not expanded in keys.
                names = {} if keys == {"type": "string"} else {"propertyNames": keys}
                value = self.build(shape.value)
                # Editors complete only the keys that are listed as properties.
                if isinstance(shape.key, ConstrainedShape) and shape.key.meta.examples:
                    names["properties"] = dict.fromkeys(shape.key.meta.examples, value)
                return {"type": "object", **names, "additionalProperties": value}
            case ConstrainedShape() if not _is_leaf(shape):
                return _constrain(self.build(shape.inner), shape.meta)
        return _allow_variables(_leaf_schema(shape))

    def build_struct(self, cls: type[Struct]) -> JsonSchema:
        """Return the object schema of a struct class, with descriptions from its docstring."""
        shape = StructShape(cls)
        descriptions = _field_descriptions(cls)
        properties = {}
        for key, option in shape.fields.items():
            keywords: dict[str, Any] = {"description": descriptions.get(option.name)}
            if not option.is_required and option.default is not UNSET:
                default = option.shape.dump(option.default)
                keywords["default"] = default if isinstance(default, (int, float, str)) else None
            properties[key] = annotate(self.build(option.shape), keywords)
            if option.is_optional_mapping:
                properties[key]["type"] = ["object", "null"]
        schema = {"type": "object", "properties": properties, "additionalProperties": False}
        if shape.extra_keys_field is not None:
            schema["additionalProperties"] = self.build(shape.extra_keys_field.shape)[
                "additionalProperties"
            ]
        if required := [key for key, option in shape.fields.items() if option.is_required]:
            schema["required"] = required
        if issubclass(cls, Options) and (keys := cls.ALTERNATIVE_KEYS):
            schema["anyOf"] = [{"required": [k], "properties": {k: _HAS_VALUE}} for k in keys]
        return annotate(schema, {"description": _docstring_summary(cls)})

    def _struct_reference(self, shape: StructShape) -> JsonSchema:
        """Return a `$ref` to a struct's schema, and add its definition on first use."""
        name = shape.cls.__name__
        if shape.cls not in self._structs:
            self._structs.add(shape.cls)  # First, since a struct may refer to itself.
            self.define(name, self.build_struct(shape.cls))
        return _make_reference(name)


def annotate(schema: JsonSchema, keywords: Mapping[str, Any]) -> JsonSchema:
    """Add keywords such as `description` to a schema. Those that are None are omitted."""
    keywords = {key: value for key, value in keywords.items() if value is not None}
    if keywords and "$ref" in schema:  # Draft 7 ignores the siblings of a reference.
        schema = {"allOf": [schema]}
    return {**keywords, **{key: value for key, value in schema.items() if key not in keywords}}


def _docstring_summary(documented: object) -> str | None:
    """Return the first paragraph of a docstring, on one line."""
    text = inspect.cleandoc(documented.__doc__ or "")
    return " ".join(text.partition("\n\n")[0].split()) or None


def _make_reference(name: str) -> JsonSchema:
    return {"$ref": f"#/definitions/{name}"}


def _field_descriptions(cls: type[Struct]) -> dict[str, str]:
    """Return each field's description, from the `Attributes:` of a struct and its bases."""
    descriptions = {}
    for base in reversed(cls.__mro__):
        section = inspect.cleandoc(base.__doc__ or "").partition("Attributes:\n")[2]
        for name, text in re.findall(r"^ {4}(\w+): (.*(?:\n {8}.*)*)", section, re.MULTILINE):
            descriptions[name] = " ".join(text.split())
    return descriptions


def _is_leaf(shape: OptionShape) -> bool:
    """Return whether an option type is a single value, and not a container or a union."""
    if isinstance(shape, ConstrainedShape):
        return _is_leaf(shape.inner)
    return isinstance(shape, (PrimitiveShape, ChoiceShape, ScalarShape))


def _leaf_schema(shape: OptionShape) -> JsonSchema:
    """Return the JSON Schema of a single-valued option type, or `{}` for any other type."""
    match shape:
        case PrimitiveShape():
            return {"type": shape.json_type}
        case ChoiceShape():
            return {"enum": [written for written, _ in shape.choices]}
        case ScalarShape():
            return dict(shape.scalar.schema)
        case ConstrainedShape(inner=ScalarShape()):  # The bounds apply to the converted value.
            return _leaf_schema(shape.inner) | (shape.meta.extra_json_schema or {})
        case ConstrainedShape():
            return _constrain(_leaf_schema(shape.inner), shape.meta)
    return {}


def _constrain(schema: JsonSchema, meta: Meta) -> JsonSchema:
    """Add the bounds, lengths and pattern of a msgspec `Meta` to a JSON Schema."""
    keywords = {keyword: getattr(meta, name) for name, keyword in _BOUNDS.items()}
    keywords |= {"pattern": meta.pattern, "description": meta.description}
    for json_type, suffix in _LENGTHS.items():
        if schema.get("type", json_type) == json_type:
            keywords |= {f"min{suffix}": meta.min_length, f"max{suffix}": meta.max_length}
    return annotate(schema, keywords | (meta.extra_json_schema or {}))


def _allow_variables(schema: JsonSchema) -> JsonSchema:
    """Return a copy of a schema that also accepts `${NAME}` in place of each scalar value.

    The schema must not contain `$ref`.
    """
    schema = dict(schema)
    for key in ("items", "additionalProperties"):
        if isinstance(schema.get(key), dict):
            schema[key] = _allow_variables(schema[key])
    if "properties" in schema:
        schema["properties"] = {k: _allow_variables(v) for k, v in schema["properties"].items()}
    if "anyOf" in schema:
        return schema | {"anyOf": [_allow_variables(member) for member in schema["anyOf"]]}
    if "enum" in schema or "const" in schema:
        return {"anyOf": [schema, VARIABLE]}
    types = schema.get("type", [])
    types = [types] if isinstance(types, str) else types
    if "string" in types and "pattern" in schema:
        schema["pattern"] += f"|{VARIABLE_PATTERN}"
    elif "string" not in types and {"integer", "number", "boolean"} & set(types):
        schema |= {"type": [*types, "string"], "pattern": VARIABLE_PATTERN}
    return schema
